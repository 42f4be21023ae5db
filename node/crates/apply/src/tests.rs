//! Tests of cases that the recording in `tests/replay.rs` does not contain: an exceeded quota,
//! entries of older and newer members, invalid data, and hints for the server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::membershippb;
use backend::{Backend, Bucket, Committer, Options};
use bytes::Bytes;
use lease::{KeyMove, LeaseId, Renewal};
use membership::{Applied, Cluster, MemberId, Membership, Version, parse_initial_cluster};
use mvcc::RangeOptions;
use mvcc::ReadView;
use pb::request_op::Request;
use pb::{AlarmType, InternalRaftRequest};
use platform::{Rng as _, SeededRng};
use prost::Message;
use raftpb::conf::{Change, Member};
use raftpb::{Entry, EntryType};
use testplatform::MemDisk;

use crate::quota::Quota;
use crate::{Applier, Config, Fatal, Outcome, Response, read_only_txn};

mod etcd_readable;
mod lease_keys;
mod txn_limits;

pub(crate) struct Node {
    pub(crate) applier: Applier,
    committer: Committer,
    index: u64,
}

const NOW: Duration = Duration::from_secs(100);

fn database() -> (Backend, backend::Writer, Committer) {
    let options = Options { growth_bytes: 1 << 16, map_bytes: 1 << 20, ..Options::default() };
    Backend::open(Arc::new(MemDisk::new()), Path::new("db"), options).expect("a new database")
}

fn config() -> Config {
    Config {
        quota: Quota::from_flag(0),
        lease: lease::Config { ttl_seconds_min: 2, checkpoint_interval: None },
        auth: auth::Config { simple_token_ttl: Some(Duration::from_secs(300)), bcrypt_cost: 4 },
        persist_checkpoints: false,
        results_bytes_max: usize::MAX,
        server_version: Version::new(3, 7),
    }
}

fn node_with(config: Config) -> Node {
    let (backend, writer, committer) = database();
    let initial = parse_initial_cluster("a=http://a:1,b=http://b:1").expect("a cluster");
    let mut membership = Membership::seed(&initial, "t", 1).expect("two members");
    let local = membership.member_by_name("a").expect("a member").id;
    membership.set_ids(local, membership.cluster_id());
    let bootstrap = membership::bootstrap_entries(&membership);
    let applier = Applier::open(backend, writer, Arc::new(Cluster::new(membership)), config)
        .expect("a new database");
    let mut node = Node { applier, committer, index: 0 };
    for entry in bootstrap {
        node.index += 1;
        let outcome = node.applier.apply_entry(&entry, &|_| false, NOW).expect("a bootstrap entry");
        assert!(outcome.conf_change.expect("a conf change").result.is_ok());
    }
    node
}

pub(crate) fn node() -> Node {
    node_with(config())
}

impl Node {
    fn entry(&mut self, entry_type: EntryType, data: Vec<u8>) -> Result<Outcome, Fatal> {
        self.index += 1;
        let entry =
            Entry { entry_type: entry_type.into(), term: 2, index: self.index, data: data.into() };
        self.applier.apply_entry(&entry, &|_| true, NOW)
    }

    fn request(&mut self, request: InternalRaftRequest) -> Outcome {
        let header = Some(pb::RequestHeader { id: 7, ..pb::RequestHeader::default() });
        let request = InternalRaftRequest { header, ..request };
        let outcome =
            self.entry(EntryType::EntryNormal, request.encode_to_vec()).expect("a request");
        assert_eq!(
            self.applier.applied().index,
            self.index,
            "an entry must count as applied even if its request failed"
        );
        outcome
    }

    fn conf(&mut self, change: &Change) -> Outcome {
        let data = change.to_conf_change(9).encode_to_vec();
        self.entry(EntryType::EntryConfChange, data).expect("a conf change")
    }

    fn put(&mut self, put: pb::PutRequest) -> Outcome {
        self.request(InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() })
    }

    fn alarm(&mut self, action: pb::alarm_request::AlarmAction, alarm: AlarmType) -> Outcome {
        let alarm = pb::AlarmRequest { action: action.into(), member_id: 3, alarm: alarm.into() };
        self.request(InternalRaftRequest { alarm: Some(alarm), ..InternalRaftRequest::default() })
    }

    /// Replaces the database, as a received snapshot does.
    fn install_copy_of(&mut self, sender: &Node) {
        let (backend, mut writer, committer) = database();
        let view = sender.applier.backend().view();
        for bucket in Bucket::ALL {
            view.scan(bucket, &[], None, &mut |key, value| {
                writer.put(bucket, key, bytes::Bytes::copy_from_slice(value));
                std::ops::ControlFlow::Continue(())
            })
            .expect("a bucket");
        }
        writer.end_entry(sender.index, 2);
        let indexed = mvcc::Indexed::read(backend).expect("sound");
        self.applier.replace(indexed, writer).expect("sound");
        self.committer = committer;
        self.index = sender.index;
    }

    fn value(&self, key: &str) -> Option<String> {
        let found = self.applier.mvcc().range(&RangeOptions::key(key.as_bytes())).expect("a read");
        found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
    }
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..pb::PutRequest::default()
    }
}

fn error(outcome: &Outcome) -> Option<api::Error> {
    outcome.result.as_ref().and_then(|result| result.as_ref().err()).cloned()
}

#[test]
fn exceeding_the_quota_requests_one_alarm_which_then_rejects_writes() {
    let mut node = node_with(Config { quota: Quota::from_flag(1), ..config() });
    let outcome = node.put(put("a", "1"));
    assert_eq!(error(&outcome), None, "an error must mean that nothing was stored");
    assert!(outcome.hints.raise_no_space);
    assert_eq!(
        node.value("a").as_deref(),
        Some("1"),
        "the put must be applied, as on members with a smaller database"
    );
    let nested = pb::RequestOp { request: Some(Request::RequestPut(put("t", "1"))) };
    let txn = InternalRaftRequest {
        txn: Some(pb::TxnRequest { success: vec![nested], ..pb::TxnRequest::default() }),
        ..InternalRaftRequest::default()
    };
    let outcome = node.request(txn.clone());
    assert_eq!(error(&outcome), None);
    assert!(outcome.hints.raise_no_space && node.value("t").is_some());
    let grant = InternalRaftRequest {
        lease_grant: Some(pb::LeaseGrantRequest { id: 5, ttl: 60 }),
        ..InternalRaftRequest::default()
    };
    let outcome = node.request(grant.clone());
    assert_eq!(error(&outcome), None);
    assert!(outcome.hints.raise_no_space && node.applier.lessor().contains(LeaseId(5)));

    node.alarm(pb::alarm_request::AlarmAction::Activate, AlarmType::Nospace);
    assert!(node.applier.alarms().is_raised(AlarmType::Nospace));
    let outcome = node.put(put("b", "1"));
    assert_eq!(error(&outcome), Some(api::Error::NoSpace));
    assert!(!outcome.hints.raise_no_space);
    assert_eq!(node.value("b"), None);
    assert_eq!(error(&node.request(grant)), Some(api::Error::NoSpace));
    let revision = node.applier.mvcc().revision();
    assert_eq!(error(&node.request(txn)), Some(api::Error::NoSpace));
    assert_eq!(node.applier.mvcc().revision(), revision);
    // Requests that free space are still applied.
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..pb::DeleteRangeRequest::default() };
    let outcome = node.request(InternalRaftRequest {
        delete_range: Some(delete),
        ..InternalRaftRequest::default()
    });
    assert_eq!((error(&outcome), node.value("a")), (None, None));
    let empty = InternalRaftRequest {
        txn: Some(pb::TxnRequest::default()),
        ..InternalRaftRequest::default()
    };
    assert_eq!(error(&node.request(empty)), None);
}

#[test]
fn alarms_are_saved_in_the_database() {
    use pb::alarm_request::AlarmAction::{Activate, Deactivate, Get};
    let mut node = node();
    node.alarm(Activate, AlarmType::Corrupt);
    let outcome = node.alarm(Get, AlarmType::None);
    let Some(Ok(Response::Alarm(response))) = outcome.result else { panic!("{outcome:?}") };
    assert_eq!(
        response.alarms,
        [pb::AlarmMember { member_id: 3, alarm: AlarmType::Corrupt.into() }]
    );
    let loaded = crate::Alarms::load(&node.applier.backend().view()).expect("sound");
    assert!(loaded.is_raised(AlarmType::Corrupt) && !loaded.is_raised(AlarmType::Nospace));
    let range = pb::RangeRequest { key: "a".into(), ..pb::RangeRequest::default() };
    let outcome =
        node.request(InternalRaftRequest { range: Some(range), ..InternalRaftRequest::default() });
    assert_eq!(error(&outcome), Some(api::Error::Corrupt));
    node.alarm(Deactivate, AlarmType::Corrupt);
    assert!(node.applier.alarms().get(0).is_empty());
    node.applier.writer().put(Bucket::Alarm, b"\xff", bytes::Bytes::new());
    assert!(matches!(
        node.applier.alarms().reload(&node.applier.backend().view()),
        Err(Fatal::Alarm { .. })
    ));
}

#[test]
fn v2_requests_of_older_members_set_attributes_and_cluster_version() {
    let mut node = node();
    let id = node.applier.local_id();
    let v2 = |method: &str, path: &str, val: &str| pb::RequestV2 {
        method: method.to_owned(),
        path: path.to_owned(),
        val: val.to_owned(),
        id: 11,
        ..pb::RequestV2::default()
    };
    let path = format!("/0/members/{id}/attributes");
    let published = v2("PUT", &path, r#"{"name":"x","clientURLs":["http://c:1"]}"#);
    let outcome = node.request(InternalRaftRequest {
        v2: Some(published.clone()),
        ..InternalRaftRequest::default()
    });
    assert_eq!(outcome.result, Some(Ok(Response::Empty)));
    let name =
        |node: &Node| node.applier.cluster().get().member(id).expect("a member").name.clone();
    assert_eq!(name(&node), "x");

    // Even older: the entry itself is a v2 request.
    let bare = v2("PUT", &path, r#"{"name":"y"}"#).encode_to_vec();
    let outcome = node.entry(EntryType::EntryNormal, bare).expect("readable");
    assert_eq!((outcome.request_id, name(&node).as_str()), (11, "y"));
    let version = v2("PUT", "/0/version", "3.5.0");
    node.request(InternalRaftRequest { v2: Some(version), ..InternalRaftRequest::default() });
    assert_eq!(node.applier.cluster().get().version(), Some(&Version::new(3, 5)));

    for ignored in [
        v2("QGET", "/1/key", ""),
        v2("PUT", "/1/key", "value"),
        v2("PUT", "/0/members/xyz/attributes", "{}"),
        v2("PUT", "/0/members/00000000000000001/attributes", "{}"),
        v2("PUT", &path, "{"),
        v2("PUT", "/0/version", "three"),
    ] {
        let what = format!("{ignored:?}");
        let outcome = node
            .request(InternalRaftRequest { v2: Some(ignored), ..InternalRaftRequest::default() });
        assert!(outcome.ignored.is_some() && outcome.result.is_none(), "{what}: {outcome:?}");
    }

    // The cluster has a member that this one has not added.
    let unknown = InternalRaftRequest {
        v2: Some(v2("PUT", "/0/members/77/attributes", "{}")),
        ..InternalRaftRequest::default()
    };
    assert!(matches!(
        node.entry(EntryType::EntryNormal, unknown.encode_to_vec()),
        Err(Fatal::UnknownMember { .. })
    ));
}

#[test]
fn entries_without_a_meaning_are_skipped() {
    let mut node = node();
    let outcome = node.entry(EntryType::EntryNormal, Vec::new()).expect("an empty entry");
    assert!(outcome.hints.first_in_term && outcome.result.is_none());
    let outcome = node.entry(EntryType::EntryNormal, b"\xff\xff\xff".to_vec()).expect("no request");
    assert!(outcome.ignored.expect("garbage").contains("3 bytes"));
    let outcome = node.request(InternalRaftRequest::default());
    assert!(outcome.ignored.is_some() && outcome.result.is_none());
    assert_eq!(node.applier.applied().index, node.index);
    assert_eq!(node.applier.applied().term, 2);
    let test = pb::DowngradeVersionTestRequest { ver: "3.7.0".to_owned() };
    let outcome = node.request(InternalRaftRequest {
        downgrade_version_test: Some(test),
        ..InternalRaftRequest::default()
    });
    assert_eq!((outcome.result, outcome.ignored), (Some(Ok(Response::Empty)), None));
}

#[test]
fn a_range_is_read_only_if_a_client_waits() {
    let mut node = node();
    node.put(put("a", "1"));
    let range = pb::RangeRequest { key: "a".into(), ..pb::RangeRequest::default() };
    let request =
        InternalRaftRequest { range: Some(range), id: 4, ..InternalRaftRequest::default() };
    let entry =
        |index| Entry { index, term: 2, data: request.encode_to_vec().into(), ..Entry::default() };
    let outcome =
        node.applier.apply_entry(&entry(node.index + 1), &|_| false, NOW).expect("a range");
    assert_eq!((outcome.request_id, outcome.result), (4, None));
    let outcome =
        node.applier.apply_entry(&entry(node.index + 2), &|id| id == 4, NOW).expect("a range");
    let Some(Ok(Response::Range(response))) = outcome.result else {
        panic!("not a range response")
    };
    assert_eq!((response.kvs.len(), response.header.expect("a header").revision), (1, 2));
}

#[test]
fn the_cluster_version_can_change_up_to_the_version_of_the_server() {
    let mut node = node();
    let mut set = |ver: &str| {
        let set = membershippb::ClusterVersionSetRequest { ver: ver.to_owned() };
        node.request(InternalRaftRequest {
            cluster_version_set: Some(set),
            ..InternalRaftRequest::default()
        })
    };
    let outcome = set("3.7.0");
    assert!(outcome.hints.version_changed && !outcome.hints.force_snapshot);
    assert!(set("3.6.0").hints.force_snapshot);
    assert!(set("x").ignored.is_some());
    let info = membershippb::DowngradeInfoSetRequest { enabled: true, ver: "3.6.0".to_owned() };
    node.request(InternalRaftRequest {
        downgrade_info_set: Some(info),
        ..InternalRaftRequest::default()
    });
    assert_eq!(node.applier.cluster().get().downgrade().target_version, "3.6.0");
    let info = membershippb::DowngradeInfoSetRequest { enabled: false, ver: "3.6.0".to_owned() };
    node.request(InternalRaftRequest {
        downgrade_info_set: Some(info),
        ..InternalRaftRequest::default()
    });
    assert_eq!(node.applier.cluster().get().downgrade().target_version, "");

    let set = membershippb::ClusterVersionSetRequest { ver: "3.8.0".to_owned() };
    let data =
        InternalRaftRequest { cluster_version_set: Some(set), ..InternalRaftRequest::default() }
            .encode_to_vec();
    let fatal = node.entry(EntryType::EntryNormal, data).expect_err("too new for this server");
    assert!(matches!(fatal, Fatal::TooOld { .. }), "{fatal}");
    assert!(fatal.to_string().contains("`etcdctl downgrade enable 3.7`"), "{fatal}");
    assert_eq!(
        node.applier.applied().index,
        node.index - 1,
        "the entry must not be applied, so that a newer version can apply it"
    );
    assert_eq!(node.applier.cluster().get().version(), Some(&Version::new(3, 6)));
}

/// A request with the user who sent it.
fn by(user: &str, revision: u64, request: InternalRaftRequest) -> Vec<u8> {
    let header =
        Some(pb::RequestHeader { id: 7, username: user.to_owned(), auth_revision: revision });
    InternalRaftRequest { header, ..request }.encode_to_vec()
}

fn add_user(name: &str) -> InternalRaftRequest {
    InternalRaftRequest {
        auth_user_add: Some(pb::AuthUserAddRequest { name: name.to_owned(), ..Default::default() }),
        ..Default::default()
    }
}

/// Adds the users root and alice, and enables authentication.
fn enable_auth(node: &mut Node) {
    let grant = InternalRaftRequest {
        auth_user_grant_role: Some(pb::AuthUserGrantRoleRequest {
            user: "root".to_owned(),
            role: "root".to_owned(),
        }),
        ..Default::default()
    };
    let enable =
        InternalRaftRequest { auth_enable: Some(pb::AuthEnableRequest {}), ..Default::default() };
    for request in [add_user("root"), add_user("alice"), grant, enable] {
        assert!(matches!(node.request(request).result, Some(Ok(_))));
    }
}

#[test]
fn every_key_of_a_lease_needs_the_permission_and_is_checked_once() {
    const MANY: usize = 50_000;
    let mut node = node();
    for (id, keys) in [(1, &["a1", "a2", "a3"][..]), (2, &["a4", "b", "c"]), (3, &["c1"])] {
        node.request(InternalRaftRequest {
            lease_grant: Some(pb::LeaseGrantRequest { id, ttl: 60 }),
            ..Default::default()
        });
        for key in keys {
            node.put(pb::PutRequest { lease: id, ..put(key, "v") });
        }
    }
    // No single permission covers the keys of this lease.
    for number in 0..MANY {
        node.applier.lessor().move_keys([KeyMove {
            key: format!("a/{number}").into(),
            from: LeaseId::NONE,
            to: LeaseId(3),
        }]);
    }
    enable_auth(&mut node);
    let permit = |key: &'static str, end: &'static str| InternalRaftRequest {
        auth_role_grant_permission: Some(pb::AuthRoleGrantPermissionRequest {
            name: "r".to_owned(),
            perm: Some(api::authpb::Permission {
                perm_type: api::authpb::permission::Type::Readwrite.into(),
                key: key.into(),
                range_end: end.into(),
            }),
        }),
        ..Default::default()
    };
    let role = InternalRaftRequest {
        auth_role_add: Some(pb::AuthRoleAddRequest { name: "r".to_owned() }),
        ..Default::default()
    };
    let grant = InternalRaftRequest {
        auth_user_grant_role: Some(pb::AuthUserGrantRoleRequest {
            user: "alice".to_owned(),
            role: "r".to_owned(),
        }),
        ..Default::default()
    };
    for request in [role, permit("a", "b"), permit("c", "d"), grant] {
        let data = by("root", node.applier.auth().revision(), request);
        let outcome = node.entry(EntryType::EntryNormal, data).expect("an entry");
        assert!(matches!(outcome.result, Some(Ok(_))));
    }
    let alice =
        auth::Identity { user: "alice".to_owned(), revision: node.applier.auth().revision() };
    let check = crate::PermissionCheck::new(node.applier.auth(), node.applier.lessor(), &alice);
    let denied = Err(api::Error::PermissionDenied);
    // With one check of the lease for each put, this takes hours.
    for (lease, expected) in [(1, Ok(())), (2, denied.clone()), (3, Ok(()))] {
        let op = pb::RequestOp {
            request: Some(Request::RequestPut(pb::PutRequest { lease, ..put("a", "v") })),
        };
        let txn = pb::TxnRequest { failure: vec![op; 10 * MANY], ..Default::default() };
        assert_eq!(check.txn(&txn), expected, "lease {lease}");
    }
    // The keys from a leader count, not those of this member.
    assert_eq!(check.read_lease_keys(&["a9".into()]), Ok(()));
    assert_eq!(check.read_lease_keys(&["a9".into(), "x".into()]), denied);
}

#[test]
fn a_request_without_permission_changes_nothing() {
    let mut node = node();
    enable_auth(&mut node);
    let revision = node.applier.auth().revision();
    let put = || InternalRaftRequest {
        put: Some(pb::PutRequest { key: "k".into(), ..Default::default() }),
        ..Default::default()
    };
    let txn = || InternalRaftRequest {
        txn: Some(pb::TxnRequest {
            failure: vec![pb::RequestOp {
                request: Some(Request::RequestPut(pb::PutRequest {
                    key: "k".into(),
                    ..Default::default()
                })),
            }],
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut result = |data| {
        let outcome = node.entry(EntryType::EntryNormal, data);
        outcome.expect("an entry").result.expect("a response").err()
    };
    use api::Error::{AuthOldRevision, PermissionDenied, UserEmpty};
    assert_eq!(result(by("", 0, put())), Some(UserEmpty));
    assert_eq!(result(by("alice", revision, put())), Some(PermissionDenied));
    assert_eq!(result(by("alice", revision, txn())), Some(PermissionDenied));
    assert_eq!(result(by("root", revision - 1, put())), Some(AuthOldRevision));
    assert_eq!(result(by("alice", revision, add_user("bob"))), Some(PermissionDenied));
    assert_eq!(node.applier.mvcc().revision(), 1, "nothing was written");
    let root = node.entry(EntryType::EntryNormal, by("root", revision, put()));
    assert!(matches!(root.expect("an entry").result, Some(Ok(_))));
    assert_eq!(node.applier.mvcc().revision(), 2);

    // Members of etcd send these for their own clients.
    let status =
        InternalRaftRequest { auth_status: Some(pb::AuthStatusRequest {}), ..Default::default() };
    assert_eq!(node.request(status).ignored.as_deref(), Some("auth status"));
}

#[test]
fn conf_changes_return_the_change_for_raft_and_the_server() {
    let mut node = node();
    let learner = Member {
        id: MemberId(5),
        peer_urls: vec!["http://e:1".to_owned()],
        is_learner: true,
        ..Member::default()
    };
    let outcome = node.conf(&Change::AddLearner(learner.clone()));
    let change = outcome.conf_change.expect("a conf change");
    assert_eq!((outcome.request_id, change.raft.node_id), (9, 5));
    assert_eq!(change.applied, Some(Applied::Added(learner)));
    assert_eq!((change.conf_state.voters.len(), &change.conf_state.learners[..]), (2, &[5][..]));
    assert_eq!(change.result.expect("allowed").len(), 3);

    let change = node.conf(&Change::Promote(MemberId(6))).conf_change.expect("a conf change");
    assert_eq!(change.result, Err(api::Error::MemberNotFound));
    assert_eq!((change.raft.node_id, change.refused), (0, Some(membership::Error::IdNotFound)));

    let local = node.applier.local_id();
    let change = node.conf(&Change::Remove(local)).conf_change.expect("a conf change");
    assert!(matches!(change.applied, Some(Applied::Removed(id)) if id == local));
    assert!(matches!(
        node.entry(EntryType::EntryConfChangeV2, Vec::new()),
        Err(Fatal::Unsupported { .. })
    ));
    assert!(matches!(
        node.entry(EntryType::EntryConfChange, b"\xff".to_vec()),
        Err(Fatal::ConfChange { .. })
    ));

    // When an entry is replayed after a restart, it changes nothing.
    let entry = Change::Remove(MemberId(5)).to_entry(3);
    let again = Entry { index: 4, ..entry };
    let outcome = node.applier.apply_entry(&again, &|_| true, NOW).expect("known");
    assert!(outcome.replayed && outcome.conf_change.is_some_and(|change| change.applied.is_none()));
    assert!(node.applier.cluster().get().member(MemberId(5)).is_some());
}

#[test]
fn puts_attach_keys_to_leases_and_a_revoke_deletes_them() {
    let mut node = node();
    for id in [1, 2] {
        let grant = pb::LeaseGrantRequest { id, ttl: 60 };
        node.request(InternalRaftRequest {
            lease_grant: Some(grant),
            ..InternalRaftRequest::default()
        });
    }
    let keys = |node: &Node, id| {
        node.applier
            .lessor()
            .with_keys(LeaseId(id), |keys| keys.map(Bytes::copy_from_slice).collect::<Vec<_>>())
    };
    let with = |key: &str, lease| pb::PutRequest { lease, ..put(key, "v") };
    node.put(with("b", 1));
    node.put(with("a", 1));
    assert_eq!(keys(&node, 1), ["a", "b"]);
    node.put(with("a", 2));
    assert_eq!((keys(&node, 1), keys(&node, 2)), (vec!["b".into()], vec!["a".into()]));
    let keep = pb::PutRequest { ignore_lease: true, ..put("a", "w") };
    node.put(keep);
    assert_eq!(keys(&node, 2), ["a"]);
    node.put(put("b", "v"));
    assert!(keys(&node, 1).is_empty());
    assert_eq!(error(&node.put(with("c", 3))), Some(api::Error::LeaseNotFound));
    let nothing = pb::PutRequest { ignore_value: true, ..put("c", "") };
    assert_eq!(error(&node.put(nothing)), Some(api::Error::KeyNotFound));

    // In clusters older than 3.6, a checkpoint is not saved in the database.
    let checkpoint = pb::LeaseCheckpointRequest {
        checkpoints: vec![pb::LeaseCheckpoint { id: 2, remaining_ttl: 7 }],
    };
    let request = InternalRaftRequest {
        lease_checkpoint: Some(checkpoint),
        ..InternalRaftRequest::default()
    };
    let record = |node: &Node| {
        let record = node
            .applier
            .backend()
            .view()
            .get(Bucket::Lease, &2i64.to_be_bytes())
            .expect("readable");
        api::leasepb::Lease::decode(record.expect("a lease")).expect("a lease").remaining_ttl
    };
    node.request(request.clone());
    assert_eq!(record(&node), 0);
    let set = membershippb::ClusterVersionSetRequest { ver: "3.6.0".to_owned() };
    node.request(InternalRaftRequest {
        cluster_version_set: Some(set),
        ..InternalRaftRequest::default()
    });
    node.request(request);
    assert_eq!(record(&node), 7);

    let lessor = Arc::clone(node.applier.lessor());
    lessor.promote(2, Duration::ZERO, NOW);
    assert_eq!(lessor.renew(LeaseId(1), NOW), Ok(Renewal::Renewed(60)));
    let revoke = pb::LeaseRevokeRequest { id: 2 };
    node.request(InternalRaftRequest {
        lease_revoke: Some(revoke),
        ..InternalRaftRequest::default()
    });
    assert_eq!((node.value("a"), lessor.contains(LeaseId(2))), (None, false));
}

#[test]
fn a_read_only_transaction_sees_a_single_revision() {
    let mut node = node();
    node.put(put("a", "1"));
    let range = |revision| pb::RequestOp {
        request: Some(Request::RequestRange(pb::RangeRequest {
            key: "a".into(),
            revision,
            ..pb::RangeRequest::default()
        })),
    };
    let txn = |revision| pb::TxnRequest {
        success: vec![range(0), range(revision)],
        ..pb::TxnRequest::default()
    };
    let pinned = node.applier.mvcc().clone();
    let pinned = pinned.pin();
    node.put(put("a", "2"));
    let response = read_only_txn(&pinned, &txn(1)).expect("readable");
    assert!(response.succeeded);
    assert_eq!(response.header.expect("a header").revision, 2);
    let values: Vec<usize> = response
        .responses
        .iter()
        .map(|op| match &op.response {
            Some(pb::response_op::Response::ResponseRange(range)) => range.kvs.len(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(values, [1, 0]);
    assert!(matches!(read_only_txn(&pinned, &txn(3)), Err(mvcc::Error::Future)));
    assert!(matches!(read_only_txn(&pinned, &txn(-2)), Err(mvcc::Error::Compacted)));
    assert!(crate::is_read_only(&txn(0)) && !crate::is_serializable(&txn(0)));
    assert!(!crate::is_serializable(&pb::TxnRequest::default()));
}

/// A transaction with a comparison that is always true, because the key exists at every revision
/// from its first one on.
fn always_true() -> pb::TxnRequest {
    let compare = pb::Compare {
        key: "a".into(),
        target: pb::compare::CompareTarget::Create.into(),
        result: pb::compare::CompareResult::Greater.into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..pb::Compare::default()
    };
    let range = pb::RangeRequest { key: "a".into(), ..pb::RangeRequest::default() };
    pb::TxnRequest {
        compare: vec![compare],
        success: vec![pb::RequestOp { request: Some(Request::RequestRange(range)) }],
        ..pb::TxnRequest::default()
    }
}

fn compaction(revision: i64) -> InternalRaftRequest {
    let compaction = pb::CompactionRequest { revision, physical: false };
    InternalRaftRequest { compaction: Some(compaction), ..InternalRaftRequest::default() }
}

/// A compare and a previous value are counted as ranges, and a transaction that writes is also
/// counted as a write.
#[test]
fn operations_are_counted_as_by_etcd() {
    let mut node = node();
    let with_previous = pb::PutRequest { prev_kv: true, ..put("a", "1") };
    node.put(put("a", "1"));
    node.put(with_previous.clone());
    let count = |node: &Node| {
        let operations = node.applier.mvcc().operations();
        let mvcc::Operations { ranges, puts, deletes, txns } = operations;
        [ranges, puts, deletes, txns]
    };
    assert_eq!(count(&node), [1, 2, 0, 1]);
    let mut txn = always_true();
    txn.success.push(pb::RequestOp { request: Some(Request::RequestPut(with_previous)) });
    node.request(InternalRaftRequest { txn: Some(txn), ..InternalRaftRequest::default() });
    assert_eq!(count(&node), [5, 3, 0, 3]);
    let mvcc = node.applier.mvcc().clone();
    mvcc.read_pinned(|view| read_only_txn(view, &always_true())).expect("readable");
    assert_eq!(count(&node), [7, 3, 0, 4]);
    let all = pb::DeleteRangeRequest { key: "a".into(), ..pb::DeleteRangeRequest::default() };
    node.request(InternalRaftRequest { delete_range: Some(all), ..InternalRaftRequest::default() });
    assert_eq!(count(&node), [7, 3, 1, 4]);
}

#[test]
fn a_comparison_on_a_compacted_view_fails_instead_of_being_false() {
    let mut node = node();
    node.put(put("a", "1"));
    let mvcc = node.applier.mvcc().clone();
    let view = mvcc.pin();
    node.put(put("a", "2"));
    node.request(compaction(3));
    let result = read_only_txn(&view, &always_true());
    assert!(matches!(result, Err(mvcc::Error::Compacted)), "{result:?}");
}

#[test]
fn read_only_transactions_succeed_during_compactions() {
    let mut node = node();
    node.put(put("a", "1"));
    let mvcc = node.applier.mvcc().clone();
    for compactions in 0..5 {
        let mut attempts = 0;
        let read = mvcc.read_pinned(|view| {
            attempts += 1;
            if attempts <= compactions {
                node.put(put("a", "2"));
                node.request(compaction(view.revision() + 1));
            }
            read_only_txn(view, &always_true())
        });
        let response = read.expect("no error, because no revision was requested");
        assert!(response.succeeded, "{response:?}");
        assert_eq!(attempts, compactions + 1);
    }
}

#[test]
fn the_database_of_a_snapshot_replaces_the_old_one() {
    let mut sender = node();
    let grant = pb::LeaseGrantRequest { id: 1, ttl: 60 };
    sender.request(InternalRaftRequest {
        lease_grant: Some(grant),
        ..InternalRaftRequest::default()
    });
    sender.put(pb::PutRequest { lease: 1, ..put("a", "1") });
    sender.alarm(pb::alarm_request::AlarmAction::Activate, AlarmType::Nospace);
    let remove = sender.applier.cluster().get().member_by_name("b").expect("a member").id;
    sender.conf(&Change::Remove(remove));
    sender.committer.commit().expect("a commit");

    let mut receiver = node();
    receiver.put(put("old", "1"));
    let mvcc = Arc::clone(receiver.applier.mvcc());
    let lessor = Arc::clone(receiver.applier.lessor());
    receiver.install_copy_of(&sender);
    assert_eq!((receiver.value("old"), receiver.value("a").as_deref()), (None, Some("1")));
    assert_eq!(mvcc.revision(), sender.applier.mvcc().revision());
    assert_eq!(
        lessor.with_keys(LeaseId(1), |keys| keys.map(Bytes::copy_from_slice).collect::<Vec<_>>()),
        ["a"]
    );
    assert!(receiver.applier.alarms().is_raised(AlarmType::Nospace));
    assert!(receiver.applier.cluster().get().is_removed(remove));
    assert_eq!(receiver.applier.cluster().get().local_id(), sender.applier.local_id());
    assert_eq!(receiver.applier.applied().index, sender.index);
}

/// A random request with values at the limits of their types, as a hostile peer would propose it.
fn hostile_request(rng: &mut SeededRng, depth: u32) -> InternalRaftRequest {
    const NUMBERS: [i64; 10] = [0, 1, 2, 3, 7, -1, i64::MIN, i64::MAX, i64::MAX - 1, 1 << 40];
    const BYTES: [&[u8]; 6] = [b"", b"\0", b"a", b"b", b"\xff\xff", b"a\0"];
    const VERSIONS: [&str; 6] = ["", "3.6.0", "3.7.0", "9.0.0", "x", "3.7.0-\u{e9}"];
    let pick = |rng: &mut SeededRng, of: usize| rng.below(of as u64) as usize;
    let number = |rng: &mut SeededRng| NUMBERS[pick(rng, NUMBERS.len())];
    let bytes = |rng: &mut SeededRng| Bytes::from_static(BYTES[pick(rng, BYTES.len())]);
    let version = |rng: &mut SeededRng| VERSIONS[pick(rng, VERSIONS.len())].to_owned();
    let mut request = InternalRaftRequest::default();
    match rng.below(if depth < 3 { 12 } else { 3 }) {
        0 => {
            request.put = Some(pb::PutRequest {
                key: bytes(rng),
                value: bytes(rng),
                lease: number(rng),
                prev_kv: rng.one_in(2),
                ignore_value: rng.one_in(4),
                ignore_lease: rng.one_in(4),
            });
        }
        1 => {
            request.delete_range = Some(pb::DeleteRangeRequest {
                key: bytes(rng),
                range_end: bytes(rng),
                prev_kv: rng.one_in(2),
            });
        }
        2 => {
            request.range = Some(pb::RangeRequest {
                key: bytes(rng),
                range_end: bytes(rng),
                limit: number(rng),
                revision: number(rng),
                sort_order: number(rng) as i32,
                sort_target: number(rng) as i32,
                min_mod_revision: number(rng),
                ..pb::RangeRequest::default()
            });
        }
        3 => {
            let operations = |rng: &mut SeededRng| {
                let mut operation = || {
                    let inner = hostile_request(rng, depth + 1);
                    let put = inner.put.map(Request::RequestPut);
                    let delete = inner.delete_range.map(Request::RequestDeleteRange);
                    let range = inner.range.map(Request::RequestRange);
                    let txn = inner.txn.map(Request::RequestTxn);
                    let request = put.or(delete).or(range).or(txn);
                    pb::RequestOp { request }
                };
                vec![operation(), operation(), operation()]
            };
            let target = pb::compare::TargetUnion::ModRevision(number(rng));
            request.txn = Some(pb::TxnRequest {
                compare: vec![pb::Compare {
                    result: number(rng) as i32,
                    target: number(rng) as i32,
                    key: bytes(rng),
                    range_end: bytes(rng),
                    target_union: rng.one_in(2).then_some(target),
                }],
                success: operations(rng),
                failure: operations(rng),
            });
        }
        4 => {
            request.compaction =
                Some(pb::CompactionRequest { revision: number(rng), physical: rng.one_in(2) });
        }
        5 => {
            request.lease_grant = Some(pb::LeaseGrantRequest { ttl: number(rng), id: number(rng) });
        }
        6 => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: number(rng) }),
        7 => {
            let checkpoint = pb::LeaseCheckpoint { id: number(rng), remaining_ttl: number(rng) };
            request.lease_checkpoint =
                Some(pb::LeaseCheckpointRequest { checkpoints: vec![checkpoint] });
        }
        8 => {
            request.alarm = Some(pb::AlarmRequest {
                action: rng.below(4) as i32,
                member_id: number(rng) as u64,
                // CORRUPT would reject most of the other requests.
                alarm: [0, 1, 3, -1][pick(rng, 4)],
            });
        }
        9 => {
            request.cluster_version_set =
                Some(membershippb::ClusterVersionSetRequest { ver: version(rng) });
        }
        10 => {
            request.downgrade_info_set = Some(membershippb::DowngradeInfoSetRequest {
                enabled: rng.one_in(2),
                ver: version(rng),
            });
        }
        _ => {
            request.cluster_member_attr_set = Some(membershippb::ClusterMemberAttrSetRequest {
                member_id: number(rng) as u64,
                member_attributes: rng.one_in(2).then(membershippb::Attributes::default),
            });
        }
    }
    if depth == 0 && !rng.one_in(8) {
        request.header = Some(pb::RequestHeader::default());
    }
    request
}

/// [`crate::check_proposal`] accepts only data that the applier can apply, and that leave a database
/// with which the member can start again.
#[test]
fn an_accepted_proposal_never_stops_a_member() {
    let mut accepted = 0;
    for seed in testplatform::seeds(0..40) {
        let mut rng = SeededRng::new(seed);
        let mut node = node();
        for _ in 0..200 {
            let mut data = hostile_request(&mut rng, 0).encode_to_vec();
            if rng.one_in(4) && !data.is_empty() {
                let at = rng.below(data.len() as u64) as usize;
                data[at] = rng.next_u64() as u8;
            }
            let cluster = node.applier.cluster().get();
            if crate::check_proposal(&data.clone().into(), &cluster).is_ok() {
                accepted += 1;
                node.entry(EntryType::EntryNormal, data)
                    .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            }
        }
        node.committer.commit().expect("a disk in memory");
        crate::check_database(&node.applier.backend().view(), config().lease)
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        mvcc::Indexed::read(node.applier.backend().clone())
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
    assert!(accepted > 1000, "only {accepted} were accepted");
}
