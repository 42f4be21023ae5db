//! Disaster recovery after a permanent loss of the quorum, from the disk of one surviving member.

mod force;
mod util;

use std::path::Path;
use std::process::{Command, Output};

use testkit::{Member, quorate};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// Sets the data directory for the next start.
fn move_to(member: &mut Member, dir: &Path) {
    member.data_dir = dir.to_owned();
    member.set_flag("data-dir", &dir.display().to_string());
}

fn copy_dir(from: &Path, to: &Path) {
    let output = Command::new("cp").arg("-a").args([from, to]).output().expect("cp starts");
    assert!(output.status.success(), "{output:?}");
}

/// Runs `quorate util recover`.
fn recover(arguments: &[&str]) -> Output {
    Command::new(quorate())
        .args(["util", "recover"])
        .args(arguments)
        .output()
        .expect("quorate starts")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The member list and the hash of the data of a member.
fn facts(member: &Member) -> (serde_json::Value, serde_json::Value) {
    let etcdctl = member.etcdctl();
    // This linearizable read also waits until the member serves clients.
    let members = etcdctl.json(&["member", "list"])["members"].clone();
    let hash = etcdctl.json(&["endpoint", "hashkv"])[0]["HashKV"].clone();
    let hash = serde_json::json!([hash["hash"], hash["hash_revision"], hash["compact_revision"]]);
    (members, hash)
}
