//! etcd and Quorate take turns on the same data directory, each after the other was killed.

use std::process::Command;
use std::time::Duration;

use testkit::{Cluster, Kind, Spec, report_skipped_test, tool};

use crate::load::{Acknowledged, Load, assert_holds, read_all};

const LOADED: u64 = 2000;

#[test]
fn etcd_runs_on_the_disk_of_quorate_and_back() {
    swap("quorate_then_etcd", Kind::Quorate, Kind::Etcd);
}

#[test]
fn quorate_runs_on_the_disk_of_etcd_and_back() {
    swap("etcd_then_quorate", Kind::Etcd, Kind::Quorate);
}

fn swap(name: &str, first: Kind, second: Kind) {
    let checkers = ["bbolt", "etcdutl"];
    if let Some(missing) = checkers.iter().find(|program| tool(program).is_none()) {
        return report_skipped_test(name, &format!("{missing} is missing; run `make tools`"));
    }
    let spec = Spec::of(first, 1).flag("--snapshot-count=500");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, "etcd or etcdctl is missing; run `make tools`");
    };
    let endpoints = cluster.endpoints();

    let load = Load::start(&endpoints, "first", 20);
    load.writers.wait_for(LOADED, Duration::from_secs(60));
    cluster.members[0].kill();
    let acknowledged = load.finish();
    check_files(&cluster);

    // Start the other program on the same directory, with the same flags.
    cluster.members[0].kind = second;
    cluster.members[0].start();
    assert_holds(&read_all(&endpoints, "first"), &acknowledged);
    let more = put_more(&endpoints);
    cluster.members[0].kill();
    check_files(&cluster);

    cluster.members[0].kind = first;
    cluster.members[0].start();
    assert_holds(&read_all(&endpoints, "first"), &acknowledged);
    assert_holds(&read_all(&endpoints, "second"), &more);
    cluster.members[0].terminate();
    check_files(&cluster);
}

fn put_more(endpoints: &[String]) -> Acknowledged {
    let load = Load::start(endpoints, "second", 10);
    load.writers.wait_for(1000, Duration::from_secs(60));
    load.finish()
}

/// Runs `etcdutl snapshot status` and `bbolt check` on a copy of the stopped member's database.
fn check_files(cluster: &Cluster) {
    let copy = cluster.dir().join("copy.db");
    std::fs::copy(cluster.members[0].database(), &copy).expect("the database can be copied");
    for (program, arguments) in [("bbolt", vec!["check"]), ("etcdutl", vec!["snapshot", "status"])]
    {
        let program = tool(program).expect("the program was found at the beginning");
        let output = Command::new(&program)
            .args(&arguments)
            .arg(&copy)
            .output()
            .expect("the program starts");
        assert!(
            output.status.success(),
            "{} {arguments:?}: {}{}",
            program.display(),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
}
