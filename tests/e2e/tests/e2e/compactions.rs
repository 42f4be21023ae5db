//! Compactions and what depends on them: their order, the cache of the index, and the hashes that
//! members compare.

mod cache;
mod hashes;

use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test};

use crate::load::{client, runtime};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const PATIENCE: Duration = Duration::from_secs(90);
const FINISHED: &str = "finished scheduled compaction";

/// Flags with which a compaction deletes one record and then waits.
const PAUSING: [&str; 2] = ["--compaction-batch-limit=1", "--compaction-sleep-interval=1h"];

/// Puts one key many times, and returns the last revision.
fn overwrite(member: &Member, key: &str, value_bytes: usize, count: usize) -> i64 {
    let mut client = client(&[member.endpoint()]);
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; value_bytes].into(),
        ..Default::default()
    };
    let mut revision = 0;
    for _ in 0..count {
        let response = runtime().block_on(client.put(request.clone()));
        let header = response.expect("the put succeeds").into_inner().header;
        revision = header.expect("a header").revision;
    }
    revision
}

/// The response of `HashKV`, as etcdctl prints it.
fn hash_kv(member: &Member, revision: i64) -> serde_json::Value {
    let revision = format!("--rev={revision}");
    member.etcdctl().json(&["endpoint", "hashkv", &revision])[0]["HashKV"].clone()
}

/// Waits until this many lines of the log contain the words, and returns those lines.
fn until_logged(member: &Member, words: &str, count: usize) -> Vec<String> {
    eventually(words, PATIENCE, || {
        let log = member.log_text();
        let lines = log.lines().filter(|line| line.contains(words));
        let lines: Vec<String> = lines.map(str::to_owned).collect();
        (lines.len() >= count).then_some(lines).ok_or(log)
    })
}

/// The hash of the first compaction covers all large values, and those of the later ones none.
#[test]
fn compactions_that_a_member_applies_at_once_finish_in_order_with_the_right_hash() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("compactions_in_order", MISSING);
    };
    let member = &mut cluster.members[0];
    overwrite(member, "large", 1_000_000, 20);
    let revisions = [(); 4].map(|()| overwrite(member, "large", 1, 1));
    let expected = hash_kv(member, revisions[0]);
    member.terminate();

    // The compactions stay in the log only, as on a member that catches up.
    let flags = member.flags.clone();
    member.flags.push("--backend-batch-interval=1h".to_owned());
    member.flags.extend(PAUSING.map(str::to_owned));
    member.start();
    for revision in revisions {
        member.etcdctl().ok(&["compact", &revision.to_string()]);
    }
    overwrite(member, "last", 1, 1);
    member.kill();
    member.flags = flags;
    member.start();

    let lines = until_logged(member, FINISHED, revisions.len());
    for (line, revision) in lines.iter().zip(revisions) {
        let line: serde_json::Value = serde_json::from_str(line).expect("a line of JSON");
        assert_eq!(line["compact-revision"], revision, "{lines:#?}");
        assert!(line["took"].is_string(), "{line}");
    }
    assert_eq!(hash_kv(member, revisions[0])["hash"], expected["hash"]);
}
