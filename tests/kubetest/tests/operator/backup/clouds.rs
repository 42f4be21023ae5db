//! `quorate-backup` with a mock of Google Cloud Storage, and what the suite `clouds` shares with
//! this test.

pub(crate) mod gcs;
pub(crate) mod server;

use std::process::Command;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use testkit::{Kind, eventually, report_skipped_test};

use self::gcs::Gcs;
use super::assert_contains;
use super::tool::{Tool, outcome, text};
use crate::cluster::STEP;

/// Runs the current test again in a namespace whose only network is loopback, and returns true only
/// there. A mistake can then reach neither a cloud nor the metadata service of this machine.
pub(crate) fn isolate() -> bool {
    const INSIDE: &str = "QUORATE_CLOUDS_ISOLATED";
    const PREPARE: &str = "ip link set lo up && exec \"$@\"";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the thread has the name of its test");
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", PREPARE, "sh"]).env(INSIDE, "1");
        command
    };
    if !isolated().arg("true").output().is_ok_and(|output| output.status.success()) {
        report_skipped_test(test, "`unshare` and `ip` cannot create a namespace here; run as root");
        return false;
    }
    let output = crate::control::kill_with_thread(&mut isolated())
        .arg(std::env::current_exe().expect("the path of the test program is known"))
        .args(["--exact", "--nocapture", test])
        .output()
        .expect("unshare starts");
    let text = String::from_utf8_lossy(&output.stdout);
    eprintln!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains(" 1 passed"), "the test has failed in its namespace");
    false
}

impl Tool {
    /// Returns `None` outside of the namespace of [`isolate`].
    pub(crate) fn start_isolated(test: &str) -> Option<Self> {
        isolate().then(|| Self::start(test, Kind::Quorate)).flatten()
    }

    pub(crate) fn use_store(&mut self, url: &str, endpoint: &str) {
        self.flags = vec![
            format!("--store={url}"),
            format!("--store-endpoint={endpoint}"),
            "--store-retries=10".to_owned(),
        ];
    }

    /// Writes a key, and waits until a restore of the archive's end has it.
    pub(crate) fn archive_a_write(&self, manifest: &Value) -> i64 {
        let revision = self.data.put("a", "1");
        eventually("the revision in the archive", STEP, || {
            let restored = self.restored_revision(manifest, "--latest")?;
            (restored == revision).then_some(revision).ok_or_else(|| self.archiver_log())
        })
    }

    /// The positions of the snapshots that the store has lost.
    pub(crate) fn lost(&self, manifests: &[&Value]) -> Result<Value, String> {
        let mut check = self.command("check");
        for manifest in manifests {
            check.arg(format!("--snapshot={}:{}", manifest["sizeBytes"], text(&manifest["key"])));
        }
        let result: Value = serde_json::from_str(&outcome(&mut check)?).expect("it is JSON");
        Ok(result["lost"].clone())
    }

    pub(crate) fn delete(&self, name: &str) -> Result<String, String> {
        outcome(self.command("delete").args(["--name", name]))
    }

    /// Runs each command on an empty store. Returns the manifest of `two`, the snapshot that remains.
    pub(crate) fn assert_all_commands_work(&self) -> Value {
        let archiver = self.archiver();
        self.until_logged("archiving the revisions");
        let one = self.save("one").expect("the snapshot is saved");
        let first = self.archive_a_write(&one);
        let time = format!("--time={}", Timestamp::now());
        self.archive_a_write(&one);
        // The next archiver has to find the end of the archive.
        drop(archiver);
        self.data.put("b", "while no archiver runs");
        let archiver = self.archiver();
        self.archive_a_write(&one);
        drop(archiver);
        assert_eq!(self.restored_revision(&one, &time), Ok(first));
        assert_eq!(self.restored_revision(&one, &format!("--revision={first}")), Ok(first));
        self.assert_same_data(&self.restore(&one, &["--latest"]));

        let two = self.save("two").expect("the snapshot is saved");
        assert_eq!(self.lost(&[&one, &two]), Ok(json!([])));
        let deleted = self.delete("one").expect("the snapshot is deleted");
        assert!(!deleted.contains(" 0 objects"), "{deleted}");
        assert_contains(&self.delete("one").expect("it can be repeated"), " 0 objects");
        assert_eq!(self.lost(&[&one, &two]), Ok(json!([0])));
        self.assert_rejected(&one, &[], "the store has no object");
        two
    }

    /// Every command fails with this text. `manifest` is that of the snapshot `two`.
    #[track_caller]
    pub(crate) fn assert_all_commands_fail(&self, manifest: &Value, expected: &str) {
        self.assert_rejected(manifest, &[], expected);
        self.assert_rejected(manifest, &["--latest"], expected);
        for result in [
            self.save("three").map(drop),
            self.lost(&[manifest]).map(drop),
            self.delete("two").map(drop),
            outcome(&mut self.command("archive")).map(drop),
        ] {
            assert_contains(&result.expect_err(expected), expected);
        }
    }

    pub(crate) fn use_gcs(&mut self, gcs: &Gcs) {
        self.use_store("gs://backups", &gcs.url());
        let file = self.s3.dir().join("key.json");
        std::fs::write(&file, gcs::key(gcs::WRITER)).expect("the test directory is writable");
        self.variables = vec![("GOOGLE_APPLICATION_CREDENTIALS", file.display().to_string())];
    }
}

#[test]
fn google_accepts_a_key_and_the_identity_of_gke() {
    let Some(mut tool) = Tool::start_isolated("google_accepts_a_key") else {
        return;
    };
    let gcs = Gcs::start();
    tool.use_gcs(&gcs);
    let manifest = tool.assert_all_commands_work();

    let flags = tool.flags.clone();
    let other = tool.s3.dir().join("other.json");
    std::fs::write(&other, gcs::key("other@example.invalid")).unwrap();
    for (flag, expected) in [
        ("--store=gs://other".to_owned(), "create the bucket"),
        (
            format!("--gcs-key-file={}", other.display()),
            "other@example.invalid has no access; give this identity the role",
        ),
    ] {
        tool.flags = [&flags[..], &[flag]].concat();
        tool.assert_all_commands_fail(&manifest, expected);
    }

    tool.flags = flags;
    let metadata_at = |address: String| {
        vec![("GCE_METADATA_HOST", address.clone()), ("GCE_METADATA_IP", address)]
    };
    tool.variables = metadata_at(gcs.address());
    tool.assert_same_data(&tool.restore(&tool.save("three").unwrap(), &[]));
    let without_identity = server::Server::start(|_| server::response(404, &[], b""));
    tool.variables = metadata_at(without_identity.address());
    tool.assert_all_commands_fail(&manifest, "store.gcs.credentialsSecretName, or a workload");
}
