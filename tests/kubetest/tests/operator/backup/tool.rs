//! Runs `quorate-backup` without Kubernetes, between one member and an S3 server.

use std::cell::Cell;
use std::process::Command;

use serde_json::Value;
use testkit::{Cluster, Kind, Member, Process, Spec, initial_cluster};

use super::data::Data;
use super::s3::{BUCKET, CREDENTIALS, DOMAIN, S3};
use crate::control::kill_with_thread;

/// Starts a process that ends with the test's thread at the latest.
pub(crate) fn spawn(command: &mut Command) -> Process {
    Process::spawn(kill_with_thread(command))
}

/// Returns the output of a command, or the last line of its log if it exits with an error.
#[track_caller]
pub(crate) fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("the program can be started");
    let log = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Some(1) => Err(log.lines().last().unwrap_or_default().to_owned()),
        _ => panic!("{command:?} has crashed: {log}"),
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) struct Tool {
    pub data: Data,
    pub cluster: Cluster,
    pub s3: S3,
    /// Additional flags of every command. The last value of a flag counts.
    pub flags: Vec<String>,
    /// Additional variables of every command.
    pub variables: Vec<(&'static str, String)>,
    members: Cell<u32>,
}

impl Tool {
    pub(crate) fn start(test: &str, kind: Kind) -> Option<Self> {
        let s3 = S3::start(test, "http")?;
        let cluster = Cluster::start(&Spec::of(kind, 1))?;
        Some(Self {
            data: Data::of(&cluster.members[0].endpoint()),
            cluster,
            s3,
            flags: Vec::new(),
            variables: Vec::new(),
            members: Cell::new(0),
        })
    }

    pub(super) fn encrypt_with(&mut self, key: char) {
        let file = self.s3.dir().join("key");
        std::fs::write(&file, key.to_string().repeat(32)).expect("the test directory is writable");
        self.flags = vec![format!("--encryption-key-file={}", file.display())];
    }

    /// The directory in the store is `d`.
    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(testkit::quorate().with_file_name("quorate-backup"));
        command.env_clear().envs(CREDENTIALS).env("TMPDIR", self.s3.dir());
        command.envs(self.variables.iter().cloned());
        command.args([
            name,
            "--store",
            &format!("s3://{BUCKET}"),
            "--store-endpoint",
            &self.s3.url,
        ]);
        command
            .arg(if self.s3.url.ends_with(DOMAIN) {
                "--s3-path-style=false"
            } else {
                "--s3-path-style"
            })
            .arg("--store-retries=2")
            .args(&self.flags);
        if name != "restore" && name != "check" {
            command.arg("--directory=d");
        }
        if name == "save" || name == "archive" {
            command.args(["--endpoints", &self.cluster.members[0].client_url]);
        }
        command
    }

    /// Returns the manifest.
    pub(crate) fn save(&self, name: &str) -> Result<Value, String> {
        let manifest = outcome(self.command("save").args(["--name", name]))?;
        Ok(serde_json::from_str(&manifest).expect("the result is JSON"))
    }

    /// A member that is not started, and the command that restores its data.
    pub(super) fn prepare(&self, manifest: &Value) -> (Member, Command) {
        let name = format!("restored-{}", self.members.replace(self.members.get() + 1));
        let mut member = Member::local(Kind::Quorate, &name, "http", self.cluster.dir());
        member.configure([initial_cluster([&member]), format!("--initial-cluster-token={name}")]);
        let mut command = self.command("restore");
        command.args(member.restore_flags(&name));
        command.args(["--snapshot", text(&manifest["key"]), "--sha256", text(&manifest["sha256"])]);
        (member, command)
    }

    /// Restores a member and starts it.
    #[track_caller]
    pub(crate) fn restore(&self, manifest: &Value, flags: &[&str]) -> Member {
        let (mut member, mut command) = self.prepare(manifest);
        outcome(command.args(flags)).expect("the restore succeeds");
        member.start();
        member
    }

    /// Asserts that a restore fails with this text, and leaves nothing on which a member would start.
    #[track_caller]
    pub(crate) fn assert_rejected(&self, manifest: &Value, flags: &[&str], expected: &str) {
        let (member, mut command) = self.prepare(manifest);
        super::assert_contains(&outcome(command.args(flags)).expect_err(expected), expected);
        assert!(!member.data_dir.join("member").exists());
    }

    #[track_caller]
    pub(crate) fn assert_same_data(&self, member: &Member) {
        assert!(Data::of(&member.endpoint()).all().eq(self.data.all()), "the keys differ");
    }

    /// Grants a lease, and returns its ID.
    pub(super) fn lease(&self, ttl: &str) -> i64 {
        let lease = self.cluster.etcdctl().json(&["lease", "grant", ttl]);
        lease["ID"].as_i64().expect("a lease has an ID")
    }
}
