//! Fairness: while one client runs away or floods a member, the writes of another one succeed, and
//! the runaway is served again after its clean-up.
//!
//! One seed in eight begins with such a client. Its faults begin afterwards, since they would excuse
//! any failure.

use std::cell::Cell;
use std::rc::Rc;

use api::Error;
use futures::future::{join, join_all};
use simkernel::MachineId;

use crate::calls::{REQUEST_BYTES_MAX, Reply, Request};
use crate::clients::{Channel, any_member};
use crate::settings::{OVERLOAD_TO_US, Overload};
use crate::world::World;
use crate::{MILLISECOND_US, SECOND_US, workloads};

/// The members have a leader by then.
const FROM_US: u64 = 5 * SECOND_US;

const VALUE_BYTES: u64 = REQUEST_BYTES_MAX - 1024;
const RUNAWAY_CLIENTS: u64 = 3;

/// The runaway goes on for this many refusals.
const REFUSALS: u64 = 30;

/// Together they exceed the window of a member.
const FLOOD_CLIENTS: u64 = 70;

const PAUSE_US: u64 = 100 * MILLISECOND_US;

pub(crate) async fn run(world: Rc<World>) {
    let Some(overload) = world.settings.overload else { return };
    world.sleep(FROM_US).await;
    let has_ended = Cell::new(false);
    let load = async {
        match overload {
            Overload::Runaway => run_away(&world).await,
            Overload::Flood => flood(&world).await,
        }
        has_ended.set(true);
    };
    join(load, write_next_to_it(&world, &has_ended)).await;
}

async fn write_next_to_it(world: &Rc<World>, has_ended: &Cell<bool>) {
    let channel = Channel::new(world);
    while !has_ended.get() && world.now_us() < OVERLOAD_TO_US {
        // Promptness does not hold next to such a client.
        world.headline(format_args!("a client writes next to the overload"));
        let machine = any_member(world);
        if let Err(error) = put(&channel, machine, "other/lease".to_owned(), 0).await {
            let what = format!("n{machine} fails the write of another client: {error}");
            world.violate("fairness", what);
        }
        world.sleep(PAUSE_US).await;
    }
}

async fn run_away(world: &Rc<World>) {
    let channel = Channel::new(world);
    let sent = Cell::new(0_u64);
    let create = async || {
        let key = format!("runaway/{}", sent.replace(sent.get() + 1));
        put(&channel, any_member(world), key, VALUE_BYTES).await
    };
    let refusals = Cell::new(0);
    let clients = (0..RUNAWAY_CLIENTS).map(async |_| {
        while refusals.get() < REFUSALS && world.now_us() < OVERLOAD_TO_US {
            if create().await.is_err_and(|error| is_limit(&error)) {
                refusals.update(|count| count + 1);
                world.sleep(PAUSE_US).await;
            }
        }
    });
    join_all(clients).await;
    world.reach("runaway stopped");
    // A slow cluster may have left no time for the clean-up.
    let has_time = world.now_us() + 10 * SECOND_US < OVERLOAD_TO_US;
    let delete = workloads::delete("runaway/".into(), "runaway0".into(), false);
    // The properties check these replies, and the next put shows their effect.
    let _ = channel.call_as_root(any_member(world), Request::Kv(delete)).await;
    let _ = channel.call_as_root(any_member(world), Request::Compact(world.revision.get())).await;
    while has_time && let Err(error) = create().await {
        if world.now_us() > OVERLOAD_TO_US {
            return world
                .violate("fairness", format!("after its clean-up, a client gets: {error}"));
        }
        world.sleep(PAUSE_US).await;
    }
}

async fn flood(world: &Rc<World>) {
    let machine = any_member(world);
    let clients = (0..FLOOD_CLIENTS).map(async |client| {
        let channel = Channel::new(world);
        for _ in 0..2 {
            // The properties check the reply.
            let _ = put(&channel, machine, format!("flood/{}", client % 4), VALUE_BYTES).await;
        }
    });
    join_all(clients).await;
    world.reach("flood passed");
}

async fn put(channel: &Channel, machine: MachineId, key: String, padding: u64) -> Reply {
    let unique = channel.world.between(0..u64::MAX);
    let value = format!("{unique:x}{}", "x".repeat(padding as usize));
    channel.call_as_root(machine, Request::Kv(workloads::put(key.into(), value.into(), 0))).await
}

fn is_limit(error: &Error) -> bool {
    error.text().starts_with("quorate: the prefix runaway/")
}
