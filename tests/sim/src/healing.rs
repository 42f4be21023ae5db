//! The end of a run. Without faults the cluster must become whole again: each voter serves at once,
//! all agree, leases expire, watchers catch up, and each member stops in order.

use std::fmt::Debug;
use std::rc::Rc;

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response as OpResponse;
use bytes::Bytes;
use simkernel::MachineId;

use crate::calls::{Request, Response};
use crate::clients::{self, Channel};
use crate::cluster::Stage;
use crate::liveness::{self, BOUND_US};
use crate::violation::{Checked, Violation};
use crate::world::World;
use crate::{CLIENTS_TO_US, MILLISECOND_US, SECOND_US, members, repairs, workloads};

/// For each step.
const TIME_MAX_US: u64 = 2 * BOUND_US;

const PAUSE_US: u64 = SECOND_US / 2;

/// So many of the largest values fit into a response of a member whose memory is short.
const PAGE_KEYS: i64 = 30;

/// A watcher may stall, find its connection dead, and then have to catch up.
const WATCHERS_US: u64 = 15 * SECOND_US;

/// A healthy member needs no longer for a write and a read, and for its stop.
const PROMPT_US: u64 = 400 * MILLISECOND_US;
const STOP_US: u64 = 9 * SECOND_US;

pub(crate) async fn run(world: Rc<World>) {
    world.sleep(CLIENTS_TO_US).await;
    let healed = heal(&Channel::new(&world)).await;
    world.check(healed);
    world.result.borrow_mut().get_or_insert(Ok(()));
}

async fn heal(channel: &Channel) -> Checked {
    let world = &channel.world;
    let voters = || world.properties.borrow().logs.membership().voters();
    if !repairs::heal(channel).await? {
        return Ok(());
    }
    eventually(world, "the operator has ended", async || {
        world.operator_has_ended.get().then_some(()).ok_or("it works")
    })
    .await?;
    eventually(world, "each voter serves", async || {
        for voter in voters() {
            liveness::probe(channel, voter).await.map_err(|error| (voter, error))?;
        }
        Ok::<(), (MachineId, Error)>(())
    })
    .await?;
    let voters = voters();
    for voter in &voters {
        eventually(world, "the leases have expired", async || has_no_leases(channel, *voter).await)
            .await?;
    }
    world.sleep((CLIENTS_TO_US + WATCHERS_US).saturating_sub(world.now_us())).await;
    for voter in &voters {
        eventually(world, "each voter serves at once", async || is_prompt(channel, *voter).await)
            .await?;
        eventually(world, "each voter has the state", async || agrees(channel, *voter).await)
            .await?;
    }
    let seats = world.properties.borrow().logs.membership().seats.clone();
    for learner in seats.values().filter(|seat| seat.is_learner) {
        eventually(world, "each learner catches up", async || {
            has_caught_up(channel, learner.machine).await
        })
        .await?;
    }
    eventually(world, "each voter has a hash", async || {
        let count = clients::compare_hashes(channel, &voters, world.revision.get()).await;
        if count == voters.len() { Ok(()) } else { Err(count) }
    })
    .await?;
    world.sleep(SECOND_US).await;
    world.watch_checks.set(world.watch_checks.get() + 1);
    world.sleep(2 * SECOND_US).await;
    // A commit index reaches the disk with the next entry.
    for _ in 0..2 {
        eventually(world, "a last write succeeds", async || {
            liveness::probe(channel, voters[0]).await.map(drop)
        })
        .await?;
    }
    stop(world).await?;
    world.properties.borrow_mut().check_before(u64::MAX)
}

async fn eventually<E: Debug>(
    world: &World,
    expected: &str,
    attempt: impl AsyncFn() -> Result<(), E>,
) -> Checked {
    let deadline_us = world.now_us() + TIME_MAX_US;
    while let Err(error) = attempt().await {
        if world.now_us() > deadline_us {
            return Err(Violation::new("healing", format!("expected that {expected}: {error:?}")));
        }
        world.sleep(PAUSE_US).await;
    }
    Ok(())
}

async fn has_no_leases(channel: &Channel, machine: MachineId) -> Result<(), String> {
    let listed: Result<pb::LeaseLeasesResponse, Error> =
        channel.administer(machine, "etcdserverpb.Lease/LeaseLeases", &()).await;
    match listed.map(|listed| listed.leases) {
        Ok(leases) if leases.is_empty() => Ok(()),
        other => Err(format!("n{machine} has {other:?}")),
    }
}

async fn is_prompt(channel: &Channel, machine: MachineId) -> Result<(), String> {
    let began_us = channel.world.now_us();
    let reply = liveness::probe(channel, machine).await;
    let took_us = channel.world.now_us() - began_us;
    if reply.is_ok() && took_us <= PROMPT_US {
        return Ok(());
    }
    Err(format!("n{machine} has replied {reply:?} after {took_us} us"))
}

async fn has_caught_up(channel: &Channel, machine: MachineId) -> Result<(), String> {
    let range =
        pb::RangeRequest { serializable: true, ..workloads::range("a".into(), Bytes::new()) };
    match channel.call_as_root(machine, Request::Kv(Op::RequestRange(range))).await {
        Ok(Response::Kv(revision, _)) if revision == channel.world.revision.get() => Ok(()),
        // A learner accepts no login, but a token that a voter gives out now.
        Err(Error::NotSupportedForLearner) => {
            let login = channel.log_in(clients::any_member(&channel.world)).await;
            Err(format!("n{machine} does not accept a new token: {login:?}"))
        }
        other => Err(format!("n{machine} replies {other:?}")),
    }
}

/// The properties check the keys.
async fn read_all(channel: &Channel, machine: MachineId) -> Result<(), Error> {
    let all = Bytes::from_static(b"\0");
    let mut range = pb::RangeRequest { limit: PAGE_KEYS, ..workloads::range(all.clone(), all) };
    while let Response::Kv(_, OpResponse::ResponseRange(page)) =
        channel.call_as_root(machine, Request::Kv(Op::RequestRange(range.clone()))).await?
        && page.more
        && let Some(last) = page.kvs.last()
    {
        range.key = [&last.key[..], b"\0"].concat().into();
    }
    Ok(())
}

async fn agrees(channel: &Channel, machine: MachineId) -> Result<(), String> {
    let failed = |error: Error| format!("n{machine}: {error}");
    read_all(channel, machine).await.map_err(failed)?;
    let request = pb::MemberListRequest { linearizable: true };
    let listed: pb::MemberListResponse = channel
        .administer(machine, "etcdserverpb.Cluster/MemberList", &request)
        .await
        .map_err(failed)?;
    let found =
        listed.members.iter().map(|member| (member.id, &member.peer_urls[0], member.is_learner));
    let expected = channel.world.properties.borrow().logs.membership().seats.clone();
    if found.eq(expected.iter().map(|(id, seat)| (*id, &seat.url, seat.is_learner))) {
        return Ok(());
    }
    Err(format!("n{machine} lists {:?}, expected {expected:?}", listed.members))
}

async fn stop(world: &World) -> Checked {
    world.is_stopping.set(true);
    world.headline(format_args!("all members are stopped"));
    let machines = world.cluster.borrow().supervised();
    for machine in &machines {
        world.cluster.borrow_mut().node(*machine).stage = Stage::Retired;
        members::signal(world, *machine, libc::SIGTERM);
    }
    let deadline_us = world.now_us() + STOP_US;
    while let Some(machine) =
        machines.iter().find(|machine| world.kernel.borrow().is_running(**machine))
    {
        if world.now_us() > deadline_us {
            return Err(Violation::new("healing", format!("n{machine} does not stop")));
        }
        world.sleep(PAUSE_US / 5).await;
    }
    Ok(())
}
