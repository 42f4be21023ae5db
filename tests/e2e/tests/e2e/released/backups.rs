//! Two stores, one plain and one encrypted, each with two snapshots and an archive.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::{
    Cluster, Kind, Member, Release, Spec, eventually, initial_cluster, report_skipped_test, tool,
};

use super::{keys, write_history};

const FIXTURE: &str = "backups";
const STORES: [&str; 2] = ["plain", "encrypted"];

#[test]
fn the_backups_of_every_release_are_restored_and_expire() {
    if tool("etcdctl").is_none() {
        return report_skipped_test("released backups", "etcdctl is missing; run `make tools`");
    }
    for release in Release::ALL.into_iter().filter(|release| *release != Release::FIRST) {
        if release.is_recorded_now() {
            record(release);
        }
        let dir = tempfile::tempdir().unwrap();
        let description = release.description(FIXTURE);
        release.unpack(FIXTURE, dir.path());
        for name in STORES {
            let program = testkit::quorate().with_file_name("quorate-backup");
            let store = Store { program, dir: dir.path(), name };
            let points = description[name].as_array().unwrap();
            for point in points {
                store.assert_restores(point);
            }
            let before = store.files("revisions");
            run(store.command("delete").arg("--name=first"));
            assert!((2..before).contains(&store.files("revisions")), "{name}");
            store.assert_restores(points.last().unwrap());
            run(store.command("delete").args(["--name=second", "--abandoned"]));
            assert_eq!([store.files("snapshots"), store.files("revisions")], [0, 0], "{name}");
        }
    }
}

struct Store<'a> {
    program: PathBuf,
    dir: &'a Path,
    name: &'a str,
}

impl Store<'_> {
    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.env_clear().arg(name).arg("--store").arg(self.dir.join(self.name));
        if self.name == "encrypted" {
            command.arg("--encryption-key-file").arg(self.dir.join("key"));
        }
        command.args((name != "restore").then_some("--directory=d"));
        command
    }

    fn files(&self, folder: &str) -> usize {
        fs::read_dir(self.dir.join(self.name).join("d").join(folder)).map_or(0, Iterator::count)
    }

    /// `point` has the flags of a restore, and the keys that it must give.
    fn assert_restores(&self, point: &Value) {
        let dir = tempfile::tempdir().unwrap();
        let mut member = Member::local(Kind::Quorate, "new", "http", dir.path());
        let flags = point["flags"].as_array().unwrap().iter().filter_map(Value::as_str);
        run(self.command("restore").args(member.restore_flags("new")).args(flags));
        member.configure([initial_cluster([&member]), "--initial-cluster-token=new".to_owned()]);
        member.start();
        let etcdctl = member.etcdctl();
        let found = keys(&etcdctl, 0);
        assert_eq!(found, point["keys"], "{}", point["flags"]);
        for lease in found.as_array().unwrap().iter().filter_map(|key| key["lease"].as_i64()) {
            let text = etcdctl.ok(&["lease", "timetolive", &format!("{lease:x}")]);
            assert!(text.contains("TTL(86400s)"), "{text}");
        }
    }
}

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().expect("quorate-backup is built");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn record(release: Release) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("key"), "a key that only this fixture uses").unwrap();
    let mut description = json!({});
    for name in STORES {
        fs::create_dir(dir.path().join(name)).unwrap();
        let program = release.program("quorate-backup");
        description[name] = record_store(release, &Store { program, dir: dir.path(), name });
    }
    release.record(FIXTURE, dir.path(), &description);
}

/// Returns the points that can be restored. The last one needs only the second snapshot.
fn record_store(release: Release, store: &Store) -> Value {
    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1)).unwrap();
    cluster.members[0].launcher = release.launcher();
    cluster.start_all();
    let etcdctl = cluster.etcdctl();
    let endpoints = format!("--endpoints={}", cluster.members[0].client_url);
    let mut archiver =
        store.command("archive").args([&endpoints, "--interval-ms=100"]).spawn().unwrap();
    let until_archived = |revision: i64| {
        eventually("the archive", Duration::from_secs(60), || {
            let head = fs::read(store.dir.join(store.name).join("d/revisions/head.json"));
            let head: Value = serde_json::from_slice(&head.unwrap_or_default()).unwrap_or_default();
            if head["revision"] == revision { Ok(head) } else { Err(head.to_string()) }
        })
    };
    let save = |name: &str| -> Value {
        serde_json::from_str(&run(store.command("save").args([&endpoints, "--name", name])))
            .unwrap()
    };
    until_archived(1);
    until_archived(write_history(&etcdctl, "a"));
    let first = save("first");
    let middle = write_history(&etcdctl, "b");
    until_archived(middle);
    let second = save("second");
    let time = second["time"].as_str().unwrap();
    until_archived(write_history(&etcdctl, "c"));
    archiver.kill().unwrap();
    archiver.wait().unwrap();
    let point = |snapshot: &Value, target: Option<String>, revision: i64| {
        let flag =
            |name: &str, field: &str| format!("--{name}={}", snapshot[field].as_str().unwrap());
        let flags = [flag("snapshot", "key"), flag("sha256", "sha256")].into_iter().chain(target);
        json!({"flags": flags.collect::<Value>(), "keys": keys(&etcdctl, revision)})
    };
    json!([
        point(&first, None, first["revision"].as_i64().unwrap()),
        point(&first, Some(format!("--revision={}", middle - 4)), middle - 4),
        point(&first, Some(format!("--time={time}")), middle),
        point(&second, Some("--latest".to_owned()), 0),
    ])
}
