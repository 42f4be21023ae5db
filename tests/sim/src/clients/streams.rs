//! The task of a client with a watch stream. During the faults it stalls and changes its member at
//! random. Otherwise it gives up a stream only as a real client does: if it ends, or if its
//! connection does not answer a ping.

use std::rc::Rc;

use api::Error;
use api::etcdserverpb as pb;
use simkernel::MachineId;

use super::channel::Channel;
use super::connection::{Connection, Requests, Responses};
use super::{RETRY_US, any_member, with_context};
use crate::workloads::Watcher;
use crate::world::World;
use crate::{Breakage, SECOND_US};

/// Longer than the shortest time between two pings that a member tolerates.
const PING_PAUSE_US: u64 = 6 * SECOND_US;
const PING_TIMEOUT_US: u64 = 3 * SECOND_US;

/// The time between two random decisions of the client.
const TURN_US: u64 = SECOND_US / 2;

/// Longest time for which it does not read.
const STALL_US: u64 = 12 * SECOND_US;

pub(super) async fn watch(channel: Channel) {
    let world = &channel.world;
    let mut watcher = Watcher::default();
    let mut checks = 0;
    world.sleep(SECOND_US).await;
    loop {
        let machine = any_member(world);
        let ended = read_stream(&channel, machine, &mut watcher, &mut checks).await;
        world.line(format_args!("a watch stream of n{machine} ends: {ended:?}"));
        if matches!(ended, Err(Error::InvalidAuthToken | Error::UserEmpty)) {
            // If this fails, so does the next stream.
            let _ = channel.log_in(machine).await;
        }
        check_if_asked(world, &watcher, &mut checks);
        world.sleep(RETRY_US).await;
    }
}

async fn read_stream(
    channel: &Channel,
    machine: MachineId,
    watcher: &mut Watcher,
    checks: &mut u64,
) -> Result<(), Error> {
    let world = &channel.world;
    let is_narrow = world.has_faults() && world.one_in(2);
    let window_bytes = if is_narrow { 1 << 10 } else { 64 << 10 };
    let (_connection, mut pings, mut requests, mut responses) =
        open_stream(world, machine, window_bytes).await?;
    with_context(world, |context| watcher.connect(context));
    let mut pinged_us = world.now_us();
    let mut turn_us = world.now_us();
    loop {
        for request in watcher.take_requests() {
            world.line(format_args!("a watcher sends n{machine} {request:?}"));
            requests.send(&pb::WatchRequest { request_union: Some(request) }, false);
        }
        let wait_us = (turn_us + TURN_US).saturating_sub(world.now_us());
        if let Some(response) = world.within(wait_us, responses.next()).await {
            take(world, machine, watcher, response?.ok_or(Error::Stopped)?)?;
            continue;
        }
        turn_us = world.now_us();
        check_if_asked(world, watcher, checks);
        if turn_us > pinged_us + PING_PAUSE_US {
            pinged_us = turn_us;
            let answer = world.within(PING_TIMEOUT_US, pings.ping(h2::Ping::opaque())).await;
            answer.ok_or(Error::Timeout)?.map_err(|_| Error::Stopped)?;
        }
        if !world.has_faults() {
            // A member that does not know of its removal keeps its streams. Through a narrow window,
            // large events take longer than the healing.
            if is_narrow || world.properties.borrow().logs.membership().removed.contains(&machine) {
                return Ok(());
            }
        } else if world.one_in(40) {
            return Ok(());
        } else if world.one_in(25) {
            world.reach("watcher stalled");
            world.sleep(world.between(0..STALL_US)).await;
        } else {
            with_context(world, |context| watcher.disturb(context));
        }
    }
}

/// A client that watches all keys, reads nothing for this time, and then catches up.
pub(super) async fn watch_late(
    world: &Rc<World>,
    machine: MachineId,
    sleep_us: u64,
) -> Result<(), Error> {
    let (_connection, _pings, mut requests, mut responses) =
        open_stream(world, machine, 64 << 10).await?;
    let mut watcher = with_context(world, Watcher::of_all_keys);
    with_context(world, |context| watcher.connect(context));
    for request in watcher.take_requests() {
        requests.send(&pb::WatchRequest { request_union: Some(request) }, false);
    }
    world.sleep(sleep_us).await;
    let end_us = world.now_us() + sleep_us;
    while world.has_faults() && world.now_us() < end_us {
        if let Some(response) = world.within(TURN_US, responses.next()).await {
            take(world, machine, &mut watcher, response?.ok_or(Error::Stopped)?)?;
        }
    }
    Ok(())
}

/// Opens a stream as root, on a connection of its own, which the caller must keep.
async fn open_stream(
    world: &Rc<World>,
    machine: MachineId,
    window_bytes: u32,
) -> Result<(Connection, h2::PingPong, Requests, Responses), Error> {
    let opened = Connection::open(world, machine, window_bytes, world.one_in(2));
    let opened = world.within(PING_TIMEOUT_US, opened);
    let (connection, pings) = opened.await.ok_or(Error::Timeout)??;
    let token = world.root.borrow().as_ref().map(|login| login.token.clone());
    let (requests, responses) =
        connection.call("etcdserverpb.Watch/Watch", token.as_deref(), None).await?;
    Ok((connection, pings, requests, responses))
}

fn take(
    world: &World,
    machine: MachineId,
    watcher: &mut Watcher,
    response: pb::WatchResponse,
) -> Result<(), Error> {
    world.line(format_args!(
        "watch {} gets {} events from n{machine} at {} {}",
        response.watch_id,
        response.events.len(),
        response.header.map_or(0, |header| header.revision),
        response.cancel_reason,
    ));
    let is_broken = world.options.breakage == Breakage::DroppedEvents;
    if is_broken && !response.events.is_empty() && world.one_in(10) {
        return Ok(());
    }
    let is_damaged = response.cancel_reason.contains(&Error::Damaged.to_string());
    match with_context(world, |context| watcher.on_response(response, context)) {
        Ok(_) if is_damaged => {
            world.reach("watch cancelled for damage");
            Err(Error::Damaged)
        }
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::InvalidAuthToken),
        Err(violation) => {
            world.check(Err(violation));
            Ok(())
        }
    }
}

/// `checks` is the number of requests for a check that this client has followed.
fn check_if_asked(world: &World, watcher: &Watcher, checks: &mut u64) {
    if std::mem::replace(checks, world.watch_checks.get()) != *checks {
        with_context(world, |context| watcher.expect_complete(context));
    }
}
