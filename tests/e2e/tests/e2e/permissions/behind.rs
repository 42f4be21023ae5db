//! What a follower answers while it is cut off, and has missed an acknowledged write.

use std::time::Duration;

use api::authpb::{Permission, permission};
use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use super::network::Network;
use super::{FLAGS, TIMEOUT};
use crate::api::calls::{compare, op, put, range, txn, txn_op};
use crate::load::runtime;
use crate::model::{Caller, Client, Request};

/// An answer from old data takes a few milliseconds.
const STALE_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Three members, and clients of the leader and of a follower.
struct World {
    cluster: Cluster,
    network: Network,
    leader: Client,
    follower: Client,
    follower_index: usize,
    follower_id: u64,
}

#[test]
fn a_transaction_without_operations_is_linearizable() {
    let Some(world) = World::start() else { return };
    world.put(put("owner", "old"));
    world.cut_off_follower();
    world.put(put("owner", "new"));

    let old = Some(TargetUnion::Value("old".into()));
    let is_old = || vec![compare("owner", CompareResult::Equal, CompareTarget::Value, old.clone())];
    let send = |request| {
        let mut kv = KvClient::new(world.follower.channel.clone());
        let request = world.follower.by(Caller::Root, request);
        async move { kv.txn(request).await.map(tonic::Response::into_inner) }
    };
    let serializable =
        op(Op::RequestRange(pb::RangeRequest { serializable: true, ..range("owner", "") }));
    let stale = runtime().block_on(send(txn(is_old(), vec![serializable], vec![])));
    assert!(stale.expect("it needs no quorum").succeeded);

    let requests = [
        txn(is_old(), vec![], vec![]),
        txn(vec![], vec![], vec![]),
        txn(is_old(), vec![txn_op(vec![], vec![])], vec![]),
    ];
    let early = requests.clone().map(|request| async move {
        tokio::time::timeout(STALE_ANSWER_WITHIN, send(request)).await
    });
    for answer in runtime().block_on(futures::future::join_all(early)) {
        assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
    }
    world.network.heal();
    let current = eventually("an answer", TIMEOUT, || {
        runtime().block_on(send(requests[0].clone())).map_err(|status| status.to_string())
    });
    assert!(!current.succeeded);
}

/// As in etcd: a read index before each renewal would cost a round trip.
#[test]
fn a_follower_that_is_behind_renews_a_lease_by_its_old_keys() {
    let Some(world) = World::start() else { return };
    let own = Permission {
        perm_type: permission::Type::Readwrite.into(),
        key: "own".into(),
        ..Permission::default()
    };
    world.call(&Request::Grant("role", own));
    let mut id = 0;
    // The follower may notice that it has no leader, and then waits for one.
    eventually("a renewal by the follower", TIMEOUT, || {
        id += 1;
        world.network.heal();
        world.call(&Request::LeaseGrant(id));
        renew(&world.follower, id)?;
        world.cut_off_follower();
        world.put(pb::PutRequest { lease: id, ..put("secret", "") });
        let renewed = renew(&world.follower, id);
        assert_eq!(renew(&world.leader, id), Err(api::Error::PermissionDenied.to_string()));
        renewed
    });
}

impl World {
    fn start() -> Option<World> {
        let spec = FLAGS.iter().fold(Spec::of(Kind::Quorate, 3), |spec, flag| spec.flag(flag));
        let Some(mut cluster) = Cluster::prepare(&spec) else {
            report_skipped_test("behind", "etcdctl is missing; run `make tools`");
            return None;
        };
        let mut network = Network::new();
        for member in &mut cluster.members {
            network.attach(member);
        }
        cluster.start_all();
        let leader_index = cluster.leader();
        let follower_index = (leader_index + 1) % 3;
        let follower = &cluster.members[follower_index];
        let id = crate::membership::id_of(&cluster.etcdctl(), &follower.peer_url);
        let mut leader = Client::connect(&cluster.members[leader_index].endpoint());
        leader.add_users(&["role"]);
        leader.enable_auth();
        Some(World {
            follower: leader.of_member(&follower.endpoint()),
            follower_id: u64::from_str_radix(&id, 16).expect("an ID in hexadecimal"),
            follower_index,
            leader,
            network,
            cluster,
        })
    }

    fn call(&self, request: &Request) {
        self.leader.call(Caller::Root, request).expect("the leader has a quorum");
    }

    fn put(&self, put: pb::PutRequest) {
        self.call(&Request::Put(put));
    }

    /// Cuts the follower off when it has applied everything.
    fn cut_off_follower(&self) {
        let read = Request::Range(range("any", ""));
        eventually("a read", TIMEOUT, || self.follower.call(Caller::Root, &read));
        self.network.cut_off(&self.cluster.members[self.follower_index], self.follower_id);
    }
}

/// Renews a lease as `user`.
fn renew(client: &Client, id: i64) -> Result<(), String> {
    let mut leases = LeaseClient::new(client.channel.clone());
    let requests = client.by(Caller::User, tokio_stream::once(pb::LeaseKeepAliveRequest { id }));
    let renewed = async { leases.lease_keep_alive(requests).await?.into_inner().message().await };
    match runtime().block_on(renewed) {
        Ok(Some(response)) if response.ttl > 0 => Ok(()),
        Ok(other) => Err(format!("{other:?}")),
        Err(status) => Err(status.message().to_owned()),
    }
}
