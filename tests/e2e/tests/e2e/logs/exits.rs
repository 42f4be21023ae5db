//! Exit codes and signals, on which supervisors act, compared with etcd's.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use testkit::{Cluster, Spec, report_skipped_test};

use super::{MISSING, exit_of, on_both};
use crate::membership::id_of;

/// USR1, USR2, PIPE, ALRM, XCPU, XFSZ, VTALRM, PROF, IO, PWR, and two real-time signals.
const IGNORED: [i32; 12] = [10, 12, 13, 14, 24, 25, 26, 27, 29, 30, 40, 64];

#[test]
fn signals_that_etcd_ignores_do_not_end_a_member() {
    let run = |kind| {
        let mut cluster = Cluster::start(&Spec::of(kind, 1))?;
        let member = &mut cluster.members[0];
        for signal in IGNORED {
            // `Signal` has no values for real-time signals.
            let kill = format!("kill -{signal} {}", member.pid().expect("the member runs"));
            let status = Command::new("sh").args(["-c", &kill]).status().expect("a shell");
            assert!(status.success(), "{kill}");
        }
        member.etcdctl().ok(&["put", "k", "v"]);
        assert_eq!(member.exited(), None, "{kind:?}");
        Some(())
    };
    if on_both(run).is_none() {
        report_skipped_test("ignored_signals", MISSING);
    }
}

/// systemd restarts a service that exits with another code than 0, or before it was ready.
#[test]
fn a_removed_member_exits_as_a_success_like_etcd() {
    let run = |kind| {
        let spec = Spec::of(kind, 3).flag("--strict-reconfig-check=false");
        let mut cluster = Cluster::start(&spec)?;
        let path = cluster.dir().join("notify");
        let systemd = UnixDatagram::bind(&path).expect("a new socket");
        systemd.set_nonblocking(true).expect("an open socket");
        let leader = cluster.leader();
        let etcdctl = cluster.members[leader].etcdctl();
        let mut exits = Vec::new();
        for (offset, is_down) in [(1, true), (2, false)] {
            let member = &mut cluster.members[(leader + offset) % 3];
            let id = id_of(&etcdctl, &member.peer_url);
            if is_down {
                member.kill();
            }
            etcdctl.ok(&["--command-timeout=30s", "member", "remove", &id]);
            if !is_down {
                assert_eq!(exit_of(member).code(), Some(0), "{kind:?}");
            }
            member.env.push(("NOTIFY_SOCKET".into(), path.clone().into()));
            member.spawn();
            let code = exit_of(member).code();
            exits.push((code, systemd.recv(&mut [0; 16]).is_ok()));
        }
        Some(exits)
    };
    let Some((etcd, quorate)) = on_both(run) else {
        return report_skipped_test("exit_of_removed", MISSING);
    };
    assert_eq!(quorate, [(Some(0), true); 2]);
    // A start of etcd ends with 1 if a listener notices the stop before the main function does.
    for (code, is_notified) in etcd {
        assert!(matches!(code, Some(0 | 1)) && is_notified, "{code:?}");
    }
}
