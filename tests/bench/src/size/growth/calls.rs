//! The calls of the table, through gRPC and through the gateway.

use anyhow::{Context as _, Result, ensure};
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::{v3electionpb, v3lockpb};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bench::load::Plan;
use bench::methods::{GRANT, PUT, RANGE, TXN};
use bench::watch::WATCH;
use bytes::Bytes;
use client::{Connection, framed};
use prost::Message;
use serde_json::{Value, json};

use super::{CONSTANT, LINEAR, Times};
use crate::size::store::{self, PREFIX, PREFIX_END, Store};

/// Repetitions of a call that does not depend on the size.
const REPEATS: u64 = 200;

const PAGE_KEYS: i64 = 500;
const LEASE: i64 = 1;

pub(super) fn reads_and_writes(times: &mut Times<'_>) {
    let store = times.store;
    let keys = times.keys;
    let key = base64(&store::key(7));
    times.call("get", CONSTANT, RANGE, &store::get(7), ("kv/range", json!({"key": key})));
    let put = store::put(7, &Bytes::new(), 0);
    times.call("put", CONSTANT, PUT, &put, ("kv/put", json!({"key": key})));
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
    let txn = pb::TxnRequest { success, ..Default::default() };
    let json = json!({"success": [{"request_put": {"key": key}}]});
    times.call("transaction", CONSTANT, TXN, &txn, ("kv/txn", json));

    let sorted = pb::RangeRequest { limit: 10, sort_order: 2, sort_target: 3, ..all() };
    for (name, request) in [
        ("list", all()),
        ("list of keys", pb::RangeRequest { keys_only: true, ..all() }),
        ("count", pb::RangeRequest { count_only: true, ..all() }),
        ("the ten newest keys", sorted),
    ] {
        let json = json!({
            "key": base64(&request.key), "range_end": base64(&request.range_end),
            "keys_only": request.keys_only, "count_only": request.count_only, "limit": request.limit,
            "sort_order": request.sort_order, "sort_target": request.sort_target,
        });
        times.call(name, LINEAR, RANGE, &request, ("kv/range", json));
    }
    times.add("list in pages", LINEAR, 1, || store.runtime.block_on(read_pages(store, keys)));
    times.add("watch of the history", LINEAR, 1, || store.runtime.block_on(watch(store, keys)));

    // An empty request is the same message for each of these.
    for (name, growth, method, path) in [
        ("status", CONSTANT, "/etcdserverpb.Maintenance/Status", "maintenance/status"),
        ("alarm list", CONSTANT, "/etcdserverpb.Maintenance/Alarm", "maintenance/alarm"),
        ("member list", CONSTANT, "/etcdserverpb.Cluster/MemberList", "cluster/member/list"),
        ("hash", LINEAR, "/etcdserverpb.Maintenance/Hash", "maintenance/hash"),
        ("hash of keys", LINEAR, "/etcdserverpb.Maintenance/HashKV", "maintenance/hashkv"),
        ("snapshot", LINEAR, "/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot"),
        ("defragment", LINEAR, "/etcdserverpb.Maintenance/Defragment", "maintenance/defragment"),
    ] {
        times.call(name, growth, method, &(), (path, json!({})));
    }
}

pub(super) fn leases_and_users(times: &mut Times<'_>) -> Result<()> {
    let store = times.store;
    store.load(GRANT, times.keys / 10, 100, &mut |number| {
        framed(&pb::LeaseGrantRequest { ttl: 3600, id: LEASE + number as i64 })
    })?;
    let grant = pb::LeaseGrantRequest { ttl: 3600, id: 0 };
    times.call("lease grant", CONSTANT, GRANT, &grant, ("lease/grant", json!({"TTL": 3600})));
    let id = json!({"ID": LEASE});
    let keep_alive = pb::LeaseKeepAliveRequest { id: LEASE };
    let method = "/etcdserverpb.Lease/LeaseKeepAlive";
    times.call("lease keep-alive", CONSTANT, method, &keep_alive, ("lease/keepalive", id));
    let method = "/etcdserverpb.Lease/LeaseLeases";
    times.call("lease list", LINEAR, method, &(), ("lease/leases", json!({})));

    let json = json!({"name": base64(b"/bench/size/lock"), "lease": LEASE});
    let lock = v3lockpb::LockRequest { name: "/bench/size/lock".into(), lease: LEASE };
    times.call("lock", CONSTANT, "/v3lockpb.Lock/Lock", &lock, ("lock/lock", json.clone()));
    let campaign =
        v3electionpb::CampaignRequest { name: lock.name, lease: LEASE, ..Default::default() };
    let method = "/v3electionpb.Election/Campaign";
    times.call("campaign", CONSTANT, method, &campaign, ("election/campaign", json));

    store.fill(times.keys / 10, 0, LEASE)?;
    let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    let json = json!({"ID": LEASE, "keys": true});
    let method = "/etcdserverpb.Lease/LeaseTimeToLive";
    times.call("keys of a lease", LINEAR, method, &request, ("lease/timetolive", json));
    let revoke = pb::LeaseRevokeRequest { id: LEASE };
    times.once("lease revoke", "/etcdserverpb.Lease/LeaseRevoke", &revoke);

    add_users(store, times.keys / 2000 + 1)?;
    let method = "/etcdserverpb.Auth/UserList";
    times.call("user list", LINEAR, method, &(), ("auth/user/list", json!({})));
    let method = "/etcdserverpb.Auth/RoleGrantPermission";
    times.once("grant to the role of all users", method, &permission(u64::MAX));
    Ok(())
}

/// Adds, updates and removes a learner that never starts.
pub(super) fn membership(times: &mut Times<'_>) {
    let store = times.store;
    let change = async {
        let mut connection = Connection::open(&store.endpoint()).await?;
        // Ports of this process, which never answer.
        let [first, second] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0"));
        let listeners = [first?, second?];
        let urls = |index: usize| {
            listeners[index].local_addr().map(|address| vec![format!("http://{address}")])
        };
        let add = pb::MemberAddRequest { peer_urls: urls(0)?, is_learner: true };
        let added: pb::MemberAddResponse =
            connection.unary("/etcdserverpb.Cluster/MemberAdd", &add).await?;
        let id = added.member.context("no member was added")?.id;
        let update = pb::MemberUpdateRequest { id, peer_urls: urls(1)? };
        connection.unary::<()>("/etcdserverpb.Cluster/MemberUpdate", &update).await?;
        connection
            .unary::<()>("/etcdserverpb.Cluster/MemberRemove", &pb::MemberRemoveRequest { id })
            .await?;
        Ok(())
    };
    times.add("change of a member", CONSTANT, 3, || store.runtime.block_on(change));
}

pub(super) fn deletions(times: &mut Times<'_>) -> Result<()> {
    let delete =
        pb::DeleteRangeRequest { key: all().key, range_end: all().range_end, prev_kv: false };
    times.once("deletion of all keys", "/etcdserverpb.KV/DeleteRange", &delete);
    let revision = times.store.status()?.header.context("a status has no header")?.revision;
    let compact = pb::CompactionRequest { revision, physical: true };
    times.once("compaction of all keys", "/etcdserverpb.KV/Compact", &compact);
    Ok(())
}

impl Times<'_> {
    /// Times a call through gRPC, and the same as JSON at a path of the gateway.
    fn call(
        &mut self,
        name: &str,
        growth: f64,
        method: &'static str,
        request: &impl Message,
        (path, json): (&str, Value),
    ) {
        let store = self.store;
        let count = if growth == CONSTANT { REPEATS } else { 1 };
        self.add(name, growth, count, || store.load(method, count, 1, &mut |_| framed(request)));
        self.add(&format!("{name} (gateway)"), growth, count, || {
            let plan = Plan { total: count, ..store.plan() };
            let body = Bytes::from(json.to_string());
            let outcome = bench::gateway::post(&plan, "call", path, |_| body.clone(), false)?;
            ensure!(outcome.errors.is_empty(), "{:?}", outcome.errors);
            Ok(())
        });
    }

    /// Times a call that cannot be repeated.
    fn once(&mut self, name: &str, method: &'static str, request: &impl Message) {
        let store = self.store;
        self.add(name, LINEAR, 1, || store.download(method, request).map(drop));
    }
}

async fn read_pages(store: &Store, keys: u64) -> Result<()> {
    let mut connection = Connection::open(&store.endpoint()).await?;
    let mut request = pb::RangeRequest { limit: PAGE_KEYS, ..all() };
    let mut read = 0;
    loop {
        let page: pb::RangeResponse = connection.unary(RANGE, &request).await?;
        read += page.kvs.len() as u64;
        match page.kvs.last() {
            Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
            _ => break,
        }
    }
    ensure!(read == keys, "the pages have {read} keys, expected {keys}");
    Ok(())
}

async fn watch(store: &Store, events: u64) -> Result<()> {
    let mut connection = Connection::open(&store.endpoint()).await?;
    let mut stream = connection.exchange(WATCH).await?;
    let pb::RangeRequest { key, range_end, .. } = all();
    let create = pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    stream.send(&pb::WatchRequest { request_union })?;
    let mut received = 0;
    while received < events {
        let response: pb::WatchResponse = stream.next().await?.context("the stream has ended")?;
        ensure!(!response.canceled, "the watch was canceled: {}", response.cancel_reason);
        received += response.events.len() as u64;
    }
    Ok(())
}

/// All users have one role, which has 200 permissions.
fn add_users(store: &Store, count: u64) -> Result<()> {
    let role = pb::AuthRoleAddRequest { name: "shared".into() };
    store.download("/etcdserverpb.Auth/RoleAdd", &role)?;
    let method = "/etcdserverpb.Auth/RoleGrantPermission";
    store.load(method, 200, 4, &mut |number| framed(&permission(number)))?;
    let options = Some(api::authpb::UserAddOptions { no_password: true });
    store.load("/etcdserverpb.Auth/UserAdd", count, 4, &mut |number| {
        framed(&pb::AuthUserAddRequest {
            name: format!("u{number}"),
            options,
            ..Default::default()
        })
    })?;
    store.load("/etcdserverpb.Auth/UserGrantRole", count, 4, &mut |number| {
        framed(&pb::AuthUserGrantRoleRequest { user: format!("u{number}"), role: "shared".into() })
    })
}

fn permission(number: u64) -> pb::AuthRoleGrantPermissionRequest {
    let perm = Some(Permission { key: store::key(number), ..Default::default() });
    pb::AuthRoleGrantPermissionRequest { name: "shared".into(), perm }
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), ..Default::default() }
}

fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}
