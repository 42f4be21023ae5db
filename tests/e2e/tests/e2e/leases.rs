//! Leases in mixed clusters, on every member and with leaders of both programs; lease checkpoints
//! across a change of leadership.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::lease_client::LeaseClient;
use testkit::{Cluster, Etcdctl, Kind, Spec, eventually, report_skipped_test};

use crate::load::runtime;
use crate::membership::id_of;
use crate::permissions::network::Network;
use crate::watches::channel;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

#[test]
fn one_quorate_member_with_two_of_etcd_serves_leases_under_any_leader() {
    served_by_every_member("leases_one", &[Kind::Etcd, Kind::Quorate, Kind::Etcd]);
}

#[test]
fn two_quorate_members_with_one_of_etcd_serve_leases_under_any_leader() {
    served_by_every_member("leases_two", &[Kind::Quorate, Kind::Etcd, Kind::Quorate]);
}

/// With a leader of each kind, a lease that one member granted is renewed, queried, listed and
/// revoked at every other member.
fn served_by_every_member(name: &str, kinds: &[Kind]) {
    const GRANTED: i64 = 300;
    let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() };
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, MISSING);
    };
    let all: Vec<Etcdctl> = cluster.members.iter().map(|m| m.etcdctl()).collect();
    for leader in [0, 1] {
        move_leader(&cluster, leader);
        for (granter, etcdctl) in all.iter().enumerate() {
            let granted = etcdctl.json(&["lease", "grant", &GRANTED.to_string()]);
            let number = granted["ID"].as_i64().expect("an ID");
            let id = format!("{number:016x}");
            let key = format!("leased/{leader}/{granter}");
            etcdctl.ok(&["put", &key, "x", "--lease", &id]);
            for (target, etcdctl) in all.iter().enumerate() {
                let context =
                    format!("leader {leader}, lease granted by {granter}, call to {target}");
                let renewed = etcdctl.ok(&["lease", "keep-alive", "--once", &id]);
                let expected = format!("lease {id} keepalived with TTL({GRANTED})\n");
                assert_eq!(renewed, expected, "{context}");
                let lease = etcdctl.json(&["lease", "timetolive", &id, "--keys"]);
                assert_eq!(lease["granted-ttl"].as_i64(), Some(GRANTED), "{context}: {lease}");
                let left = lease["ttl"].as_i64().unwrap_or_default();
                assert!((GRANTED - 60..=GRANTED).contains(&left), "{context}: {lease}");
                // JSON encodes the keys in base64.
                let keys = lease["keys"].as_array().map_or(0, Vec::len);
                assert_eq!(keys, 1, "{context}: {lease}");
                eventually("the list", Duration::from_secs(5), || {
                    // A member lists the leases that it has applied.
                    let list = etcdctl.ok(&["lease", "list"]);
                    list.contains(&id).then_some(()).ok_or(list)
                });
            }
            // The next member revokes the lease; after that no member has it.
            all[(granter + 1) % 3].ok(&["lease", "revoke", &id]);
            for etcdctl in &all {
                assert_eq!(etcdctl.ok(&["get", &key]), "");
                let renewed = etcdctl.run(&["lease", "keep-alive", "--once", &id]);
                let output = [renewed.stdout, renewed.stderr].concat();
                let output = String::from_utf8_lossy(&output).into_owned();
                assert!(
                    output.contains("expired or revoked") || output.contains("lease not found"),
                    "{output}"
                );
            }
        }
    }
}

/// Messages that arrive at a leader prove nothing: with a delay, it gets them after it was replaced.
#[test]
fn a_renewal_needs_a_recent_confirmation_by_a_quorum() {
    let spec = Spec::of(Kind::Quorate, 2).flag("--election-timeout=3000");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("leases_confirmed", MISSING);
    };
    let mut network = Network::new();
    cluster.members.iter_mut().for_each(|member| network.attach(member));
    cluster.start_all();
    let leader = cluster.leader();
    let etcdctl = cluster.members[leader].etcdctl();
    let follower = &cluster.members[1 - leader];
    let follower_id = id_of(&etcdctl, &follower.peer_url);
    let granted = etcdctl.json(&["lease", "grant", "300"]);
    let id = granted["ID"].as_i64().expect("an ID");

    // The follower's last message has only just arrived, but it might have been sent long ago.
    network.cut_off(follower, u64::from_str_radix(&follower_id, 16).expect("an ID in hexadecimal"));
    let mut leases = LeaseClient::new(channel(&cluster.members[leader].endpoint()));
    let renewal = runtime().spawn(async move {
        let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
        leases.lease_keep_alive(requests).await?.into_inner().message().await
    });
    let mut renewal = std::pin::pin!(renewal);
    // An answer without a quorum takes a few milliseconds.
    let early = async { tokio::time::timeout(Duration::from_millis(500), &mut renewal).await };
    let early = runtime().block_on(early);
    assert!(early.is_err(), "{early:?}");
    network.heal();
    let renewed = runtime().block_on(renewal).expect("no panic").expect("the quorum is back");
    assert_eq!(renewed.expect("a response").ttl, 300);
}

pub(crate) fn move_leader(cluster: &Cluster, index: usize) {
    eventually("the change of leadership", Duration::from_secs(20), || {
        let leader = cluster.leader();
        if leader == index {
            return Ok(());
        }
        let etcdctl = cluster.members[leader].etcdctl();
        let id = id_of(&etcdctl, &cluster.members[index].peer_url);
        let output = etcdctl.run(&["move-leader", &id]);
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    });
}

/// The leader writes a checkpoint with the remaining TTL every five minutes. After a change of
/// leadership, here after a restart, the TTL continues from the checkpoint if the feature gate is
/// on, and starts again in full if it is off.
#[test]
fn a_lease_checkpoint_survives_a_restart_with_its_feature_gate() {
    const GRANTED: i64 = 1000;
    /// At the checkpoint.
    const LEFT: i64 = 700;
    for gate in [true, false] {
        let gates = format!("--feature-gates=LeaseCheckpoint={gate},LeaseCheckpointPersist={gate}");
        // A step of the clock counts as a pause beyond three heartbeats.
        let spec = Spec::of(Kind::Quorate, 1).flag(&gates);
        let spec = spec.flag("--heartbeat-interval=2000").flag("--election-timeout=10000");
        let Some(mut cluster) = Cluster::prepare(&spec) else {
            return report_skipped_test("lease_checkpoint", MISSING);
        };
        let clock = MonotonicClock::of(&mut cluster);
        cluster.start_all();
        let etcdctl = cluster.etcdctl();
        let granted = etcdctl.json(&["lease", "grant", &GRANTED.to_string()]);
        let id = format!("{:x}", granted["ID"].as_i64().expect("an ID"));
        let left = || {
            let lease = etcdctl.json(&["lease", "timetolive", &id]);
            lease["ttl"].as_i64().expect("seconds")
        };
        assert!((GRANTED - 60..=GRANTED).contains(&left()));
        let applied = || {
            let status = etcdctl.json(&["endpoint", "status"]);
            let index = status[0]["Status"]["raftAppliedIndex"].as_u64();
            index.expect("an index")
        };
        let before = applied();
        let mut offset = 0;
        eventually("the shorter TTL", Duration::from_secs(60), || {
            offset += 5;
            clock.set(offset);
            match left() {
                seconds if seconds < LEFT => Ok(()),
                seconds => Err(format!("{seconds} s")),
            }
        });
        if gate {
            // The checkpoint is a log entry without a client request.
            eventually("the checkpoint", Duration::from_secs(10), || match applied() {
                index if index > before => Ok(()),
                index => Err(format!("index {index}, as before")),
            });
        }
        cluster.members[0].kill();
        cluster.members[0].start();
        // A new leader extends each lease by the election timeout.
        let left = left() - 10;
        if gate {
            assert!((1..=LEFT).contains(&left), "{left} s");
        } else {
            assert!((GRANTED - 60..=GRANTED).contains(&left), "{left} s");
        }
    }
}

/// The monotonic clock of a member, with an offset to that of the machine.
struct MonotonicClock(File);

impl MonotonicClock {
    /// Must be called before the member starts.
    fn of(cluster: &mut Cluster) -> Self {
        let dir = cluster.dir().to_owned();
        let shim = shim(&dir);
        let path = dir.join("clock");
        let clock = Self(File::create(&path).expect("the file can be created"));
        clock.set(0);
        let env = &mut cluster.members[0].env;
        env.push(("LD_PRELOAD".into(), shim.into()));
        env.push(("CLOCK_OFFSET_FILE".into(), path.into()));
        clock
    }

    fn set(&self, seconds: i64) {
        self.0.write_all_at(&seconds.to_ne_bytes(), 0).expect("the file is writable");
    }
}

fn shim(dir: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/clock.c");
    let shim = dir.join("monotonic.so");
    let status = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-DMOVED=CLOCK_MONOTONIC", "-o"])
        .arg(&shim)
        .arg(source)
        .status()
        .expect("cc starts; the build needs it too");
    assert!(status.success(), "cc: {status}");
    shim
}
