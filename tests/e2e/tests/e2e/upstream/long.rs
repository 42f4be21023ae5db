//! The comparisons that mostly wait, and the next minor release of etcd.

mod next;

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use prost::Message as _;
use testkit::{Kind, Member, eventually};

use super::{BOTH, PATIENCE, ask, await_log, call, prepare};
use crate::api::wire::Wire;
use crate::leases::move_leader;
use crate::load::runtime;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// From 3.7.5 on, etcd's timeout of five seconds also applies to the streams that it has dialled.
#[test]
fn etcd_keeps_its_idle_streams_from_a_follower_of_either_program() {
    const IDLE: Duration = Duration::from_secs(12);
    let Some(mut cluster) = prepare(&[Kind::Quorate, Kind::Quorate, Kind::Etcd, Kind::Etcd], &[])
    else {
        return;
    };
    cluster.start_all();
    move_leader(&cluster, 0);
    let etcd = &cluster.members[3];
    let lost = || etcd.log_text().matches("lost TCP streaming connection").count();
    let before = lost();
    let began = Instant::now();
    eventually("the end of the idle time", PATIENCE, || {
        assert_eq!(lost(), before, "{}", etcd.log_text());
        (began.elapsed() > IDLE).then_some(()).ok_or_else(String::new)
    });
    // The timeout exists: a member that sends nothing loses its streams.
    cluster.members[1].pause();
    await_log(etcd, "i/o timeout");
}

#[test]
fn a_former_leader_renews_a_lease_that_its_successor_has_granted() {
    const TTL: i64 = 600;
    for kind in BOTH {
        let Some(mut cluster) = prepare(&[kind; 3], &[]) else { return };
        cluster.start_all();
        move_leader(&cluster, 0);
        let [former, other, _] = &cluster.members[..] else { unreachable!("three members") };
        let wire = runtime().block_on(Wire::connect(&former.endpoint()));
        let former_id = status(former).leader;
        former.pause();
        eventually("an election", PATIENCE, || {
            let is_replaced = ![0, former_id].contains(&status(other).leader);
            is_replaced.then_some(()).ok_or_else(String::new)
        });
        let grant = pb::LeaseGrantRequest { ttl: TTL, id: 0 }.encode_to_vec();
        let lease: pb::LeaseGrantResponse = ask(other, "/etcdserverpb.Lease/LeaseGrant", &grant);
        let renewal = pb::LeaseKeepAliveRequest { id: lease.id }.encode_to_vec();
        let (first, ()) = runtime().block_on(async {
            // The request waits in the socket while the member still takes itself for the leader.
            let resume = async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                former.resume();
            };
            tokio::join!(call::<pb::LeaseKeepAliveResponse>(&wire, KEEP_ALIVE, &renewal), resume)
        });
        // An error makes the client try again, but it believes a TTL of 0. etcd may return that if
        // its ticker runs before the request, because it then takes itself for active.
        if kind == Kind::Quorate {
            assert!(first.as_ref().map_or(true, |response| response.ttl == TTL), "{first:?}");
        }
        eventually("the renewal", PATIENCE, || {
            let renewed: pb::LeaseKeepAliveResponse = ask(former, KEEP_ALIVE, &renewal);
            (renewed.ttl == TTL).then_some(()).ok_or(format!("{kind:?}: {renewed:?}"))
        });
    }
}

fn status(member: &Member) -> pb::StatusResponse {
    ask(member, "/etcdserverpb.Maintenance/Status", &[])
}
