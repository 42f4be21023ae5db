//! The cache of the index, where it differs from the database.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test, tool};

use super::{MISSING, PATIENCE, overwrite};

const ALWAYS: &str = "--index-cache-min-bytes=0";
const LOADED: &str = "loaded the key index from its cache";
const REPAIRED: &str = "deleted stale records";

fn index(member: &Member) -> PathBuf {
    member.data_dir.join("member/index")
}

fn count(member: &Member, prefix: &str) -> u64 {
    let response = member.etcdctl().json(&["get", "--prefix", prefix]);
    response["count"].as_u64().unwrap_or(0)
}

fn run(command: &mut Command) {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Replaces the data directory by one in which b1b9fe91 has left records of the deleted keys `gone/`.
/// `testdata/stale-records/record.py` has made them.
fn unpack(member: &Member, state: &str) {
    let _ = fs::remove_dir_all(&member.data_dir);
    fs::create_dir(&member.data_dir).expect("a directory");
    let archive = format!("testdata/stale-records/{state}.tar.gz");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--file"]);
    run(tar.arg(archive).arg("--directory").arg(&member.data_dir));
}

#[test]
fn the_upgrade_deletes_the_records_that_compactions_out_of_order_have_left() {
    let prepared = Cluster::prepare(&Spec::of(Kind::Quorate, 1));
    let (Some(mut cluster), Some(etcdutl)) = (prepared, tool("etcdutl")) else {
        return report_skipped_test("stale_records", MISSING);
    };
    let member = &mut cluster.members[0];
    unpack(member, "finished");
    fs::remove_file(index(member)).expect("the fixture has a cache");
    member.start();
    assert!(count(member, "gone/") > 0, "the fixture has stale records");
    member.kill();

    let flags = member.flags.clone();
    for (state, flag, is_defragmented, is_loaded) in [
        ("finished", ALWAYS, false, true),
        ("finished", "--index-cache-min-bytes=-1", false, false),
        ("finished", ALWAYS, true, false),
        ("passed", ALWAYS, false, false),
    ] {
        unpack(member, state);
        if is_defragmented {
            let mut defrag = Command::new(&etcdutl);
            run(defrag.args(["defrag", "--data-dir"]).arg(&member.data_dir));
        }
        member.flags = [&flags[..], &[flag.to_owned()]].concat();
        member.start();
        let log = member.log_text();
        assert!(log.contains(REPAIRED), "{state} {flag}: {log}");
        assert_eq!(log.contains(LOADED), is_loaded, "{state} {flag}: {log}");
        assert_eq!(count(member, "gone/"), 0, "{state} {flag}");
        if state == "passed" {
            // The lineage that the repair has continued serves the next cache.
            member.terminate();
            member.start();
            assert!(member.log_text().contains(LOADED));
        }
        // The file is repaired, and not only the index.
        member.kill();
        let _ = fs::remove_file(index(member));
        member.start();
        assert_eq!(count(member, "gone/"), 0, "{state} {flag}");
        assert_eq!(count(member, "kept/"), 10, "{state} {flag}");
        member.kill();
    }
}

/// Changes the sub-revision of the record at a revision, in place and without a transaction.
fn displace_record(member: &Member, revision: i64) {
    let key = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let bytes = fs::read(member.database()).expect("the database");
    let file = fs::File::options().write(true).open(member.database());
    let file = file.expect("the database is writable");
    let windows = bytes.windows(key.len()).enumerate();
    for (offset, _) in windows.filter(|(_, window)| *window == key) {
        let last = offset + key.len() - 1;
        file.write_all_at(&[1], last as u64).expect("a write");
    }
}

#[test]
fn a_cache_that_an_edited_database_contradicts_is_discarded() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1).flag(ALWAYS)) else {
        return report_skipped_test("edited_database", MISSING);
    };
    let member = &mut cluster.members[0];
    // Too large for an inline bucket, which the member would copy.
    let revisions = ["k1", "k2", "k3"].map(|key| overwrite(member, key, 600, 1));
    member.terminate();
    // A checksum would notice the edit first.
    testkit::disk::remove_checksums(&member.data_dir);
    member.start();
    member.terminate();
    displace_record(member, revisions[0]);
    member.start();
    assert_eq!(count(member, "k"), 3);
    assert!(member.log_text().contains("it differs from the database"));

    // After the comparison, a read finds the difference.
    member.terminate();
    member.start();
    assert!(member.log_text().contains(LOADED));
    displace_record(member, revisions[1]);
    let failed = member.etcdctl().run(&["get", "k2"]);
    assert!(!failed.status.success(), "{failed:?}");
    let status = eventually("the stop of the member", PATIENCE, || {
        member.exited().ok_or_else(|| "it runs".to_owned())
    });
    assert!(!status.success() && !index(member).exists());
    assert!(member.log_text().contains("the database was edited"));
    member.start();
    assert_eq!(count(member, "k"), 3);
}

#[test]
fn the_cache_loses_deleted_keys_with_the_compaction_that_removes_them() {
    // The database stays large enough for a cache, or becomes too small.
    for (bytes_min, stays) in [(0, true), (1_000_000, false)] {
        let flag = format!("--index-cache-min-bytes={bytes_min}");
        let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1).flag(&flag)) else {
            return report_skipped_test("cache_without_deleted_keys", MISSING);
        };
        let member = &mut cluster.members[0];
        let etcdctl = member.etcdctl();
        let has_name = |member: &Member| {
            let bytes = fs::read(index(member)).unwrap_or_default();
            bytes.windows(8).any(|window| window == b"customer")
        };
        overwrite(member, "customer", 1_000_000, 2);
        etcdctl.ok(&["del", "customer"]);
        let last = overwrite(member, "a", 1, 1).to_string();
        member.terminate();
        assert!(has_name(member));
        member.start();
        etcdctl.ok(&["compact", "--physical", &last]);
        etcdctl.ok(&["defrag"]);
        member.terminate();
        assert!(!has_name(member), "{flag}");
        assert_eq!(index(member).exists(), stays, "{flag}");
    }
}
