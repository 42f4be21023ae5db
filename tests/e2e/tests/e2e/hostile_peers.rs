//! Requests to the peer port that are damaged, or whose senders are not members.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use prost::Message as _;
use raftpb::{ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// No member has this ID.
const UNKNOWN_MEMBER: u64 = 0xbad;

/// A running cluster, as an attacker sees it: `GET /members` lists the IDs.
struct Target {
    cluster: Cluster,
    cluster_id: u64,
    /// In the order of `cluster.members`.
    ids: Vec<u64>,
}

impl Target {
    fn start(test: &str, kinds: &[Kind]) -> Option<Target> {
        let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() };
        let Some(cluster) = Cluster::start(&spec) else {
            report_skipped_test(test, MISSING);
            return None;
        };
        let list = cluster.etcdctl().json(&["member", "list"]);
        let id_of = |name: &str| {
            let members = list["members"].as_array().expect("a list");
            let member = members.iter().find(|member| member["name"] == name);
            member.and_then(|member| member["ID"].as_u64())
        };
        let ids = cluster.members.iter().map(|member| id_of(&member.name));
        Some(Target {
            ids: ids.collect::<Option<_>>().expect("all members are listed"),
            cluster_id: list["header"]["cluster_id"].as_u64().expect("an ID"),
            cluster,
        })
    }

    /// Posts to the peer port of a member, and returns the status and the text of the response.
    fn post(&self, to: usize, path: &str, from: u64, headers: &str, body: &[u8]) -> (u16, String) {
        let address = self.cluster.members[to].peer_url.replace("http://", "");
        let mut tcp = TcpStream::connect(&address).expect("the peer port is open");
        tcp.set_read_timeout(Some(Duration::from_secs(20))).expect("a valid timeout");
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
             X-Server-From: {from:x}\r\nX-Server-Version: 3.7.3\r\nX-Min-Cluster-Version: 3.0.0\r\n\
             X-Etcd-Cluster-ID: {:x}\r\n{headers}Content-Length: {}\r\n\r\n",
            self.cluster_id,
            body.len()
        );
        // The member may reject the request and close the connection before it has read the body.
        let _ = tcp.write_all(head.as_bytes());
        let _ = tcp.write_all(body);
        let mut response = Vec::new();
        let _ = tcp.read_to_end(&mut response);
        let response = String::from_utf8_lossy(&response).into_owned();
        let status = response.split(' ').nth(1).and_then(|code| code.parse().ok());
        (status.unwrap_or(0), response)
    }

    fn term(&self, member: usize) -> u64 {
        let status = self.cluster.members[member].etcdctl().json(&["endpoint", "status"]);
        status[0]["Status"]["raftTerm"].as_u64().expect("a term")
    }

    fn put_and_get(&self, value: &str) {
        let etcdctl = self.cluster.etcdctl();
        etcdctl.ok(&["put", "key", value]);
        assert!(etcdctl.ok(&["get", "key"]).contains(value));
    }
}

/// A snapshot of all members' configuration at a later index, followed by `database`.
fn snapshot_post(target: &Target, from: u64, to: u64, database: &[u8]) -> Vec<u8> {
    let term = target.term(0);
    let message = Message {
        msg_type: MessageType::MsgSnap.into(),
        from,
        to,
        term,
        snapshot: Some(Snapshot {
            metadata: Some(SnapshotMetadata {
                conf_state: Some(ConfState { voters: target.ids.clone(), ..ConfState::default() }),
                index: 1_000_000,
                term,
            }),
            ..Snapshot::default()
        }),
        ..Message::default()
    };
    let message = message.encode_to_vec();
    let mut body = (message.len() as u64).to_be_bytes().to_vec();
    body.extend(message);
    body.extend(database);
    body
}

#[test]
fn a_snapshot_that_cannot_be_used_leaves_the_database_unchanged() {
    let Some(mut target) = Target::start("hostile_snapshot", &[Kind::Quorate; 3]) else {
        return;
    };
    target.put_and_get("before");
    let leader = target.cluster.leader();
    let victim = (leader + 1) % 3;
    let random: Vec<u8> =
        (0..1_000_000_u32).map(|n| (n.wrapping_mul(0x9e37_79b9) >> 13) as u8).collect();
    for (from, reason) in [
        (UNKNOWN_MEMBER, "not a member of this cluster"),
        // A leader whose file is damaged.
        (target.ids[leader], "cannot be used"),
    ] {
        let body = snapshot_post(&target, from, target.ids[victim], &random);
        let (status, response) = target.post(victim, "/raft/snapshot", from, "", &body);
        assert_eq!(status, 500, "{response}");
        assert!(response.contains(reason), "{response}");
    }
    let directory = target.cluster.members[victim].data_dir.join("member/snap");
    eventually("only the database is left", Duration::from_secs(10), || {
        let files = std::fs::read_dir(&directory).expect("the directory exists");
        let names = files.map(|file| file.expect("a name").file_name());
        match names.filter(|name| name != "tmp-quorate").collect::<Vec<_>>() {
            names if names == ["db"] => Ok(()),
            names => Err(format!("{names:?}")),
        }
    });
    target.put_and_get("after");
    let victim = &mut target.cluster.members[victim];
    victim.kill();
    victim.start();
    assert!(victim.etcdctl().ok(&["get", "key"]).contains("after"));
}

impl Target {
    /// Posts a raft message that claims to come from `from`.
    fn post_message(&self, to: usize, from: u64, message: Message) {
        let message = Message { from, to: self.ids[to], ..message };
        self.post(to, "/raft", from, "", &message.encode_to_vec());
    }

    /// Opens a stream at a member as `from`, and returns when the member replaces it.
    fn dial(&self, to: usize, from: u64, process: u64) {
        let address = self.cluster.members[to].peer_url.replace("http://", "");
        let mut tcp = TcpStream::connect(&address).expect("the peer port is open");
        tcp.set_read_timeout(Some(Duration::from_millis(200))).expect("a valid timeout");
        let head = format!(
            "GET /raft/stream/msgapp/{from:x} HTTP/1.1\r\nHost: {address}\r\n\
             X-Server-From: {from:x}\r\nX-Server-Version: 3.7.3\r\nX-Min-Cluster-Version: 3.0.0\r\n\
             X-Etcd-Cluster-ID: {:x}\r\nX-Raft-To: {:x}\r\nX-PeerURLs: http://127.0.0.1:1\r\n\
             X-Quorate-Process: {process:x}\r\n\r\n",
            self.cluster_id, self.ids[to]
        );
        tcp.write_all(head.as_bytes()).expect("the member reads");
        let _ = tcp.read_to_end(&mut Vec::new());
    }
}

#[test]
fn a_proposal_that_cannot_be_applied_does_not_reach_the_log() {
    let Some(mut target) = Target::start("hostile_proposals", &[Kind::Quorate; 3]) else {
        return;
    };
    let leader = target.cluster.leader();
    let request = |id| pb::InternalRaftRequest { id, ..pb::InternalRaftRequest::default() };
    let put = pb::InternalRaftRequest {
        put: Some(pb::PutRequest { key: "forged".into(), ..pb::PutRequest::default() }),
        ..request(1)
    };
    let auth_enable = pb::InternalRaftRequest {
        auth_enable: Some(pb::AuthEnableRequest::default()),
        ..request(2)
    };
    let version = pb::InternalRaftRequest {
        cluster_version_set: Some(api::membershippb::ClusterVersionSetRequest {
            ver: "9.0.0".to_owned(),
        }),
        ..request(3)
    };
    let member = target.ids[(leader + 1) % 3];
    for (from, data) in [
        (UNKNOWN_MEMBER, put.encode_to_vec()),
        (member, auth_enable.encode_to_vec()),
        (member, version.encode_to_vec()),
        (member, b"no request".to_vec()),
    ] {
        target.post_message(leader, from, proposal(data));
    }
    target.put_and_get("after");
    assert_eq!(target.cluster.etcdctl().ok(&["get", "forged"]), "");
    for member in &mut target.cluster.members {
        member.kill();
        member.start();
    }
    target.put_and_get("after the restart");
}

/// Proposals that end every etcd member when they are applied, with a name for each. The cluster must
/// have the key `key`.
fn fatal_to_etcd(member: u64) -> Vec<(&'static str, Vec<u8>)> {
    let request = pb::InternalRaftRequest { id: 7, ..pb::InternalRaftRequest::default() };
    let attributes = |member_id, member_attributes| pb::InternalRaftRequest {
        cluster_member_attr_set: Some(api::membershippb::ClusterMemberAttrSetRequest {
            member_id,
            member_attributes,
        }),
        ..request.clone()
    };
    let txn = |success: Vec<Option<Request>>| pb::InternalRaftRequest {
        txn: Some(pb::TxnRequest {
            success: success.into_iter().map(|request| pb::RequestOp { request }).collect(),
            ..pb::TxnRequest::default()
        }),
        ..request.clone()
    };
    let delete = pb::DeleteRangeRequest { key: "key".into(), ..pb::DeleteRangeRequest::default() };
    let keep =
        pb::PutRequest { key: "key".into(), ignore_value: true, ..pb::PutRequest::default() };
    let v2 = pb::RequestV2 {
        id: 7,
        method: "PUT".to_owned(),
        path: format!("/0/members/{member:x}/attributes"),
        val: "{}".to_owned(),
        ..pb::RequestV2::default()
    };
    // One byte more than the longest key of the database.
    let name = "n".repeat(32_769);
    let user = pb::AuthUserAddRequest {
        name: name.clone(),
        options: Some(api::authpb::UserAddOptions { no_password: true }),
        ..pb::AuthUserAddRequest::default()
    };
    let cases = [
        (
            "neither ID nor header",
            pb::InternalRaftRequest {
                put: Some(pb::PutRequest::default()),
                ..pb::InternalRaftRequest::default()
            },
        ),
        ("no attributes", attributes(member, None)),
        (
            "attributes of no member",
            attributes(UNKNOWN_MEMBER, Some(api::membershippb::Attributes::default())),
        ),
        (
            "v2 request in a request",
            pb::InternalRaftRequest { v2: Some(v2.clone()), ..request.clone() },
        ),
        (
            "long name of a user",
            pb::InternalRaftRequest { auth_user_add: Some(user), ..request.clone() },
        ),
        (
            "long name of a role",
            pb::InternalRaftRequest {
                auth_role_add: Some(pb::AuthRoleAddRequest { name }),
                ..request.clone()
            },
        ),
        ("operation without a request", txn(vec![None])),
        (
            "deleted key that keeps its value",
            txn(vec![Some(Request::RequestDeleteRange(delete)), Some(Request::RequestPut(keep))]),
        ),
    ];
    let cases = cases.map(|(name, request)| (name, request.encode_to_vec()));
    let mut cases = Vec::from(cases);
    // etcd skips one about a member.
    let of_key = pb::RequestV2 { path: "/1/key".to_owned(), ..v2 };
    cases.push(("v2 request", of_key.encode_to_vec()));
    cases
}

fn proposal(data: Vec<u8>) -> Message {
    Message {
        msg_type: MessageType::MsgProp.into(),
        entries: vec![Entry { data: data.into(), ..Entry::default() }],
        ..Message::default()
    }
}

#[test]
fn quorate_rejects_the_proposals_that_end_etcd_members() {
    let kinds = [Kind::Quorate, Kind::Etcd, Kind::Etcd];
    let Some(mut target) = Target::start("proposals_fatal_to_etcd", &kinds) else {
        return;
    };
    // Until then there may be an etcd member that is older than 3.6 and proposes v2 requests.
    crate::api::until_version(&target.cluster.members[0].endpoint());
    for (_, data) in fatal_to_etcd(target.ids[1]) {
        target.post_message(0, target.ids[1], proposal(data));
    }
    target.put_and_get("after");
    for member in &mut target.cluster.members {
        assert!(member.etcdctl().ok(&["get", "key"]).contains("after"));
        assert!(member.exited().is_none(), "{} has ended", member.name);
    }
    // Each of them does end an etcd member.
    for case in 0..fatal_to_etcd(0).len() {
        let Some(mut alone) = Target::start("proposals_fatal_to_etcd", &[Kind::Etcd]) else {
            return;
        };
        alone.put_and_get("before");
        let (name, data) = fatal_to_etcd(alone.ids[0]).swap_remove(case);
        alone.post_message(0, UNKNOWN_MEMBER, proposal(data));
        let etcd = &mut alone.cluster.members[0];
        eventually(name, Duration::from_secs(10), || {
            let exited = etcd.exited();
            exited.ok_or_else(|| "etcd still runs".to_owned())
        });
    }
}

/// A member stops if its disk has lost entries that it had acknowledged, or if another process runs
/// as the same member. Forged requests must not have this effect.
#[test]
fn forged_requests_do_not_stop_a_member() {
    let Some(mut target) = Target::start("hostile_stops", &[Kind::Quorate; 3]) else {
        return;
    };
    let leader = target.cluster.leader();
    let victim = (leader + 1) % 3;
    let heartbeat = Message {
        msg_type: MessageType::MsgHeartbeat.into(),
        term: target.term(leader),
        commit: 1_000_000,
        ..Message::default()
    };
    target.post_message(victim, target.ids[leader], heartbeat);
    for round in 0..3 {
        target.dial(leader, target.ids[victim], 2 * round + 1);
        for _ in 0..2 {
            target.dial(leader, target.ids[victim], 2 * round + 2);
            // A process counts as running if it still dials half a second later.
            std::thread::sleep(Duration::from_millis(700));
        }
    }
    assert!(target.cluster.members[victim].exited().is_none());
    target.put_and_get("after");
    target.cluster.members[victim].etcdctl().ok(&["put", "still", "alive"]);
}
