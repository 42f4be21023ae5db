//! `quorate util recover` on the disks of real members.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test};

use crate::load::{Acknowledged, Load};

use super::{MISSING, copy_dir, facts, move_to, recover, stderr, stdout};

/// Writes data, loses two of three disks, checks the errors and the backup copy, recovers a single
/// member with all its data, and grows the cluster to three again.
#[test]
fn a_surviving_member_is_recovered_and_two_new_members_join() {
    // With snapshots, so that the log does not begin at the first entry.
    let spec = Spec::of(Kind::Quorate, 3).flag("--snapshot-count=100");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("recover", MISSING);
    };
    let load = Load::start(&cluster.endpoints(), "k", 8);
    load.writers.wait_for(500, Duration::from_secs(60));
    let survivor = (cluster.leader() + 1) % 3;
    for lost in (0..3).filter(|index| *index != survivor) {
        cluster.members[lost].kill();
    }
    // The writers finish only after their timeouts, so a thread waits for them.
    let writers = std::thread::spawn(move || load.finish());
    let (revision, _) = read(&cluster.members[survivor]);
    let dir = cluster.members[survivor].data_dir.display().to_string();

    // The command rejects a data directory in use.
    let refused = recover(&["--data-dir", &dir]);
    assert!(!refused.status.success());
    let text = stderr(&refused);
    assert!(text.contains("is in use by the running member"), "{text}");
    cluster.members[survivor].kill();
    for lost in (0..3).filter(|index| *index != survivor) {
        std::fs::remove_dir_all(&cluster.members[lost].data_dir)
            .expect("the data directory exists");
    }

    // Without IDs the command only reports, and changes nothing.
    let before = listing(&dir);
    let shown = recover(&["--data-dir", &dir]);
    assert!(shown.status.success(), "{}", stderr(&shown));
    let text = stdout(&shown);
    assert!(text.contains("Nothing was changed."), "{text}");
    let (member, cluster_id) = ids(&text);
    for (member, cluster_id) in [(member.as_str(), "1"), ("1", &cluster_id)] {
        let wrong =
            recover(&["--data-dir", &dir, "--member-id", member, "--cluster-id", cluster_id]);
        assert!(!wrong.status.success());
        let text = stderr(&wrong);
        assert!(text.contains("found: member"), "{text}");
    }
    assert_eq!(listing(&dir), before);

    let copy = format!("{dir}.copy");
    let arguments = [
        "--data-dir",
        &dir,
        "--member-id",
        &member,
        "--cluster-id",
        &cluster_id,
        "--copy-to",
        &copy,
    ];
    let done = recover(&arguments);
    assert!(done.status.success(), "{}", stderr(&done));
    assert!(stdout(&done).contains("is the only member of cluster"), "{}", stdout(&done));
    assert_eq!(listing(&copy), before, "the copy is the disk as it was");

    // No client may write once the member runs again.
    writers.join().expect("the writers finish");

    // The keys are those that a member gets from the whole log.
    let original = cluster.members[survivor].data_dir.clone();
    let replayed = read_after_replay(&mut cluster.members[survivor], Path::new(&copy));

    // etcd has the same state on this disk.
    let copied = cluster.dir().join("etcd");
    copy_dir(&original, &copied);
    let recovered = &mut cluster.members[survivor];
    move_to(recovered, &copied);
    recovered.kind = Kind::Etcd;
    recovered.start();
    let by_etcd = facts(recovered);
    recovered.terminate();
    move_to(recovered, &original);
    recovered.kind = Kind::Quorate;
    recovered.start();
    assert_eq!(facts(recovered), by_etcd);
    assert_eq!(by_etcd.0.as_array().map(Vec::len), Some(1));
    // A watcher has seen revisions that only the lost members had.
    let watch = recovered.etcdctl().run(&["watch", "k", &format!("--rev={}", revision + 1000)]);
    assert!(stderr(&watch).contains("compacted"), "{watch:?}");
    let (raised, kept) = read(recovered);
    assert!((revision + 1000..10_i64.pow(14)).contains(&raised), "{raised}");
    assert_eq!(kept, replayed);

    // Grow the cluster to three members.
    for _ in 0..2 {
        let place = cluster.add_member(Kind::Quorate, &[]);
        let url = place.peer_url.clone();
        let etcdctl = cluster.members[survivor].etcdctl();
        let name = cluster.members.last().expect("the member was added").name.clone();
        eventually("a member added", Duration::from_secs(20), || {
            let added = etcdctl.run(&["member", "add", &name, &format!("--peer-urls={url}")]);
            if added.status.success() {
                Ok(())
            } else {
                std::thread::sleep(Duration::from_millis(500));
                Err(stderr(&added))
            }
        });
        let alive: Vec<String> = cluster
            .members
            .iter()
            .enumerate()
            .filter(|(index, _)| *index == survivor || *index > 2)
            .map(|(_, member)| format!("{}={}", member.name, member.peer_url))
            .collect();
        let added = cluster.members.last_mut().expect("the member was added");
        added.set_flag("initial-cluster", &alive.join(","));
        added.start();
    }
    for index in [survivor, 3, 4] {
        let member = &cluster.members[index];
        // After a linearizable read the member has applied everything.
        member.etcdctl().ok(&["get", "k"]);
        assert_eq!(read(member), (raised, kept.clone()));
    }
    cluster.members[survivor].etcdctl().ok(&["put", "after", "v"]);
}

/// Two of three disks are a quorum, so nothing has to be lost. With one disk, the one with the
/// longest log must be used.
#[test]
fn recovery_is_rejected_if_it_would_lose_more_than_necessary() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("recover_refused", MISSING);
    };
    let leader = cluster.leader();
    let short = (leader + 1) % 3;
    let lost = (leader + 2) % 3;
    cluster.members[short].terminate();
    for key in 0..5 {
        cluster.members[leader].etcdctl().ok(&["put", &format!("k{key}"), "v"]);
    }
    cluster.members[lost].kill();
    cluster.members[leader].kill();
    let dirs: Vec<String> =
        [short, leader].map(|index| cluster.members[index].data_dir.display().to_string()).into();
    let shown = recover(&["--data-dir", &dirs[0], "--data-dir", &dirs[1]]);
    let text = stdout(&shown);
    let (best, cluster_id) = ids(&text);
    assert!(text.contains("lost: "), "{text}");
    let of_short = stdout(&recover(&["--data-dir", &dirs[0]]));
    let (short, _) = ids(&of_short);
    assert_ne!(best, short, "the longest log is proposed");
    let run = |member: &str, more: &[&str]| {
        let mut arguments = vec!["--data-dir", &dirs[0], "--data-dir", &dirs[1], "--member-id"];
        arguments.extend([member, "--cluster-id", &cluster_id]);
        arguments.extend(more);
        let member = member.to_owned();
        let output = recover(&arguments);
        (member, output.status.success(), stderr(&output))
    };
    let (_, ok, text) = run(&best, &[]);
    assert!(!ok && text.contains("the quorum is not lost: the disks of 2 of 3"), "{text}");
    let (_, ok, text) = run(&short, &[]);
    assert!(!ok && text.contains("entries that member"), "{text}");
    let (_, ok, text) = run(&short, &["--accept-loss"]);
    assert!(ok, "{text}");
}

/// Commits the whole log in `dir`, and reads the keys of the member when it has applied it.
fn read_after_replay(member: &mut Member, dir: &Path) -> Acknowledged {
    let disk = Arc::new(platform::RealDisk);
    let wal_dir = dir.join("member/wal");
    let start = wal::start_snapshot(&*disk, &wal_dir, |_| true).expect("a log");
    let (mut wal, mut log) = wal::Wal::open(disk, &wal_dir, start.clone()).expect("a log");
    log.hard_state.commit = log.entries.last().map_or(start.index, |entry| entry.index);
    wal.save(Some(&log.hard_state), &[]).and_then(|_| wal.close()).expect("a write");
    move_to(member, dir);
    member.set_flag("force-new-cluster", "true");
    member.start();
    member.etcdctl().ok(&["get", "k"]);
    let (_, keys) = read(member);
    member.terminate();
    member.set_flag("force-new-cluster", "false");
    keys
}

/// The member ID and cluster ID of the proposed command.
fn ids(text: &str) -> (String, String) {
    let word_after = |flag: &str| {
        let (_, rest) = text.rsplit_once(flag).expect("the proposed command");
        rest.split_whitespace().next().expect("an ID").to_owned()
    };
    (word_after("--member-id "), word_after("--cluster-id "))
}

/// All files with their checksums.
fn listing(dir: &str) -> String {
    let output = std::process::Command::new("sh")
        .args(["-c", "cd \"$0\" && find . -type f | sort | xargs sha256sum", dir])
        .output()
        .expect("sh starts");
    stdout(&output)
}

/// Reads the keys of one member without its peers. Also returns its revision.
fn read(member: &Member) -> (i64, Acknowledged) {
    let json = member.etcdctl().json(&["get", "k", "--prefix", "--consistency=s"]);
    let latest = json["header"]["revision"].as_i64().expect("a revision");
    let kvs = json["kvs"].as_array().expect("keys").iter().map(|kv| {
        let bytes = |name: &str| decode(kv[name].as_str().unwrap_or_default());
        let revision = kv["mod_revision"].as_i64().expect("a revision");
        (bytes("key"), Some((bytes("value"), revision)))
    });
    (latest, kvs.collect())
}

/// Decodes base64, in which etcdctl prints bytes.
fn decode(text: &str) -> Vec<u8> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut bits = 0u32;
    let mut count = 0;
    let mut bytes = Vec::new();
    for digit in text.bytes().filter(|digit| *digit != b'=') {
        let value = DIGITS.iter().position(|candidate| *candidate == digit);
        bits = bits << 6 | value.expect("base64") as u32;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    bytes
}
