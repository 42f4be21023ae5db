//! `quorate-backup` with the rules of real stores, wrong settings, and slow or silent members.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use testkit::{Kind, eventually};

use super::assert_contains;
use super::rules::Provider;
use super::s3::{BUCKET, Fault, FaultyLink, S3};
use super::tool::{Tool, outcome, spawn, text};
use crate::cluster::STEP;

impl Tool {
    /// A command with other endpoints than the member's.
    fn command_at(&self, name: &str, endpoints: &str) -> Command {
        let usual = self.command(name);
        let mut command = Command::new(usual.get_program());
        let variables = usual.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command.env_clear().envs(variables);
        command.args(usual.get_args().take_while(|word| *word != "--endpoints"));
        command.arg(format!("--endpoints={endpoints}"));
        command
    }

    /// Waits until a segment has this revision.
    fn until_segment(&self, revision: i64) {
        eventually("a segment", STEP, || {
            let files = self.s3.files(&format!("-{revision:019}."));
            files.first().map(drop).ok_or_else(|| self.archiver_log())
        });
    }
}

#[test]
fn backups_follow_the_rules_of_object_lock_and_of_google() {
    for provider in [Provider::AmazonWithObjectLock, Provider::Google] {
        let Some(mut tool) = Tool::start("backups_follow_the_rules", Kind::Quorate) else {
            return;
        };
        tool.s3.front.imitate(provider);
        tool.flags = vec!["--store-retries=10".to_owned()];
        tool.save("small").unwrap();
        // Two parts.
        tool.data.fill(17);
        let archiver = tool.archiver();
        tool.until_archived();
        let manifest = tool.save("large").unwrap();
        assert!(manifest["sizeBytes"].as_u64() > Some(8 << 20));
        tool.until_segment(tool.data.put("a", "1"));
        drop(archiver);
        tool.assert_same_data(&tool.restore(&manifest, &["--latest"]));
        for name in ["small", "large", "absent"] {
            outcome(tool.command("delete").args(["--name", name])).unwrap();
        }
        assert!(tool.s3.files("snapshots").is_empty(), "{provider:?}");
    }
}

#[test]
fn a_bucket_with_versions_gets_few_heads() {
    for provider in [Provider::AmazonWithVersions, Provider::AmazonWithObjectLock] {
        let Some(mut tool) = Tool::start("a_bucket_with_versions", Kind::Quorate) else {
            return;
        };
        tool.s3.front.imitate(provider);
        let archiver = tool.archiver();
        tool.until_archived();
        let manifest = tool.save("one").unwrap();
        let heads = tool.s3.front.writes("head");
        for _ in 0..12 {
            tool.until_segment(tool.data.put("a", "1"));
        }
        assert!(tool.s3.front.writes("head") - heads < 6, "{provider:?}");
        let time = format!("--time={}", Timestamp::now());
        tool.until_segment(tool.data.put("a", "2"));
        tool.until_segment(tool.data.put("a", "3"));
        assert_eq!(tool.restored_revision(&manifest, &time), Ok(13));
        // The end of the cluster is recorded at once.
        tool.cluster.members[0].kill();
        tool.until_logged("no member");
        drop(archiver);
        assert_eq!(tool.head().unwrap().0["revision"], 15);
    }
}

#[test]
fn a_download_is_resumed_and_an_upload_outlives_a_failed_one() {
    let Some(tool) = Tool::start("a_download_is_resumed", Kind::Quorate) else {
        return;
    };
    tool.data.fill(10);
    // More interruptions than the library repeats a request.
    tool.s3.inject(Fault::CutDownloads(u32::MAX));
    let manifest = tool.save("one").unwrap();
    tool.assert_same_data(&tool.restore(&manifest, &[]));
    let left = tool.s3.inject(Fault::BreakDownloads);
    assert!(matches!(left, Fault::CutDownloads(left) if left < u32::MAX - 6), "{left:?}");

    let error = tool.save("two").unwrap_err();
    assert_contains(&error, "stays in the store, but could not be verified");
    tool.s3.inject(Fault::None);
    let words: Vec<&str> = error.split(' ').collect();
    let unverified = serde_json::json!({"key": words[1], "sha256": words[5]});
    tool.assert_same_data(&tool.restore(&unverified, &[]));
}

#[test]
fn a_compaction_during_the_snapshot_does_not_discard_it() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        let Some(tool) = Tool::start("a_compaction_during_the_snapshot", kind) else {
            return;
        };
        tool.data.fill(2);
        let proxy = FaultyLink::start(tool.cluster.members[0].endpoint());
        // The revision of the compaction, relative to that of the snapshot.
        for (offset, expected) in [(-1, "HashKV"), (0, ""), (1, "Checksum")] {
            let revision = (0..3).map(|_| tool.data.put("a", "1")).max().unwrap();
            proxy.inject(Fault::StallDownloads);
            let mut save = tool.command_at("save", &proxy.address());
            let manifest = std::thread::scope(|scope| {
                let saving = scope.spawn(|| outcome(save.arg(format!("--name=at{offset}"))));
                proxy.until_stalled();
                tool.data.put("a", "2");
                let compacted = (revision + offset).to_string();
                tool.cluster.etcdctl().ok(&["compact", &compacted]);
                proxy.inject(Fault::None);
                saving.join().unwrap().unwrap()
            });
            let manifest: Value = serde_json::from_str(&manifest).unwrap();
            assert_eq!(manifest["revision"], revision, "{kind:?} {offset}");
            // At the same revision, it depends on whether the member has finished the compaction.
            let expected = if kind == Kind::Etcd { expected } else { "PageChecksums" };
            assert_contains(text(&manifest["verification"]), expected);
        }
    }
}

#[test]
fn a_member_that_does_not_answer_is_left_for_the_next() {
    let Some(tool) = Tool::start("a_member_that_does_not_answer", Kind::Quorate) else {
        return;
    };
    tool.data.fill(2);
    let member = tool.cluster.members[0].endpoint();
    // One never answers, and one stops in the middle of the snapshot or of the keys.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let stalling = FaultyLink::start(member.clone());
    stalling.inject(Fault::StallDownloads);
    let endpoints = format!("{},{},{member}", silent.local_addr().unwrap(), stalling.address());
    let mut archive = tool.command_at("archive", &endpoints);
    let _archiver = spawn(archive.arg("--interval-ms=100").stderr(Stdio::null()));
    let saved = tool.command_at("save", &endpoints).arg("--name=one").output().unwrap();
    let log = String::from_utf8_lossy(&saved.stderr);
    assert!(saved.status.success(), "{log}");
    assert_contains(&log, "does not answer");
    tool.until_archived();
    stalling.inject(Fault::None);
}

#[test]
fn only_the_user_and_the_group_can_read_a_volume() {
    let Some(mut tool) = Tool::start("only_the_user_and_the_group", Kind::Quorate) else {
        return;
    };
    tool.flags = vec![format!("--store={}", tool.s3.file("").display())];
    let archiver = tool.archiver();
    tool.until_archived();
    tool.save("one").unwrap();
    tool.until_segment(tool.data.put("a", "1"));
    drop(archiver);
    for entry in walkdir::WalkDir::new(tool.s3.file("d")) {
        let entry = entry.unwrap();
        let expected = if entry.file_type().is_dir() { 0o750 } else { 0o640 };
        let mode = fs::metadata(entry.path()).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, expected, "{entry:?}");
    }
}

#[test]
fn a_wrong_setting_of_the_store_is_named() {
    const TEST: &str = "a_wrong_setting_of_the_store";
    let Some((mut tool, secure)) = Tool::start(TEST, Kind::Quorate).zip(S3::start(TEST, "https"))
    else {
        return;
    };
    let manifest = tool.save("one").unwrap();
    let secret = tool.s3.dir().join("secret");
    fs::create_dir(&secret).unwrap();
    fs::write(secret.join("backup.key"), "k".repeat(32)).unwrap();
    let url = tool.s3.url.clone();
    let secret = secret.display();
    let endpoint = |url: &str| format!("--store-endpoint={url}");
    for (flag, expected) in [
        (endpoint(&url.replace("http:", "https:")), "store.s3.endpoint with http://"),
        (endpoint(&secure.url.replace("https:", "http:")), "store.s3.endpoint with https://"),
        (endpoint(&secure.url), "store.s3.caSecretName"),
        (endpoint(&format!("{url}/{BUCKET}")), "store.s3.endpoint contains the bucket"),
        (
            format!("--encryption-key-file={secret}/key"),
            r#"store.encryptionSecretName needs an entry named "key", found ["backup.key"]"#,
        ),
        (
            format!("--store-ca-file={secret}/ca.crt"),
            r#"store.s3.caSecretName needs an entry named "ca.crt""#,
        ),
        (format!("--store-ca-file={secret}/backup.key"), "has no certificate"),
    ] {
        tool.flags = vec![flag, "--store-retries=0".to_owned()];
        assert_contains(&tool.save("two").unwrap_err(), expected);
        tool.assert_rejected(&manifest, &[], expected);
        tool.assert_rejected(&manifest, &["--latest"], expected);
        assert_contains(&outcome(&mut tool.command("archive")).unwrap_err(), expected);
    }
}
