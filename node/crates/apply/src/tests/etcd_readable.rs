//! When the log needs a snapshot, so that etcd can start on it or join.

use super::*;

fn version(version: &str) -> Vec<u8> {
    let set = membershippb::ClusterVersionSetRequest { ver: version.to_owned() };
    InternalRaftRequest { id: 1, cluster_version_set: Some(set), ..Default::default() }
        .encode_to_vec()
}

fn downgrade(enabled: bool) -> Vec<u8> {
    let set = membershippb::DowngradeInfoSetRequest { enabled, ver: "3.6.0".to_owned() };
    InternalRaftRequest { id: 1, downgrade_info_set: Some(set), ..Default::default() }
        .encode_to_vec()
}

fn health_check() -> pb::RequestV2 {
    pb::RequestV2 { id: 1, method: "QGET".to_owned(), ..Default::default() }
}

fn bare_v2() -> Vec<u8> {
    health_check().encode_to_vec()
}

fn wrapped_v2() -> Vec<u8> {
    InternalRaftRequest { v2: Some(health_check()), ..Default::default() }.encode_to_vec()
}

/// Applies the entries. Returns them, and the positions of those that force a snapshot.
fn apply_all(node: &mut Node, history: &[Vec<u8>]) -> (Vec<Entry>, Vec<usize>) {
    let mut log = Vec::new();
    let mut forcing = Vec::new();
    for (position, data) in history.iter().enumerate() {
        let outcome = node.entry(EntryType::EntryNormal, data.clone()).expect("readable");
        assert_eq!(outcome.ignored, None);
        forcing.extend(outcome.hints.force_snapshot.then_some(position));
        log.push(Entry { index: outcome.index, data: data.clone().into(), ..Entry::default() });
    }
    (log, forcing)
}

#[test]
fn a_snapshot_follows_the_entries_that_etcd_cannot_apply_also_after_a_restart() {
    let cases: [(&[Vec<u8>], &[usize]); 8] = [
        (&[version("3.0.0"), version("3.7.0")], &[]),
        (&[version("3.6.0"), version("3.7.0")], &[]),
        (&[bare_v2(), version("3.5.0"), bare_v2()], &[]),
        (&[bare_v2(), version("3.5.0"), version("3.7.0")], &[2]),
        (&[wrapped_v2(), version("3.6.0"), version("3.7.0")], &[1]),
        (&[version("3.7.0"), bare_v2()], &[1]),
        (&[version("3.7.0"), downgrade(true), version("3.6.0")], &[2]),
        (&[version("3.7.0"), downgrade(true), version("3.6.0"), downgrade(false)], &[2]),
    ];
    for (number, (history, expected)) in cases.into_iter().enumerate() {
        let mut node = node();
        let (log, forcing) = apply_all(&mut node, history);
        assert_eq!(forcing, expected, "case {number}");
        // The state of a new process.
        node.applier.has_v2_entries = false;
        assert!(!node.applier.log_needs_snapshot(&[]), "case {number}");
        assert_eq!(node.applier.log_needs_snapshot(&log), !expected.is_empty(), "case {number}");
    }
}

#[test]
fn v2_requests_from_before_a_restart_count_when_the_version_rises() {
    let mut node = node();
    let (log, _) = apply_all(&mut node, &[bare_v2(), version("3.5.0")]);
    node.applier.has_v2_entries = false;
    assert!(!node.applier.log_needs_snapshot(&log));
    let (_, forcing) = apply_all(&mut node, &[version("3.7.0")]);
    assert_eq!(forcing, [0]);
}
