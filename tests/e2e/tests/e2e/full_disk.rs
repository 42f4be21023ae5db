//! A leader whose database is on a full disk, with the WAL on another one: it transfers its
//! leadership, the other members serve clients, and it still stops gracefully.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use crate::faults::Unmount;
use crate::leases::move_leader;
use crate::load::{client, read_all, runtime};

/// The database file grows by 16 MiB at a time, or by what it needs if there is less space.
const DISK_MIB: u32 = 14;

/// Mounts a small tmpfs, or changes its size.
pub(crate) fn mount(at: &Path, mib: u32, again: bool) -> bool {
    let options = format!("{}size={mib}m", if again { "remount," } else { "" });
    let mut command = Command::new("mount");
    command.args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(at);
    command.status().is_ok_and(|status| status.success())
}

/// Puts values of one megabyte through these members until `done` returns true.
fn fill(endpoints: &[String], done: impl Fn() -> bool) {
    let mut client = client(endpoints);
    let mut number = 0;
    eventually("a full disk", Duration::from_secs(60), || {
        if done() {
            return Ok(());
        }
        number += 1;
        let put = pb::PutRequest {
            key: format!("big/{}", number % 10).into(),
            value: vec![number as u8; 1_000_000].into(),
            ..Default::default()
        };
        let _ = runtime().block_on(client.put(put));
        Err(format!("{number} puts"))
    });
}

#[test]
fn a_leader_with_a_full_database_disk_hands_over_and_catches_up() {
    let disk = tempfile::tempdir().expect("the directory can be created");
    if !mount(disk.path(), DISK_MIB, false) {
        return report_skipped_test(
            "full_database_disk",
            "a tmpfs cannot be mounted here; run as root",
        );
    }
    let unmount = Unmount(disk.path().to_owned());
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("full_database_disk", "etcdctl is missing; run `make tools`");
    };
    let log = cluster.dir().join("log-of-m0");
    let full = &mut cluster.members[0];
    full.data_dir = disk.path().join("data");
    let data_dir = format!("--data-dir={}", full.data_dir.display());
    full.flags.retain(|flag| !flag.starts_with("--data-dir="));
    full.flags.push(data_dir);
    full.flags.push(format!("--wal-dir={}", log.display()));
    cluster.start_all();
    move_leader(&cluster, 0);

    let endpoints = cluster.endpoints();
    let others = &endpoints[1..];
    let is_full = |cluster: &Cluster| {
        let health = crate::api::wire::http1(&endpoints[0], "GET", "/health");
        let log = cluster.members[0].log_text();
        health.contains("no space left on the disk") && log.contains("no space left on the disk")
    };
    fill(others, || is_full(&cluster));
    eventually("another leader", Duration::from_secs(10), || match cluster.leader() {
        0 => Err("the member with the full disk still leads".to_owned()),
        _ => Ok(()),
    });

    // The other members serve writes, reads and leases without delay.
    let began = Instant::now();
    let etcdctl = cluster.members[1].etcdctl();
    etcdctl.ok(&["put", "while", "full"]);
    let lease = etcdctl.json(&["lease", "grant", "60"]);
    let lease = format!("{:016x}", lease["ID"].as_i64().expect("an ID"));
    etcdctl.ok(&["lease", "keep-alive", "--once", &lease]);
    etcdctl.ok(&["get", "while"]);
    let took = began.elapsed();
    assert!(took < Duration::from_secs(4), "the calls took {took:?}");

    // The member does not count as healthy, although its log advances.
    let report = crate::explain::json(&["--endpoints", &endpoints[1]]);
    assert_eq!(report["findings"][0]["code"], "no_margin", "{report}");
    assert_eq!(report["findings"][1]["code"], "member_error", "{report}");
    let healthy = crate::membership::id_of(&etcdctl, &cluster.members[2].peer_url);
    eventually("a refused removal", Duration::from_secs(20), || {
        let output = etcdctl.run(&["member", "remove", &healthy]);
        assert!(!output.status.success(), "a healthy voter was removed");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        if error.contains("has a disk that hangs or is full") { Ok(()) } else { Err(error) }
    });

    // With free space it catches up by itself.
    assert!(mount(disk.path(), 3 * DISK_MIB, true));
    eventually("a healthy member", Duration::from_secs(20), || {
        let health = crate::api::wire::http1(&endpoints[0], "GET", "/health");
        if health.contains("\"true\"") { Ok(()) } else { Err(health) }
    });
    assert_eq!(read_all(&endpoints[..1], "big/"), read_all(others, "big/"));

    // With a full disk it still stops gracefully and loses nothing.
    fill(others, || is_full(&cluster));
    let began = Instant::now();
    assert_eq!(cluster.members[0].terminate(), Some(0));
    let took = began.elapsed();
    assert!(took < Duration::from_secs(8), "the stop took {took:?}");
    assert!(mount(disk.path(), 30 * DISK_MIB, true));
    cluster.members[0].start();
    assert_eq!(read_all(&endpoints[..1], "big/"), read_all(others, "big/"));
    drop(cluster);
    drop(unmount);
}
