//! A data directory whose index cache has the format `qindex02`.
//!
//! One member with `--index-cache-min-bytes=0` has written it: `put a 1`, `put b 1`, `put a 2`,
//! `del b`, `compact 3`, `put c 1`, and then SIGTERM.

use std::process::Command;

use testkit::{Cluster, Kind, Spec, report_skipped_test};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/index-cache-2.tar.gz");

#[test]
fn an_index_cache_of_format_2_is_loaded() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--index-cache-min-bytes=0");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("index cache", "etcdctl is missing; run `make tools`");
    };
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file", FIXTURE]);
    assert!(tar.current_dir(cluster.dir()).status().unwrap().success());
    cluster.start_all();
    let etcdctl = cluster.etcdctl();
    assert_eq!(etcdctl.ok(&["get", "", "--from-key"]), "a\n2\nc\n1\n");
    let oldest = etcdctl.ok(&["get", "", "--from-key", "--rev=3"]);
    assert_eq!(oldest, "a\n1\nb\n1\n");
    let log = cluster.members[0].log_text();
    assert!(log.contains("loaded the key index from its cache"), "{log}");
}
