//! `quorate-backup archive`, and restores to a revision or a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::time::Duration;

use api::etcdserverpb::DeleteRangeRequest;
use api::etcdserverpb::request_op::Request;
use api::mvccpb::KeyValue;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use testkit::{Kind, Process, Rng, eventually};

use super::assert_contains;
use super::data::{Data, put};
use super::s3::Fault;
use super::tool::{Tool, outcome, spawn, text};
use crate::cluster::STEP;
use crate::world::whole;

impl Tool {
    pub(crate) fn archiver(&self) -> Process {
        let log = File::create(self.s3.dir().join("archiver.log"))
            .expect("the test directory is writable");
        spawn(self.command("archive").arg("--interval-ms=100").stderr(log))
    }

    pub(super) fn archiver_log(&self) -> String {
        fs::read_to_string(self.s3.dir().join("archiver.log")).unwrap_or_default()
    }

    pub(crate) fn until_logged(&self, part: &str) {
        eventually(part, STEP, || {
            let log = self.archiver_log();
            log.contains(part).then_some(()).ok_or(log)
        });
    }

    /// The head of the last history, and its time.
    pub(super) fn head(&self) -> Option<(Value, Timestamp)> {
        let later = (1..).map(|number| self.s3.file(&format!("d/history-{number}")));
        let last = later.take_while(|directory| directory.exists()).last();
        let file = last.unwrap_or(self.s3.file("d")).join("revisions/head.json");
        let head: Value = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
        let time = text(&head["time"]).parse().ok()?;
        Some((head, time))
    }

    /// Waits until the present can be restored, and returns the head.
    pub(super) fn until_archived(&self) -> Value {
        self.until_archived_within(STEP)
    }

    pub(super) fn until_archived_within(&self, timeout: Duration) -> Value {
        let now = Timestamp::now();
        let is_current =
            || self.head().filter(|(_, time)| *time > now).ok_or_else(|| self.archiver_log());
        eventually("the archive", timeout, is_current).0
    }
}

/// A put, a transaction, or the deletion of a range.
fn random_write(tool: &Tool, rng: &mut Rng, lease: i64) -> i64 {
    let key = format!("{:02}", rng.below(40));
    let value = rng.below(u64::MAX).to_string();
    let delete = Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.clone().into(),
        range_end: format!("{}~", &key[..1]).into(),
        prev_kv: false,
    });
    tool.data.write(match rng.below(8) {
        0 => vec![delete],
        1 => vec![put("z", "", 0), delete, put("a", value, lease)],
        2 | 3 => vec![put(&key, value, lease)],
        _ => vec![put(&key, value, 0)],
    })
}

#[test]
fn random_points_in_time_equal_the_history() {
    let Some(mut tool) = Tool::start("random_points_in_time", Kind::Quorate) else {
        return;
    };
    println!("QUORATE_SEED_FIRST={}", Rng::seed());
    let mut rng = Rng::new(Rng::seed());
    tool.encrypt_with('a');
    let mut archiver = tool.archiver();
    tool.until_archived();
    // The number of earlier snapshots, the flag that selects the point, and its possible revisions.
    type Point = (usize, String, RangeInclusive<i64>);
    let [mut revisions, mut idle_times, mut busy_times]: [Vec<Point>; 3] = Default::default();
    let mut history: BTreeMap<i64, Vec<KeyValue>> = [(1, Vec::new())].into();
    let mut snapshots = Vec::new();
    let mut archived = 1;
    for round in 0..8 {
        let lease = tool.lease("900");
        if round % 3 == 0 {
            snapshots.push(tool.save(&round.to_string()).unwrap());
        }
        for _ in 0..30 {
            let revision = random_write(&tool, &mut rng, lease);
            history.insert(revision, tool.data.all().collect());
            revisions.push((
                snapshots.len(),
                format!("--revision={revision}"),
                revision..=revision,
            ));
            // At this time the archiver has received the revisions of its head, and none of the next write.
            archived =
                tool.head().and_then(|(head, _)| head["revision"].as_i64()).unwrap_or(archived);
            busy_times.push((
                snapshots.len(),
                format!("--time={}", Timestamp::now()),
                archived..=revision,
            ));
        }
        match round {
            1 | 5 => {
                drop(archiver);
                random_write(&tool, &mut rng, lease);
                archiver = tool.archiver();
            }
            2 => {
                tool.cluster.members[0].kill();
                tool.cluster.members[0].start();
                tool.data = Data::of(&tool.cluster.members[0].endpoint());
            }
            4 => {
                tool.s3.inject(Fault::Full);
                random_write(&tool, &mut rng, lease);
                tool.until_logged("free space");
                tool.s3.inject(Fault::None);
            }
            _ => {}
        }
        let mut record = || {
            archived = tool.until_archived()["revision"].as_i64().unwrap();
            history.insert(archived, tool.data.all().collect());
            archived
        };
        let idle = record();
        idle_times.push((snapshots.len(), format!("--time={}", Timestamp::now()), idle..=idle));
        if round % 2 == 0 {
            tool.cluster.etcdctl().ok(&["compact", &idle.to_string()]);
            tool.cluster.etcdctl().ok(&["lease", "revoke", &format!("{lease:x}")]);
        }
        record();
    }
    assert_eq!(tool.until_archived()["lastGap"], Value::Null);
    drop(archiver);
    for number in 0..if whole() { 50 } else { 8 } {
        let points = [&idle_times, &busy_times, &revisions, &busy_times, &revisions][number % 5];
        let (earlier, flag, possible) = rng.pick(points);
        let (mut member, mut restore) = tool.prepare(rng.pick(&snapshots[..*earlier]));
        let result: Value = serde_json::from_str(&outcome(restore.arg(flag)).unwrap()).unwrap();
        let revision = result["revision"].as_i64().unwrap();
        assert!(possible.contains(&revision), "{flag}: {revision}, expected {possible:?}");
        member.start();
        let found: Vec<KeyValue> = Data::of(&member.endpoint()).all().collect();
        assert_eq!(found, history[&revision], "{flag}");
        if let Some(kv) = found.iter().max_by_key(|kv| kv.lease).filter(|kv| kv.lease != 0) {
            let lease = member.etcdctl().ok(&["lease", "timetolive", &format!("{:x}", kv.lease)]);
            assert_contains(&lease, "TTL(900s)");
        }
    }

    // The revisions before the oldest snapshot are deleted, and only these.
    let before = tool.s3.files("revisions/0").len();
    outcome(tool.command("delete").arg("--name=3")).unwrap();
    assert_eq!(tool.s3.files("revisions/0").len(), before);
    outcome(tool.command("delete").arg("--name=0")).unwrap();
    assert!(tool.s3.files("revisions/0").len() < before);
    assert_eq!(tool.s3.files("snapshots").len(), 2);
    tool.assert_same_data(&tool.restore(&snapshots[2], &["--latest"]));
}

#[test]
fn a_gap_in_the_archive_is_never_skipped() {
    let Some(tool) = Tool::start("a_gap_in_the_archive", Kind::Quorate) else {
        return;
    };
    let archiver = tool.archiver();
    tool.until_archived();
    let first = tool.save("first").unwrap();
    for revision in 2..=4 {
        assert_eq!(tool.data.put("a", "1"), revision);
        tool.until_archived();
    }
    drop(archiver);
    tool.assert_rejected(&first, &["--revision=5"], "ends at revision 4");
    tool.assert_rejected(&first, &["--time=2100-01-01T00:00:00Z"], "the archive ends at");
    tool.assert_rejected(&first, &["--time=2000-01-01T00:00:00Z"], "use an older backup");
    let segments = tool.s3.files("revisions/0");
    assert_eq!(segments.len(), 3);
    for (revision, file) in (2..).zip(&segments) {
        let bytes = fs::read(file).unwrap();
        fs::remove_file(file).unwrap();
        tool.assert_rejected(
            &first,
            &["--latest"],
            &format!("{revision} to {revision} are missing"),
        );
        fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
        tool.assert_rejected(
            &first,
            &["--latest"],
            &format!("only up to revision {}", revision - 1),
        );
        fs::write(file, bytes).unwrap();
    }

    let mut head = tool.head().unwrap().0;
    let file = tool.s3.file("d/revisions/head.json");
    head["time"] = json!("2020-01-01T00:00:00Z");
    for copy in tool.s3.files("revisions/head.") {
        fs::remove_file(copy).unwrap();
    }
    fs::write(&file, head.to_string()).unwrap();
    tool.assert_rejected(&first, &["--latest"], "before the snapshot was taken");

    // A compaction at the next revision loses nothing; one at a later revision does.
    for (writes, gap) in [(1, Value::Null), (2, json!({"firstRevision": 6, "lastRevision": 7}))] {
        let revision = (0..writes).map(|_| tool.data.put("a", "2")).max().unwrap();
        tool.cluster.etcdctl().ok(&["compact", &revision.to_string()]);
        let _archiver = tool.archiver();
        assert_eq!(tool.until_archived()["lastGap"], gap);
    }
    let archiver = tool.archiver();
    let second = tool.save("second").unwrap();
    tool.data.put("b", "3");
    tool.until_archived();
    tool.assert_rejected(&first, &["--latest"], "6 to 7 are missing; restore revision 5");
    tool.assert_rejected(&second, &["--revision=5"], "use an older backup");
    tool.restore(&first, &["--revision=5"]);
    tool.assert_same_data(&tool.restore(&second, &["--latest"]));

    // The archiver notices lost segments without a restore. An older one needs no new snapshot.
    drop(archiver);
    fs::remove_file(&segments[1]).unwrap();
    let archiver = tool.archiver();
    let head = eventually("an older gap", STEP, || {
        let head = tool.until_archived();
        let is_found = head["olderGaps"] == json!([{"firstRevision": 3, "lastRevision": 3}]);
        is_found.then(|| head.clone()).ok_or(head.to_string())
    });
    assert_eq!(head["startRevision"], 7);
    drop(archiver);
    fs::remove_file(tool.s3.files("revisions/0").pop().unwrap()).unwrap();
    fs::write(&tool.s3.files("d/snapshots/first.")[1], "{").unwrap();
    assert_contains(&outcome(tool.command("delete").arg("--name=other")).unwrap(), " 0 objects");
    let _archiver = tool.archiver();
    tool.until_logged("the store has lost the revisions 8 to 8");
    let head = tool.until_archived();
    assert_eq!(head["lastGap"], json!({"firstRevision": 8, "lastRevision": 8}));
    assert_eq!(head["startRevision"], 8);
}

#[test]
fn a_lost_head_is_replaced_and_other_secrets_are_noticed() {
    let Some(mut tool) = Tool::start("a_lost_head", Kind::Quorate) else {
        return;
    };
    tool.encrypt_with('a');
    let archiver = tool.archiver();
    tool.until_archived();
    let manifest = tool.save("one").unwrap();
    tool.data.put("a", "1");
    tool.until_archived();
    // This head is later than the arrival of the revision.
    tool.until_archived();
    drop(archiver);
    let head = tool.head().unwrap().0;
    let result = outcome(tool.prepare(&manifest).1.arg("--latest")).unwrap();
    let result: Value = serde_json::from_str(&result).unwrap();
    assert_eq!((&result["revision"], &result["time"]), (&json!(2), &head["time"]));
    let file = tool.s3.file("d/revisions/head.json");
    fs::remove_file(&file).unwrap();
    for flag in ["--latest", "--time=2100-01-01T00:00:00Z"] {
        tool.assert_rejected(&manifest, &[flag], "restore with `revision: 2`");
    }
    tool.assert_same_data(&tool.restore(&manifest, &["--revision=2"]));
    tool.data.put("a", "2");
    let archiver = tool.archiver();
    tool.until_archived();
    drop(archiver);
    fs::write(&file, "{").unwrap();
    outcome(tool.command("delete").arg("--name=other")).unwrap();
    tool.data.put("a", "3");
    let _archiver = tool.archiver();
    tool.until_archived();
    tool.assert_same_data(&tool.restore(&manifest, &["--latest"]));

    let rotated = outcome(tool.command("archive").env("AWS_SECRET_ACCESS_KEY", "old"));
    assert_contains(&rotated.unwrap_err(), "check AWS_SECRET_ACCESS_KEY");
    tool.encrypt_with('b');
    assert_contains(&tool.save("two").unwrap_err(), "another encryption key");
    assert_contains(&outcome(&mut tool.command("archive")).unwrap_err(), "another encryption key");
}

#[test]
fn another_history_is_not_appended_to_the_archive() {
    let Some(mut tool) = Tool::start("another_history", Kind::Quorate) else {
        return;
    };
    let _archiver = tool.archiver();
    tool.until_archived();
    tool.data.put("a", "1");
    tool.until_archived();
    // The new cluster has the same ID.
    let member = &mut tool.cluster.members[0];
    member.kill();
    fs::remove_dir_all(&member.data_dir).unwrap();
    member.start();
    tool.data = Data::of(&member.endpoint());
    tool.until_logged("the store has revision 2, the cluster only 1");
    tool.data.put("a", "2");
    tool.data.put("a", "3");
    assert_eq!(tool.until_archived()["revision"], 3);
    assert_eq!(tool.s3.files("d/revisions/0").len(), 1);
}

#[test]
fn each_of_many_leases_is_restored_with_its_ttl() {
    let Some(tool) = Tool::start("each_of_many_leases", Kind::Quorate) else {
        return;
    };
    let _archiver = tool.archiver();
    tool.until_archived();
    let manifest = tool.save("one").unwrap();
    // More than the archiver queries concurrently.
    let ids: Vec<i64> = (1000..1300).collect();
    ids.iter().for_each(|id| tool.data.grant(*id, *id));
    for ids in ids.chunks(100) {
        tool.data.write(ids.iter().map(|id| put(&id.to_string(), "", *id)));
    }
    tool.until_archived();
    let member = tool.restore(&manifest, &["--latest"]);
    let restored = Data::of(&member.endpoint());
    for id in ids {
        assert_eq!(restored.granted_ttl(id), id);
    }
}

#[test]
fn a_long_history_is_compacted_during_the_restore() {
    let Some(tool) = Tool::start("a_long_history", Kind::Quorate) else {
        return;
    };
    let _archiver = tool.archiver();
    tool.until_archived();
    let manifest = tool.save("one").unwrap();
    let value = "v".repeat(1 << 20);
    for _ in 0..48 {
        tool.data.put("a", &value);
    }
    tool.until_archived();
    let member = tool.restore(&manifest, &["--latest"]);
    tool.assert_same_data(&member);
    let size = fs::metadata(member.database()).unwrap().len();
    assert!(size < 40 << 20, "{size}");
}

#[test]
fn a_late_deletion_keeps_an_archive_that_is_in_use_again() {
    let Some(tool) = Tool::start("a_late_deletion", Kind::Quorate) else {
        return;
    };
    tool.save("last").unwrap();
    let archiver = tool.archiver();
    tool.until_archived();
    tool.data.put("a", "1");
    tool.until_archived();
    let delete = || outcome(tool.command("delete").args(["--name=last", "--abandoned"])).unwrap();
    assert_contains(&delete(), " 0 objects");
    assert!(tool.s3.files("snapshots").is_empty());
    drop(archiver);
    delete();
    assert!(tool.s3.files("revisions/").is_empty());
}
