//! Defects of etcd that Quorate does not have, and those that it keeps. `model` finds the wrong
//! answers to single requests, and `permissions::behind` those of a member that is behind.

use std::time::Duration;

use api::authpb::Permission;
use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{LeaderKey, LeaderRequest, ProclaimRequest};
use pb::range_request::SortTarget;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::api::calls::{delete_op, put, put_op, range, txn, txn_op};
use crate::api::wire::http1_with;
use crate::load::runtime;
use crate::model::{Answer, Caller, Client, Request};

const ROLE: &str = "role";

const DENIED: &str = "etcdserver: permission denied";

/// Pairs of [`fill`]: 6 MB, far more than the queues of a stream hold.
const PAIRS: usize = 120;

#[test]
fn a_grant_replaces_the_type_of_its_range() {
    let Some((mut cluster, mut client)) = start(Kind::Etcd) else {
        return;
    };
    grant(&client, Type::Read, "/a", "");
    grant(&client, Type::Readwrite, "/a", "/b");
    grant(&client, Type::Read, "/a", "/b");
    assert_eq!(types_of(&client, "/b"), [Type::Read, Type::Readwrite]);

    let member = &mut cluster.members[0];
    member.terminate();
    member.kind = Kind::Quorate;
    member.start();
    eventually("the warning", Duration::from_secs(30), || {
        let log = member.log_text();
        log.contains("a role has several permissions for one range").then_some(()).ok_or(log)
    });
    client = Client::connect(&member.endpoint());
    client.enable_auth();
    let write = Request::Put(put("/a/x", "v"));
    for kind in [Type::Read, Type::Readwrite, Type::Read, Type::Read] {
        grant(&client, kind, "/a", "/b");
        assert_eq!(types_of(&client, "/b"), [kind]);
        let error = client.call(Caller::User, &write).err();
        assert_eq!(error.as_deref(), (kind == Type::Read).then_some(DENIED));
    }
}

#[test]
fn concurrent_grants_do_not_grow_a_role_beyond_its_limit() {
    let Some((_cluster, client)) = start_with(Kind::Quorate, &["--max-request-bytes=4000000"])
    else {
        return;
    };
    let grants = (0..6).map(|number| {
        let request = pb::AuthRoleGrantPermissionRequest {
            name: ROLE.to_owned(),
            perm: Some(permission(Type::Read, &number.to_string().repeat(3_900_000), "")),
        };
        let mut auth = AuthClient::new(client.channel.clone());
        async move { auth.role_grant_permission(request).await }
    });
    let results = runtime().block_on(futures::future::join_all(grants));
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors.len(), 2, "{errors:?}");
    assert!(errors[0].message().contains("at most 16777216"), "{errors:?}");
}

#[test]
fn a_range_stream_and_a_snapshot_end_when_their_user_loses_the_permission() {
    let Some((cluster, mut client)) = start_with(Kind::Quorate, &["--max-request-bytes=100000"])
    else {
        return;
    };
    fill(&client);
    client.enable_auth();
    let slow = slow_channel(&cluster.members[0].endpoint());
    let etcdctl = cluster.members[0].etcdctl().flag("--user", "root:root");
    let set_root = |verb| etcdctl.ok(&["user", verb, "user", "root"]);

    for target in [SortTarget::Key, SortTarget::Mod] {
        set_root("grant-role");
        let request = pb::RangeRequest { sort_target: target.into(), ..range("k", "l") };
        let mut kv = KvClient::new(slow.clone());
        let stream = runtime().block_on(kv.range_stream(client.by(Caller::User, request)));
        set_root("revoke-role");
        let (chunks, error) = read_to_end(stream.expect("it is permitted").into_inner());
        let pairs = chunks.iter().flat_map(|chunk| &chunk.range_response);
        let pairs: usize = pairs.map(|chunk| chunk.kvs.len()).sum();
        assert!(pairs < PAIRS / 2, "{target:?}: {pairs} pairs");
        assert_eq!(error, "etcdserver: revision of auth store is old");
    }

    for (verb, expected) in [("revoke-role", DENIED), ("grant-role", "")] {
        set_root("grant-role");
        let mut maintenance = MaintenanceClient::new(slow.clone());
        let request = client.by(Caller::User, pb::SnapshotRequest {});
        let stream = runtime().block_on(maintenance.snapshot(request));
        // Other changes of users and roles do not end a backup.
        grant(&client, Type::Read, verb, "");
        set_root(verb);
        let (_, error) = read_to_end(stream.expect("it is permitted").into_inner());
        assert_eq!(error, expected);
    }
}

#[test]
fn a_sort_target_without_an_order_ascends_over_the_whole_range() {
    let Some((cluster, client)) = start_with(Kind::Quorate, &["--max-request-bytes=100000"]) else {
        return;
    };
    fill(&client);
    for limit in [0, 1, 50] {
        let request =
            pb::RangeRequest { sort_target: SortTarget::Mod.into(), limit, ..range("k", "l") };
        let streamed = pairs_of(&client, &Request::RangeStream(request));
        let count = if limit == 0 { PAIRS } else { limit as usize };
        let expected = (0..PAIRS).rev().take(count).map(key_of);
        assert!(streamed.iter().map(|kv| &kv.key[..]).eq(expected.map(String::into_bytes)));
    }
    let body =
        br#"{"key":"aw==","range_end":"bA==","sort_target":"MOD","limit":1,"keys_only":true}"#;
    let endpoint = cluster.members[0].endpoint();
    let response = http1_with(&endpoint, "POST", "/v3/kv/range", "Host: 127.0.0.1", body);
    assert!(response.contains(r#""mod_revision":"2""#), "{response}");
}

#[test]
fn revision_0_makes_no_leader_and_a_negative_revision_is_the_current_one() {
    let Some((_cluster, client)) = start(Kind::Quorate) else {
        return;
    };
    client.call(Caller::Root, &Request::LeaseGrant(1)).expect("a new lease");
    let mut election = ElectionClient::new(client.channel.clone());
    for rev in [0, -1] {
        let proclaim = election.proclaim(ProclaimRequest {
            leader: Some(LeaderKey { name: "e".into(), key: "e/1".into(), rev, lease: 1 }),
            value: "never elected".into(),
        });
        let error = runtime().block_on(proclaim).expect_err("it has not campaigned");
        assert_eq!(error.message(), "election: not leader");
    }
    let leader = runtime().block_on(election.leader(LeaderRequest { name: "e".into() }));
    assert_eq!(leader.expect_err("no key").message(), "election: no leader");

    client.call(Caller::Root, &Request::Put(put("a", "1"))).expect("a put");
    assert_eq!(client.hash(-1), client.hash(0));
}

#[test]
fn a_watch_and_an_observer_end_with_their_permission_and_not_with_their_token() {
    let Some((cluster, mut client)) = start(Kind::Quorate) else { return };
    let root = cluster.members[0].etcdctl().flag("--user", "root:root");
    let admin = |command: &str| root.ok(&command.split(' ').collect::<Vec<_>>());
    fn next<T>(stream: &mut Streaming<T>) -> Result<Option<T>, tonic::Status> {
        let next = async { tokio::time::timeout(Duration::from_secs(30), stream.message()).await };
        runtime().block_on(next).expect("a response arrives in time")
    }
    let watch = |client: &Client, keys: &[&'static str]| {
        let creates = keys.iter().map(|key| {
            let create = pb::WatchCreateRequest { key: (*key).into(), ..Default::default() };
            pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
        });
        let requests = client.by(Caller::User, tokio_stream::iter(creates.collect::<Vec<_>>()));
        let mut watches = WatchClient::new(client.channel.clone());
        let mut stream =
            runtime().block_on(watches.watch(requests)).expect("it opens").into_inner();
        for _ in keys {
            assert!(next(&mut stream).expect("no error").is_some_and(|created| !created.canceled));
        }
        stream
    };
    // The watch ID of the next response, and whether it is a denial instead of an event.
    let step = |stream: &mut Streaming<pb::WatchResponse>| {
        let response = next(stream).expect("no error").expect("the stream continues");
        assert_eq!(response.canceled, response.events.is_empty(), "{response:?}");
        (response.watch_id, response.cancel_reason.ends_with("permission denied"))
    };
    for key in ["a", "b", "c"] {
        grant(&client, Type::Read, key, "");
    }
    grant(&client, Type::Read, "e/", "e0");

    let mut anonymous = watch(&client, &["a"]);
    client.enable_auth();
    admin("put a 1");
    assert_eq!(next(&mut anonymous).expect_err("no event").code(), tonic::Code::Unavailable);

    admin("put e/1 first");
    let mut watches = watch(&client, &["a", "b", "c"]);
    let mut election = ElectionClient::new(client.channel.clone());
    let observe = election.observe(client.by(Caller::User, LeaderRequest { name: "e".into() }));
    let mut observer = runtime().block_on(observe).expect("it opens").into_inner();
    assert!(next(&mut observer).expect("no error").is_some());
    admin("put e/1 second");
    assert!(next(&mut observer).expect("no error").is_some());

    admin("role revoke-permission role a");
    // This ends the token.
    let new_password = pb::AuthUserChangePasswordRequest {
        name: "user".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    let mut auth = AuthClient::new(client.channel.clone());
    runtime()
        .block_on(auth.user_change_password(client.by(Caller::Root, new_password)))
        .expect("root may");
    grant(&client, Type::Write, "b", "");
    for command in ["put a 2", "put b 2", "put c 2", "put e/1 third"] {
        admin(command);
    }
    assert_eq!([(); 3].map(|()| step(&mut watches)), [(0, true), (1, true), (2, false)]);
    assert!(next(&mut observer).expect("no error").is_some());

    for command in ["user delete user", "put c 3", "put e/1 fourth"] {
        admin(command);
    }
    assert_eq!(step(&mut watches), (2, true));
    assert_eq!(next(&mut observer).expect("no error"), None);
}

#[test]
fn quorate_keeps_two_defects_of_etcd() {
    for kind in [Kind::Etcd, Kind::Quorate] {
        let Some((cluster, mut client)) = start(kind) else {
            return;
        };
        let call = |request| client.call(Caller::Root, &request);

        // Nested transactions may put and delete one key, in this order.
        let putting = txn_op(vec![put_op("b", "1")], vec![]);
        let deleting = txn_op(vec![delete_op("b", "")], vec![]);
        let both = |ops| call(Request::Txn(txn(vec![], ops, vec![])));
        both(vec![putting.clone(), deleting.clone()]).expect("it is accepted");
        let error = both(vec![deleting, putting]).expect_err("it is rejected");
        assert_eq!(error, api::Error::DuplicateKey.text(), "{kind:?}");

        // bcrypt ignores everything after 72 bytes.
        let longest = format!("long:{}", "p".repeat(72));
        cluster.members[0].etcdctl().ok(&["user", "add", &longest]);
        client.enable_auth();
        let with_suffix = cluster.members[0].etcdctl().flag("--user", &format!("{longest}x"));
        with_suffix.ok(&["user", "get", "long"]);
    }
}

fn start(kind: Kind) -> Option<(Cluster, Client)> {
    start_with(kind, &[])
}

/// Starts a member with the users of [`Client::add_users`].
fn start_with(kind: Kind, flags: &[&str]) -> Option<(Cluster, Client)> {
    let flags = ["--unsafe-no-fsync", "--bcrypt-cost=4"].iter().chain(flags);
    let spec = flags.fold(Spec::of(kind, 1), |spec, flag| spec.flag(flag));
    let Some(cluster) = Cluster::start(&spec) else {
        report_skipped_test("defects", "etcd or etcdctl is missing; run `make tools`");
        return None;
    };
    let client = Client::connect(&cluster.members[0].endpoint());
    client.add_users(&[ROLE]);
    Some((cluster, client))
}

fn permission(kind: Type, key: &str, end: &str) -> Permission {
    Permission {
        perm_type: kind.into(),
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
    }
}

fn grant(client: &Client, kind: Type, key: &str, end: &str) {
    let grant = Request::Grant(ROLE, permission(kind, key, end));
    client.call(Caller::Root, &grant).expect("a valid grant");
}

/// The types of the permissions with this end.
fn types_of(client: &Client, end: &str) -> Vec<Type> {
    let Ok(Answer::Permissions(all)) = client.call(Caller::Root, &Request::RoleGet(ROLE)) else {
        panic!("the role exists");
    };
    let same_end = all.into_iter().filter(|(_, other, _)| other == end);
    same_end.map(|(.., kind)| Type::try_from(kind).expect("a type")).collect()
}

fn key_of(number: usize) -> String {
    format!("k{number:03}")
}

/// Puts the highest key first.
fn fill(client: &Client) {
    let value = "v".repeat(50_000);
    for number in (0..PAIRS).rev() {
        let request = Request::Put(put(&key_of(number), &value));
        client.call(Caller::Root, &request).expect("a put");
    }
}

fn pairs_of(client: &Client, request: &Request) -> Vec<api::mvccpb::KeyValue> {
    match client.call(Caller::Root, request) {
        Ok(Answer::Kv(_, Response::ResponseRange(range))) => range.kvs,
        other => panic!("{other:?}"),
    }
}

/// A connection whose streams receive only 64 KiB until they are read.
fn slow_channel(endpoint: &str) -> Channel {
    let _inside = runtime().enter();
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).expect("a valid endpoint");
    endpoint.initial_stream_window_size(65_535).connect_lazy()
}

/// The messages of a stream, and the text of its error, if it has one.
fn read_to_end<T>(mut stream: Streaming<T>) -> (Vec<T>, String) {
    let mut messages = Vec::new();
    loop {
        match runtime().block_on(stream.message()) {
            Ok(Some(message)) => messages.push(message),
            Ok(None) => return (messages, String::new()),
            Err(status) => return (messages, status.message().to_owned()),
        }
    }
}
