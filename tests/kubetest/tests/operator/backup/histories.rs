//! Clusters whose volumes are rolled back, and archives whose objects are late or changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::mvccpb::KeyValue;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use testkit::{Kind, Rng};

use super::assert_contains;
use super::data::{Data, put};
use super::tool::{Tool, outcome, text};
use crate::control::run;
use crate::world::{whole, workspace};

impl Tool {
    /// Runs `change` on the data directory of the stopped member.
    fn with_volume(&mut self, change: impl FnOnce(&Path)) {
        let member = &mut self.cluster.members[0];
        member.kill();
        change(&member.data_dir);
        member.start();
        self.data = Data::of(&member.endpoint());
    }

    fn copy_volume(&mut self) {
        self.with_volume(|volume| replace(&volume.with_extension("copy"), volume));
    }

    fn roll_back(&mut self) {
        self.with_volume(|volume| replace(volume, &volume.with_extension("copy")));
    }

    /// Returns the restored revision, or the error.
    pub(super) fn restored_revision(&self, manifest: &Value, flag: &str) -> Result<i64, String> {
        let result = outcome(self.prepare(manifest).1.arg(flag))?;
        let result: Value = serde_json::from_str(&result).expect("the result is JSON");
        Ok(result["revision"].as_i64().expect("it has a revision"))
    }

    fn keys(&self) -> Vec<KeyValue> {
        self.data.all().collect()
    }

    /// Copies a directory of `testdata` into the bucket, and returns its manifests.
    fn load(&self, fixture: &str) -> Vec<Value> {
        let source = workspace().join("tests/kubetest/testdata").join(fixture);
        replace(&self.s3.file("d"), &source);
        let mut files = self.s3.files("snapshots/");
        files.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
        files.iter().map(|file| read(file)).collect()
    }
}

fn replace(directory: &Path, by: &Path) {
    if directory.exists() {
        fs::remove_dir_all(directory).expect("the test directory is writable");
    }
    run(Command::new("cp").args(["-R", "--sparse=always"]).args([by, directory]));
}

fn read(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).expect("the file exists")).expect("it is JSON")
}

fn keys_of(tool: &Tool, manifest: &Value, flag: &str) -> Vec<KeyValue> {
    let member = tool.restore(manifest, &[flag]);
    Data::of(&member.endpoint()).all().collect()
}

#[test]
fn a_rollback_begins_a_history_and_both_can_be_restored() {
    let Some(mut tool) = Tool::start("a_rollback_begins_a_history", Kind::Quorate) else {
        return;
    };
    tool.encrypt_with('a');
    let _archiver = tool.archiver();
    tool.until_archived();
    tool.data.put("base", "1");
    tool.data.put("base", "2");
    tool.copy_volume();
    let old = tool.save("old").unwrap();
    (0..6).for_each(|_| _ = tool.data.put("/x", "1"));
    let old_keys = tool.keys();
    tool.until_archived();
    tool.roll_back();
    tool.until_logged("a new history begins in d/history-1");
    tool.until_archived();
    (0..2).for_each(|_| _ = tool.data.put("/y", "1"));
    let new = tool.save("new").unwrap();
    assert_contains(text(&new["key"]), "d/history-1/snapshots/new.");
    assert_eq!(tool.save("old").unwrap(), old);
    (0..3).for_each(|_| _ = tool.data.put("/y", "2"));
    tool.until_archived();
    assert_eq!(keys_of(&tool, &new, "--revision=8"), tool.keys());

    outcome(tool.command("delete").arg("--name=new")).unwrap();
    assert!(tool.s3.files("snapshots/new").is_empty());
    assert_eq!(keys_of(&tool, &old, "--latest"), old_keys);
    outcome(tool.command("delete").arg("--name=old")).unwrap();
    assert!(tool.s3.files("d/revisions").is_empty());
    assert!(!tool.s3.files("history-1/revisions/0").is_empty());
}

/// Both histories have the same keys, versions and last revision. Only one earlier value differs.
#[test]
fn a_rollback_is_noticed_by_the_data_alone() {
    for first in ["archive", "save", "save without an archive"] {
        let Some(mut tool) = Tool::start("a_rollback_is_noticed", Kind::Quorate) else {
            return;
        };
        tool.copy_volume();
        let archiver = (first != "save without an archive").then(|| tool.archiver());
        let wait = || archiver.iter().for_each(|_| _ = tool.until_archived());
        wait();
        tool.data.put("a", "old");
        let old = tool.save("old").unwrap();
        tool.data.put("b", "same");
        wait();
        drop(archiver);
        tool.roll_back();
        for (key, value) in [("a", "new"), ("b", "same"), ("c", "later")] {
            tool.data.put(key, value);
        }
        if first == "archive" {
            let _archiver = tool.archiver();
            tool.until_logged("revision 3 differs");
            tool.until_archived();
        }
        assert_contains(text(&tool.save("new").unwrap()["key"]), "d/history-1/");
        assert_contains(text(&tool.save("next").unwrap()["key"]), "d/history-1/");
        tool.assert_rejected(&old, &["--revision=4"], "the archive ends at revision");
    }
}

/// The compaction hides the rollback from `save` and `archive`.
#[test]
fn a_restore_does_not_mix_histories_in_one_directory() {
    let Some(mut tool) = Tool::start("a_restore_does_not_mix", Kind::Quorate) else {
        return;
    };
    tool.copy_volume();
    let archiver = tool.archiver();
    tool.until_archived();
    let manifest = tool.save("one").unwrap();
    tool.data.put("a", "old");
    tool.until_archived();
    drop(archiver);
    tool.roll_back();
    tool.data.put("a", "new");
    tool.data.put("b", "1");
    tool.cluster.etcdctl().ok(&["compact", "3"]);
    let _archiver = tool.archiver();
    tool.until_archived();
    tool.assert_rejected(&manifest, &["--latest"], "revision 3 of the archive does not continue");
    assert_eq!(tool.restored_revision(&manifest, "--revision=2"), Ok(2));
}

#[test]
fn after_random_rollbacks_a_restore_gives_only_states_that_existed() {
    let seeds = std::env::var("QUORATE_SEEDS").ok().and_then(|text| text.parse().ok());
    for seed in (Rng::seed()..).take(seeds.unwrap_or(if whole() { 10 } else { 1 })) {
        let Some(mut tool) = Tool::start("after_random_rollbacks", Kind::Quorate) else {
            return;
        };
        println!("QUORATE_SEED_FIRST={seed}");
        let mut rng = Rng::new(seed);
        let mut archiver = Some(tool.archiver());
        tool.until_archived();
        tool.copy_volume();
        let mut states = vec![tool.keys()];
        let mut snapshots = vec![tool.save("0").unwrap()];
        for step in 1..=24 {
            // Few keys and values, so that the histories resemble each other.
            let key = *rng.pick(&["a", "b", "c"]);
            let revision = tool.data.put(key, rng.pick::<&str>(&["1", "2"]));
            states.push(tool.keys());
            match rng.below(8) {
                _ if step % 8 == 0 => tool.roll_back(),
                0 => tool.copy_volume(),
                1 | 2 => snapshots.push(tool.save(&step.to_string()).unwrap()),
                3 => archiver = archiver.is_none().then(|| tool.archiver()),
                4 => _ = tool.cluster.etcdctl().ok(&["compact", &revision.to_string()]),
                _ => archiver.iter().for_each(|_| _ = tool.until_archived()),
            }
        }
        drop(archiver);
        let _archiver = tool.archiver();
        tool.until_archived();
        let last = tool.save("last").unwrap();
        tool.data.put("a", "3");
        states.push(tool.keys());
        tool.until_archived();
        assert_eq!(keys_of(&tool, &last, "--latest"), tool.keys());
        for manifest in &snapshots {
            let later = manifest["revision"].as_u64().unwrap() + 1 + rng.below(4);
            let flag = rng.pick(&["--latest".to_owned(), format!("--revision={later}")]).clone();
            let (mut member, mut restore) = tool.prepare(manifest);
            if outcome(restore.arg(&flag)).is_ok() {
                member.start();
                let found: Vec<KeyValue> = Data::of(&member.endpoint()).all().collect();
                assert!(states.contains(&found), "{manifest} {flag}: {found:?}");
            }
        }
    }
}

/// `testdata/two-histories.sh` has written the files of this test and of the next.
#[test]
fn two_histories_of_format_1_are_not_mixed() {
    let Some(tool) = Tool::start("two_histories_of_format_1", Kind::Quorate) else {
        return;
    };
    let [new, old] = &tool.load("two-histories-1")[..] else {
        panic!("expected two manifests");
    };
    let member = tool.restore(old, &["--revision=8"]);
    let restored = Data::of(&member.endpoint());
    assert_eq!(restored.all().count(), 4);
    let lease = restored.all().next().unwrap().lease;
    assert_eq!(restored.granted_ttl(lease), 900);
    tool.assert_rejected(new, &["--revision=6"], "revision 5 of the archive does not continue");
    // Without the revisions that the snapshot has too, only a version shows it.
    for file in &tool.s3.files("revisions/0")[..4] {
        fs::remove_file(file).unwrap();
    }
    tool.assert_rejected(new, &["--revision=8"], "revision 7 of the archive does not continue");
}

#[test]
fn a_head_of_format_1_is_continued_only_after_its_own_last_revision() {
    let Some(mut tool) = Tool::start("a_head_of_format_1", Kind::Quorate) else {
        return;
    };
    let archive_in_format_1 = |tool: &Tool, value: &str| {
        let archiver = tool.archiver();
        tool.until_archived();
        tool.data.put("a", value);
        let head = crate::crds::with(tool.until_archived(), &json!({"state": null}));
        drop(archiver);
        for file in tool.s3.files("revisions/head.") {
            fs::remove_file(file).unwrap();
        }
        fs::write(tool.s3.file("d/revisions/head.json"), head.to_string()).unwrap();
    };
    archive_in_format_1(&tool, "1");
    tool.copy_volume();
    archive_in_format_1(&tool, "2");
    assert!(tool.s3.files("history").is_empty());
    tool.roll_back();
    tool.data.put("a", "other");
    let _archiver = tool.archiver();
    tool.until_logged("revision 3 differs");
}

#[test]
fn both_histories_of_format_2_are_restored_and_deleted() {
    let Some(mut tool) = Tool::start("both_histories_of_format_2", Kind::Quorate) else {
        return;
    };
    tool.encrypt_with('a');
    let [new, old] = &tool.load("two-histories-2")[..] else {
        panic!("expected two manifests");
    };
    let keys = |manifest| -> Vec<_> {
        let kvs = keys_of(&tool, manifest, "--latest").into_iter();
        kvs.map(|kv| kv.key).collect()
    };
    assert_eq!(keys(old), ["/x", "/z", "base"]);
    assert_eq!(keys(new), ["/y", "base"]);
    for name in ["old", "new"] {
        outcome(tool.command("delete").args(["--abandoned", "--name", name])).unwrap();
    }
    assert_eq!(tool.s3.files("d/"), Vec::<PathBuf>::new());
}

#[test]
fn a_lease_keeps_its_ttl_if_an_event_is_archived_after_its_end() {
    let Some(tool) = Tool::start("a_lease_keeps_its_ttl", Kind::Quorate) else {
        return;
    };
    let revoke = |id: i64| tool.cluster.etcdctl().ok(&["lease", "revoke", &format!("{id:x}")]);
    let write = |round: &str, ids: std::ops::Range<i64>| {
        tool.data.write(ids.map(|id| put(&format!("{round}{id}"), "", id)))
    };
    let archiver = tool.archiver();
    tool.until_archived();
    tool.data.grant(9, 500);
    let manifest = tool.save("one").unwrap();
    // This ID is used again, with the TTL that stands for an unknown one in format 1.
    revoke(9);
    (1..10).for_each(|id| tool.data.grant(id, if id == 9 { 60 } else { 900 }));
    write("early", 1..10);
    tool.until_archived();
    drop(archiver);
    let revision = write("late", 1..9);
    (1..9).for_each(|id| _ = revoke(id));
    let _archiver = tool.archiver();
    tool.until_archived();
    let member = tool.restore(&manifest, &[&format!("--revision={revision}")]);
    let restored = Data::of(&member.endpoint());
    let ttls: Vec<i64> = (1..10).map(|id| restored.granted_ttl(id)).collect();
    assert_eq!(ttls, [900, 900, 900, 900, 900, 900, 900, 900, 60]);
}

#[test]
fn a_late_head_does_not_move_the_end_of_the_archive_back() {
    let Some(tool) = Tool::start("a_late_head", Kind::Quorate) else {
        return;
    };
    let file = tool.s3.file("d/revisions/head.json");
    let lost = tool.archiver();
    let late = tool.until_archived().to_string();
    drop(lost);
    let manifest = tool.save("one").unwrap();
    let archiver = tool.archiver();
    tool.data.put("a", "1");
    tool.data.put("a", "2");
    tool.until_archived();
    tool.until_archived();
    let idle = format!("--time={}", Timestamp::now());
    tool.until_archived();
    // The copy of a head is written after it.
    tool.until_archived();
    drop(archiver);
    fs::write(&file, &late).unwrap();
    assert_eq!(tool.restored_revision(&manifest, &idle), Ok(3));
    assert_eq!(tool.s3.files("revisions/head.").len(), 2);

    // The segments alone suffice for the next archiver.
    fs::remove_file(
        tool.s3.files("revisions/head.").into_iter().find(|copy| *copy != file).unwrap(),
    )
    .unwrap();
    tool.cluster.etcdctl().ok(&["compact", "3"]);
    let _archiver = tool.archiver();
    assert_eq!(tool.until_archived()["lastGap"], Value::Null);
}

#[test]
fn an_encrypted_archive_cannot_be_shortened_unnoticed() {
    let Some(mut tool) = Tool::start("an_encrypted_archive", Kind::Quorate) else {
        return;
    };
    tool.encrypt_with('a');
    let archiver = tool.archiver();
    tool.until_archived();
    let manifest = tool.save("one").unwrap();
    tool.data.put("a", "1");
    let head = tool.until_archived();
    drop(archiver);
    for file in tool.s3.files("revisions/") {
        fs::remove_file(file).unwrap();
    }
    let shortened = json!({"revision": 1, "digest": null, "state": null});
    let head_file = tool.s3.file("d/revisions/head.json");
    let manifest_file = tool.s3.files("snapshots/").pop().unwrap();
    let earlier = json!({"time": "2020-01-01T00:00:00Z"});
    for (file, original, change) in
        [(&head_file, head, shortened), (&manifest_file, read(&manifest_file), earlier)]
    {
        for removed in ["", "mac", "keyID"] {
            let mut changed = crate::crds::with(original.clone(), &change);
            changed.as_object_mut().unwrap().remove(removed);
            fs::write(file, changed.to_string()).unwrap();
            tool.assert_rejected(&manifest, &["--latest"], "changed without the encryption key");
        }
        fs::write(file, original.to_string()).unwrap();
    }
    tool.assert_rejected(&manifest, &["--latest"], "2 to 2 are missing");
}

#[test]
fn a_point_outside_the_archive_is_explained_with_the_range() {
    let Some(tool) = Tool::start("a_point_outside_the_archive", Kind::Quorate) else {
        return;
    };
    let archiver = tool.archiver();
    tool.until_archived();
    tool.data.put("a", "1");
    tool.save("first").unwrap();
    let between = Timestamp::now();
    tool.data.put("a", "2");
    let second = tool.save("second").unwrap();
    tool.data.put("a", "3");
    tool.until_archived();
    drop(archiver);
    for (flag, cause) in [
        ("--time=2000-01-01T00:00:00Z".to_owned(), "before the first backup"),
        ("--revision=1".to_owned(), "before the first backup"),
        (format!("--time={between}"), "before this snapshot; use an older backup"),
        ("--revision=2".to_owned(), "before this snapshot; use an older backup"),
        (format!("--time={}", Timestamp::now()), "error: the archive ends at 2"),
        ("--time=2100-01-01T00:00:00Z".to_owned(), "is in the future"),
        ("--revision=5".to_owned(), "the archive ends at revision 4"),
    ] {
        let error = tool.restored_revision(&second, &flag).unwrap_err();
        assert_contains(&error, cause);
        assert_contains(
            &error,
            &format!("the revisions 3 to 4, from {} until 2", text(&second["time"])),
        );
    }
}

#[test]
fn the_archiver_reads_large_values_after_small_ones_from_a_member_with_little_memory() {
    let Some(mut tool) = Tool::start("large_values_after_small_ones", Kind::Quorate) else {
        return;
    };
    tool.data.write((0..120).map(|number| put(&format!("a{number}"), "", 0)));
    for number in 0..12 {
        tool.data.put(&format!("b{number}"), &"x".repeat(1 << 20));
    }
    // A response may have an eighth of it.
    tool.cluster.members[0].env.push(("GOMEMLIMIT".to_owned(), "64MiB".into()));
    tool.with_volume(|_| {});
    let _archiver = tool.archiver();
    assert_eq!(tool.until_archived()["revision"], 14);
}
