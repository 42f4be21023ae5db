//! `quorate-backup undo` with real members. The crate `undo` has the tests of its decisions.

use std::fs;

use testkit::{
    Cluster, Kind, Member, Spec, eventually, initial_cluster, report_skipped_test, tool,
};

use super::{DEADLINE, Site, files, start};

const ORDERS: &str = "--prefix=/orders/";

/// The arguments of the last command that an output shows, with a confirmation.
fn printed(output: &str) -> Vec<&str> {
    let line = output.lines().last().expect("a line");
    line.split_whitespace().skip(1).chain(["--yes"]).collect()
}

fn orders(cluster: &Cluster) -> String {
    cluster.etcdctl().ok(&["get", "--prefix", "/orders/"])
}

fn compact(cluster: &Cluster) {
    let revision = cluster.etcdctl().json(&["put", "other", ""])["header"]["revision"].to_string();
    cluster.etcdctl().ok(&["compact", &revision]);
}

fn without_store(cluster: &Cluster) -> Site {
    let mut site = Site::new(cluster);
    site.variables.truncate(1);
    site
}

#[test]
fn a_deletion_is_found_and_undone_with_quorate_and_each_etcd() {
    for program in ["quorate", "etcd", "etcd-3.5.37"] {
        let kind = if program == "quorate" { Kind::Quorate } else { Kind::Etcd };
        let spec = Spec::of(kind, 1).flag("--max-txn-ops=4");
        let Some((mut cluster, etcd)) =
            Cluster::prepare(&spec).zip(tool(if kind == Kind::Etcd { program } else { "etcd" }))
        else {
            return report_skipped_test("undo", "etcd is missing; run `make tools`");
        };
        let audit_log = cluster.dir().join("audit.log").display().to_string();
        match kind {
            Kind::Quorate => cluster.members[0].set_flag("audit-log-path", &audit_log),
            Kind::Etcd => cluster.members[0].program = Some(etcd),
        }
        cluster.start_all();
        let site = without_store(&cluster);
        let etcdctl = cluster.etcdctl();
        (0..10).for_each(|number| _ = etcdctl.ok(&["put", &format!("/orders/{number}"), "old"]));
        let before = orders(&cluster);
        let snapshot = site.path("snapshot.db").display().to_string();
        etcdctl.ok(&["snapshot", "save", &snapshot]);
        etcdctl.ok(&["del", "--prefix", "/orders/"]);
        etcdctl.ok(&["put", "/orders/3", "new"]);
        etcdctl.ok(&["put", "other", ""]);

        let list = site.ok(&["undo", ORDERS]);
        assert!(list.contains("10 deleted") && list.ends_with("--revision=11\n"), "{list}");
        site.fails(&["undo", ORDERS, "--revision=11"], 1, "add --yes");
        assert_eq!(orders(&cluster), "/orders/3\nnew\n");
        let done = site.ok(&printed(&list));
        assert!(done.contains("+ /orders/9") && done.contains("= /orders/3"), "{done}");
        assert_eq!(orders(&cluster), before.replace("3\nold", "3\nnew"));
        site.ok(&printed(&done));
        assert_eq!(orders(&cluster), "/orders/3\nnew\n");

        if kind == Kind::Quorate {
            testkit::eventually("the caller", super::DEADLINE, || {
                let list = site.ok(&["undo", ORDERS, "--audit-log", &audit_log]);
                let line = list.lines().find(|line| line.starts_with("12 "));
                line.filter(|line| line.contains("Z  127.0.0.1:")).map(drop).ok_or(list.clone())
            });
        }
        assert!(!done.contains("quota is unknown"), "{done}");
        let late = site.path("late.db").display().to_string();
        etcdctl.ok(&["snapshot", "save", &late]);
        compact(&cluster);
        let list = site.ok(&["undo", ORDERS, "--snapshot-file", &late]);
        assert!(list.contains("late.db --revision=11"), "{list}");
        site.fails(&["undo", ORDERS, "--revision=11"], 1, "--snapshot-file");
        site.ok(&["undo", ORDERS, "--snapshot-file", &snapshot, "--overwritten", "--yes"]);
        assert_eq!(orders(&cluster), before);
    }
}

#[test]
fn compacted_keys_return_from_the_archive_unless_it_has_a_gap_or_is_of_another_cluster() {
    let Some(cluster) = start(Kind::Quorate) else { return };
    let mut site = Site::new(&cluster);
    site.set("ARCHIVE", "true");
    site.set_key("a key that only this test uses, of 32 bytes");
    let service = site.service("a");
    service.await_log("archiving the revisions");
    let etcdctl = cluster.etcdctl();
    for revision in 2..=4 {
        etcdctl.ok(&["put", &format!("/orders/{revision}"), "old"]);
        site.await_archive(revision);
    }
    let before = orders(&cluster);
    let time = site.time_after_last_revision();
    etcdctl.ok(&["del", "--prefix", "/orders/"]);
    site.await_archive(5);
    compact(&cluster);
    site.await_archive(6);
    drop(service);

    let list = site.ok(&["undo", ORDERS]);
    assert!(list.contains("Z  3 deleted") && list.ends_with("--revision=4\n"), "{list}");
    let done = site.ok(&["undo", ORDERS, &time, "--yes"]);
    assert!(done.contains("from revision 4") && done.contains("and its archive"), "{done}");
    assert_eq!(orders(&cluster), before);
    assert!(!files(&site.dir).iter().any(|file| file.join("db").exists()));

    let mut other = Member::local(Kind::Quorate, "other", "http", cluster.dir());
    other.configure([initial_cluster([&other])]);
    other.start();
    let endpoints = format!("--endpoints={}", other.client_url);
    site.variables.remove(0);
    let name = site.backups().remove(0);
    let named = ["undo", &endpoints, ORDERS, "--backup", &name, "--revision=4", "--yes"];
    site.fails(&named, 1, "is of another cluster");
    let snapshot = site.path("snapshot.db").display().to_string();
    etcdctl.ok(&["snapshot", "save", &snapshot]);
    site.fails(
        &["undo", &endpoints, ORDERS, "--snapshot-file", &snapshot],
        1,
        "is of another cluster",
    );
    site.ok(&[&named[..], &["--accept-other-cluster"]].concat());
    assert_eq!(other.etcdctl().ok(&["get", "--prefix", ""]), before);

    let segments = files(&site.cluster_dir().join("revisions"));
    let third = segments.iter().find(|file| file.to_string_lossy().contains("3-0"));
    fs::remove_file(third.expect("a segment for each revision")).unwrap();
    let endpoints = format!("--endpoints={}", cluster.members[0].client_url);
    assert!(site.ok(&["undo", &endpoints, ORDERS]).contains("the revisions 3 to 3 are missing"));
    site.fails(&["undo", &endpoints, ORDERS, "--revision=4"], 1, "the archive has a gap");
}

#[test]
fn a_full_store_and_a_missing_permission_are_explained() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--quota-backend-bytes=2000000");
    let Some(cluster) = tool("etcdctl").and_then(|_| Cluster::start(&spec)) else {
        return report_skipped_test("undo", "etcdctl is missing; run `make tools`");
    };
    let site = without_store(&cluster);
    let etcdctl = cluster.etcdctl();
    for number in 0..10 {
        etcdctl.ok(&["put", &format!("/orders/{number}"), &"x".repeat(110_000)]);
    }
    etcdctl.ok(&["del", "--prefix", "/orders/"]);
    testkit::eventually("a refusal", super::DEADLINE, || {
        let output =
            site.command(&["undo", ORDERS, "--revision=11", "--dry-run"]).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        errors.contains("too full, so nothing was written").then_some(()).ok_or(errors)
    });

    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add ann:secret",
        "role add orders",
        "role grant-permission orders --prefix read /orders/",
        "role grant-permission orders readwrite /orders/1",
        "user grant-role ann orders",
        "auth enable",
    ] {
        etcdctl.ok(&line.split(' ').collect::<Vec<_>>());
    }
    let undo = |keys| ["undo", "--user=ann:secret", "--revision=3", "--yes", keys];
    site.fails(&undo("--prefix=/"), 1, "may read and write all selected keys");
    site.fails(&undo(ORDERS), 1, "may read and write all selected keys");
    let list = site.ok(&["undo", "--user=ann:secret", ORDERS]);
    assert!(list.contains("10 deleted") && !list.contains("secret"), "{list}");
    assert!(site.ok(&undo("--name=/orders/1")).contains("Done: 1 key"));
    let keys = etcdctl.flag("--user", "root:secret").ok(&["get", "--prefix", "--keys-only", "/"]);
    assert_eq!(keys.trim(), "/orders/1");
}

#[test]
fn an_undo_stops_before_the_quota() {
    // The size in a status is that of the last commit.
    let spec = Spec::of(Kind::Etcd, 1)
        .flag("--quota-backend-bytes=23000000")
        .flag("--backend-batch-interval=2s");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("undo", "etcd is missing; run `make tools`");
    };
    // Such a value takes a whole page, which is twice its size.
    let mut bench = std::process::Command::new(testkit::quorate());
    bench.args([
        "bench",
        "put",
        "--total=3000",
        "--key-space-size=3000",
        "--sequential-keys",
        "--val-size=2100",
    ]);
    assert!(
        bench
            .args(["--clients=50", "--endpoints", &cluster.members[0].client_url])
            .output()
            .unwrap()
            .status
            .success()
    );
    let etcdctl = cluster.etcdctl();
    eventually("the commit of the values", DEADLINE, || {
        let used = etcdctl.json(&["endpoint", "status"])[0]["Status"]["dbSizeInUse"].as_u64();
        (used > Some(12_000_000)).then_some(()).ok_or(format!("{used:?}"))
    });
    etcdctl.ok(&["del", "--from-key", ""]);
    let undo = ["undo", "--prefix=", "--revision=3001", "--yes"];
    without_store(&cluster).fails(&undo, 1, "too full for the rest");
    etcdctl.ok(&["put", "other", "clients go on"]);
    assert_eq!(etcdctl.ok(&["alarm", "list"]), "");
}
