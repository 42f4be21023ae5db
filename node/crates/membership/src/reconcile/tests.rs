//! Data directories as the versions of etcd and of this program leave them.

use std::path::Path;
use std::sync::Arc;

use api::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use backend::{Backend, Bucket, Options};
use raftpb::SnapshotMetadata;
use raftpb::conf::Change as Proposal;
use testplatform::MemDisk;

use super::*;

/// The index of the snapshot, if there is one.
const SNAPSHOT: u64 = 10;

/// A data directory. Members are written as IDs, with `l` after that of a learner.
#[derive(Default)]
struct Directory {
    bucket: &'static str,
    bucket_removed: &'static str,
    /// The conf state of the snapshot; empty for no snapshot.
    raft: &'static str,
    v2_store: &'static str,
    applied: Vec<Entry>,
    unapplied: Vec<Entry>,
    has_storage_version: bool,
}

fn members(text: &str) -> Vec<Member> {
    let member = |word: &str| {
        let id = word.trim_end_matches('l');
        Member {
            id: MemberId(id.parse().unwrap()),
            peer_urls: vec![format!("http://{id}:1")],
            is_learner: word.ends_with('l'),
            ..Member::default()
        }
    };
    text.split_whitespace().map(member).collect()
}

fn add(text: &str) -> Entry {
    add_at(text, text.trim_end_matches('l'))
}

fn add_at(text: &str, host: &str) -> Entry {
    let mut member = members(text).remove(0);
    member.peer_urls = vec![format!("http://{host}:1")];
    if member.is_learner {
        Proposal::AddLearner(member).to_entry(1)
    } else {
        Proposal::Add(member).to_entry(1)
    }
}

fn promote(id: u64) -> Entry {
    Proposal::Promote(MemberId(id)).to_entry(1)
}

fn remove(id: u64) -> Entry {
    Proposal::Remove(MemberId(id)).to_entry(1)
}

fn update(id: u64, host: &str) -> Entry {
    let id = MemberId(id);
    let peer_urls = vec![format!("http://{host}:1")];
    Proposal::Update { id, peer_urls }.to_entry(1)
}

fn publish(member_id: u64) -> Entry {
    let request = InternalRaftRequest {
        cluster_member_attr_set: Some(ClusterMemberAttrSetRequest {
            member_id,
            member_attributes: Some(Attributes {
                name: format!("m{member_id}"),
                client_urls: Vec::new(),
            }),
        }),
        ..InternalRaftRequest::default()
    };
    Entry { data: request.encode_to_vec().into(), ..Entry::default() }
}

impl Directory {
    /// Also checks that the result is stored, and that the next start has the same one.
    fn open(&self) -> Result<Membership, Error> {
        let options = Options { growth_bytes: 1 << 16, map_bytes: 1 << 20, ..Options::default() };
        let (backend, mut writer, _committer) =
            Backend::open(Arc::new(MemDisk::new()), Path::new("db"), options).unwrap();
        for member in members(self.bucket_removed) {
            store::remove_member(&mut writer, member.id);
        }
        for member in members(self.bucket) {
            store::save_member(&mut writer, &member);
        }
        writer.put(Bucket::Meta, b"confState", r#"{"voters":[99]}"#.into());
        if self.has_storage_version {
            writer.put(Bucket::Meta, b"storageVersion", "3.6.0".into());
        }
        writer.end_local();

        let of = |text| {
            let members = members(text).into_iter().map(|member| (member.id, member));
            Membership::of_remote(1, Vec::new()).with_members(members.collect(), BTreeSet::new())
        };
        let index = if self.raft.is_empty() { 0 } else { SNAPSHOT };
        let snapshot = Snapshot {
            data: v2store::encode(&of(self.v2_store)).into(),
            metadata: Some(SnapshotMetadata {
                conf_state: Some(of(self.raft).conf_state().clone()),
                index,
                term: 1,
            }),
        };
        let entries = (index + 1..).zip(self.applied.iter().chain(&self.unapplied));
        let entries = entries.map(|(index, entry)| Entry { index, ..entry.clone() });
        let history = History {
            snapshot: &snapshot,
            entries: &entries.collect::<Vec<_>>(),
            applied: index + self.applied.len() as u64,
        };
        let load = || Membership::load(&backend.view(), 1, MemberId(1), 1).unwrap();
        let first = load().reconcile(&backend.view(), &history)?.membership;
        assert_eq!(first.save_differences(&mut writer), Ok(true));
        writer.end_local();
        assert_eq!(load(), first);
        let second = load().reconcile(&backend.view(), &history)?.membership;
        assert_eq!(second, first);
        assert_eq!(second.save_differences(&mut writer), Ok(false));
        Ok(first)
    }

    #[track_caller]
    fn has(&self, expected: &str) -> Membership {
        let found = self.open().unwrap();
        let role = |member: &Member| (member.id.0, member.is_learner);
        let roles: Vec<_> = found.members().map(role).collect();
        assert_eq!(roles, members(expected).iter().map(role).collect::<Vec<_>>());
        let voters: Vec<u64> = found.voters().map(|voter| voter.id.0).collect();
        assert_eq!(found.conf_state().voters, voters);
        found
    }
}

#[test]
fn a_stale_conf_state_has_no_effect_even_if_a_snapshot_has_it() {
    for raft in ["1 2 3", "1", "1 2 3 4 5", "1 2 3l"] {
        let directory =
            Directory { bucket: "1 2 3", v2_store: "1 2 3", raft, ..Directory::default() };
        directory.has("1 2 3");
    }
}

#[test]
fn promotions_are_taken_from_the_snapshot_and_from_the_applied_entries() {
    for (v2_store, has_storage_version) in [("1 2 3l", false), ("1 2l 3l", true), ("", false)] {
        let directory = Directory {
            bucket: "1 2l 3l 4l",
            raft: "1 2 3l",
            v2_store,
            applied: vec![promote(3), add("4l")],
            unapplied: vec![promote(4)],
            has_storage_version,
            ..Directory::default()
        };
        directory.has("1 2 3 4l");
    }
    let without_snapshot = Directory {
        bucket: "1 2l",
        applied: vec![add("1"), add("2l"), promote(2)],
        ..Directory::default()
    };
    without_snapshot.has("1 2");
}

#[test]
fn urls_and_names_are_taken_from_the_log_before_version_3_6() {
    for (has_storage_version, url) in [(false, "http://new:1"), (true, "http://2:1")] {
        let directory = Directory {
            bucket: "1 2",
            applied: vec![add("1"), add("2"), publish(2), update(2, "new"), update(2, "1")],
            has_storage_version,
            ..Directory::default()
        };
        let found = directory.has("1 2");
        let second = found.member(MemberId(2)).unwrap();
        assert_eq!((&*second.name, &*second.peer_urls[0]), ("m2", url));
    }
}

/// A restore by etcdctl 3.4 leaves the buckets of the previous cluster.
#[test]
fn the_members_of_a_previous_cluster_are_removed() {
    let directory = Directory {
        bucket: "1 2 7 8",
        bucket_removed: "2",
        raft: "1 2 3",
        v2_store: "1 2 3",
        ..Directory::default()
    };
    let found = directory.has("1 2 3");
    assert!(found.removed().eq([MemberId(7), MemberId(8)]));
}

#[test]
fn changes_that_were_rejected_stay_without_effect() {
    let directory = Directory {
        bucket: "1 3l",
        bucket_removed: "2",
        applied: vec![
            add("1"),
            add("2"),
            remove(2),
            add("2"),
            promote(3),
            add("3l"),
            add("3"),
            add("4l"),
            promote(4),
            remove(1),
        ],
        ..Directory::default()
    };
    directory.has("1 3l");
}

#[test]
fn a_rejected_addition_counts_if_the_member_has_started() {
    let directory = Directory {
        bucket: "1 2l",
        applied: vec![add("1"), add("2l"), add_at("3l", "2"), promote(3), add("4l")],
        unapplied: vec![publish(3)],
        ..Directory::default()
    };
    directory.has("1 3");
}

/// A joining etcd member writes the members of its `--initial-cluster` to the v2 store, as voters.
#[test]
fn members_whose_addition_is_not_applied_are_left_to_the_log() {
    let directory = Directory {
        bucket: "1 2l 4",
        raft: "1",
        v2_store: "1 2 3",
        applied: vec![add("2l")],
        unapplied: vec![add("3l"), add("4")],
        ..Directory::default()
    };
    assert_eq!(directory.has("1 2l").removed().count(), 0);
}

#[test]
fn a_database_that_does_not_belong_to_the_log_is_rejected() {
    let other =
        |v2_store| Directory { bucket: "7 8", raft: "1 2", v2_store, ..Directory::default() };
    assert!(matches!(other("1 2").open(), Err(Error::OtherMembers { .. })));
    assert_eq!(other("").open(), Err(Error::MemberMissing(MemberId(1))));
}
