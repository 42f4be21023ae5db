//! Runs each scenario with many seeds.

/// The seeds of each scenario in `make test`. One takes about 2 ms.
const SEEDS: u64 = 200;

/// One test for each scenario.
macro_rules! tests {
    ($($module:ident { $($name:ident,)* })*) => {$(
        mod $module {$(
            #[test]
            fn $name() {
                let test = concat!("modelcheck ", stringify!($name));
                let scenario = modelcheck::scenarios::$module::$name;
                modelstd::model::check(test, testplatform::seeds(0..crate::SEEDS), scenario);
            }
        )*}
    )*};
}

tests! {
    pool {
        no_wake_is_lost_and_no_task_is_on_two_threads,
        no_task_waits_behind_one_that_blocks,
        a_busy_task_holds_up_no_other,
        all_threads_end_with_the_last_handle,
        a_dropped_or_panicked_task_releases_what_it_owns,
        a_second_thread_at_a_task_is_noticed,
    }
    events {
        a_timer_wakes_its_task_at_each_deadline,
        a_socket_loses_no_bytes_and_no_end,
        a_closed_peer_ends_a_write,
    }
    inboxes {
        raft_continues_while_the_disks_hang,
        a_stop_finishes_the_queued_jobs,
    }
    handover {
        the_applier_and_the_committer_never_wait_for_each_other,
        a_request_waits_for_no_timeout,
        a_request_outlasts_a_slow_entry,
        a_request_reaches_the_committer_of_a_new_database,
        a_stop_commits_all_applied_entries,
        a_full_disk_holds_the_applier_until_space_or_a_stop,
    }
}
