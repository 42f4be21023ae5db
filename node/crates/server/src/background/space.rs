//! The tasks around the quota: they end this member's NOSPACE alarm when there is room again, log the
//! limits of prefixes, and measure the prefixes that have a budget.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use overload::{Stage, Stored};

use crate::background::pace;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The alarm ends when this member has raised it for a full database, and that has shrunk to this
/// part of the quota. An alarm that a client has raised to stop writes stays.
const ROOM_PERCENT: u64 = 85;

/// After a scan, the next one waits this many times its duration.
const SCAN_PAUSE_FACTOR: u32 = 50;

pub(super) async fn run(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let mut logged = Vec::new();
    // The previous process may have raised it.
    if has_own_alarm(&member) {
        member.note_if_full();
    }
    loop {
        end_alarm(&member, &raft_client).await;
        let stages = member.prefix_stages();
        log_changes(&logged, &stages);
        logged = stages;
        pace::wait(&member, CHECK_INTERVAL).await;
    }
}

/// Measures the prefixes of `--prefix-budgets` again after writes.
pub(super) async fn scan_budgets(member: Arc<Member>) {
    let mut scanned_revision = None;
    loop {
        let began = Instant::now();
        let revision = member.state.get().mvcc.revision();
        if scanned_revision != Some(revision) {
            let scanning = member.clone();
            let is_complete = tokio::task::spawn_blocking(move || scan(&scanning)).await;
            scanned_revision = matches!(is_complete, Ok(true)).then_some(revision);
        }
        pace::wait(&member, CHECK_INTERVAL.max(began.elapsed() * SCAN_PAUSE_FACTOR)).await;
    }
}

/// Each member ends only its own alarm, because the databases differ in size.
async fn end_alarm(member: &Member, raft_client: &RaftClient) {
    let has_room = member.fits_percent(ROOM_PERCENT);
    if !has_own_alarm(member) {
        // Not while the database is full: the alarm may be on its way.
        member.was_full.fetch_and(!has_room, Ordering::Relaxed);
        return;
    }
    if !has_room || !member.was_full.load(Ordering::Relaxed) {
        return;
    }
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate.into(),
        member_id: member.id.0,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let request = pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
    match member.propose_own(raft_client, request).await {
        Ok(_) => {
            member.was_full.store(false, Ordering::Relaxed);
            tracing::info!("ended the NOSPACE alarm of this member, whose database has room again");
        }
        Err(error) => tracing::warn!(%error, "ending the NOSPACE alarm failed; trying again"),
    }
}

fn has_own_alarm(member: &Member) -> bool {
    let alarms = member.state.get().alarms.get(pb::AlarmType::Nospace.into());
    alarms.iter().any(|alarm| alarm.member_id == member.id.0)
}

fn log_changes(before: &[(Vec<u8>, Stage)], now: &[(Vec<u8>, Stage)]) {
    for (prefix, stage) in now.iter().filter(|stage| !before.contains(stage)) {
        let prefix = readable::escape(prefix);
        match stage {
            Stage::Filling => tracing::warn!(
                prefix,
                "a prefix fills the database; find its client with `quorate top`"
            ),
            Stage::Limited => tracing::warn!(
                prefix,
                "a prefix has nearly filled the database, and most of its writes are refused; stop its client, then delete keys and compact"
            ),
            Stage::OverBudget => {
                tracing::warn!(
                    prefix,
                    "a prefix has reached its budget, and accepts no new keys; delete keys, or raise it in --prefix-budgets"
                );
            }
        }
    }
    for ended @ (prefix, stage) in before {
        if *stage != Stage::Filling && !now.contains(ended) {
            tracing::info!(prefix = readable::escape(prefix), "the limit of a prefix has ended");
        }
    }
}

/// Returns whether all prefixes were measured. Damage is reported by others, and after a compaction
/// the next scan has a newer revision.
fn scan(member: &Member) -> bool {
    let mvcc = member.state.get().mvcc.clone();
    let mut is_complete = true;
    for (index, budget) in member.config.storage.prefix_budgets.iter().enumerate() {
        member.space.budgets().begin_scan(index);
        match mvcc.live_size(&budget.prefix, &|| member.lifecycle.is_stopping()) {
            Ok(Some((keys, bytes))) => {
                member.space.budgets().end_scan(index, Stored { keys, bytes })
            }
            Ok(None) | Err(_) => is_complete = false,
        }
    }
    is_complete
}
