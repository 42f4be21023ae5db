//! Data that released versions have written opens, whole, in this one.

mod audit_log;
mod backups;
mod data_directories;
mod index_cache;

use serde_json::Value;
use testkit::Etcdctl;

/// All keys with their values, revisions, versions and leases; at revision 0 the current ones.
fn keys(etcdctl: &Etcdctl, revision: i64) -> Value {
    etcdctl.json(&["get", "", "--from-key", &format!("--rev={revision}")])["kvs"].clone()
}

/// Writes a history with overwritten, deleted and leased keys. Returns the last revision.
fn write_history(etcdctl: &Etcdctl, prefix: &str) -> i64 {
    // The TTL starts again with each leader, so only a test of this length could see it expire.
    let lease = etcdctl.json(&["lease", "grant", "86400"])["ID"].as_i64();
    let lease = format!("--lease={:x}", lease.expect("a lease has an ID"));
    etcdctl.ok(&["put", &format!("{prefix}/leased"), "value", &lease]);
    for number in 0..12 {
        etcdctl.ok(&["put", &format!("{prefix}/{}", number % 5), &number.to_string()]);
    }
    etcdctl.ok(&["del", &format!("{prefix}/1"), &format!("{prefix}/3")]);
    let last = etcdctl.json(&["put", &format!("{prefix}/1"), "again"]);
    last["header"]["revision"].as_i64().expect("a revision")
}
