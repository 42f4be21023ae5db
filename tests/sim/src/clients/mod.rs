//! The tasks that run the workloads: to which member a call or a watch stream goes, and when it is
//! given up.

mod backups;
mod channel;
mod connection;
mod methods;
mod streams;

use std::ops::Range;
use std::rc::Rc;

use api::etcdserverpb as pb;
use futures::future::{join, join_all};
use simkernel::MachineId;

pub(crate) use self::channel::Channel;
use crate::calls::{Request, is_transient};
use crate::properties::Observation;
use crate::workloads::{self, Client, Context};
use crate::world::World;
use crate::{CLIENTS_TO_US, MILLISECOND_US, SECOND_US};

/// Clients with a watch stream.
const WATCHERS: usize = 3;

const RENEWING_CLIENTS: usize = 8;

/// Together they hold more than the smallest memory of a member allows its clients.
const SLEEPING_WATCHERS: usize = 16;

/// The deletion of so many is larger than one message of a watch may be.
const LARGE_VALUES: usize = 100;

/// Shortest time until a client tries again after a member could not serve it.
const RETRY_US: u64 = 100 * MILLISECOND_US;

/// Longest time between two comparisons of the members' hashes.
const HASH_PAUSE_US: u64 = 12 * SECOND_US;

/// Starts all clients.
pub(crate) fn start(world: &Rc<World>) {
    // Calls of several clients share a connection.
    let channels = [Channel::new(world), Channel::new(world)];
    for (client, channel) in
        workloads::clients(&world.settings).into_iter().zip(channels.iter().cycle())
    {
        world.spawn(make_calls(channel.clone(), client));
    }
    for _ in 0..WATCHERS {
        world.spawn(streams::watch(channels[0].clone()));
    }
    world.spawn(backups::take_often(channels[0].clone()));
    world.spawn(compare_hashes_often(channels[1].clone()));
}

/// Starts many clients at once that make a few calls each, without pauses, to this member or to any.
pub(crate) fn burst(world: &Rc<World>, machine: Option<MachineId>, clients: u64, calls: u64) {
    if !world.has_faults() {
        return;
    }
    let channel = Channel::new(world);
    world.headline(format_args!("{clients} clients make {calls} calls each"));
    let only_puts = world.one_in(3);
    if world.one_in(3) {
        world.spawn(backups::take(channel.clone(), machine.unwrap_or_else(|| any_member(world))));
    }
    for _ in 0..clients {
        let mut client = workloads::burst_client(world.root.borrow().clone(), only_puts);
        let channel = channel.clone();
        world.spawn(async move {
            for _ in 0..calls {
                make_call(&channel, &mut client, machine).await;
            }
        });
    }
}

/// Many watchers of one member read nothing while large values are written and deleted, so that a
/// member with little memory drops their events, and reads them again later.
pub(crate) async fn oversleep(world: &Rc<World>, machine: MachineId) {
    world.headline(format_args!("{SLEEPING_WATCHERS} watchers of n{machine} do not read"));
    let sleep_us = world.between(2 * SECOND_US..5 * SECOND_US);
    let watchers = (0..SLEEPING_WATCHERS).map(|_| streams::watch_late(world, machine, sleep_us));
    let writes = async {
        world.sleep(RETRY_US).await;
        let channel = Channel::new(world);
        let mut client = workloads::filling_client(world.root.borrow().clone(), LARGE_VALUES);
        for _ in 0..=LARGE_VALUES {
            if world.has_faults() {
                make_call(&channel, &mut client, Some(machine)).await;
            }
        }
    };
    join(join_all(watchers), writes).await;
}

/// Starts clients that get a lease now, renew it once at this member after such a time, and abandon it.
/// So each shows whether that one renewal holds.
pub(crate) fn renew_once(world: &Rc<World>, machine: MachineId, after_us: Range<u64>) {
    let channel = Channel::new(world);
    for _ in 0..RENEWING_CLIENTS {
        let channel = channel.clone();
        let pause_us = world.between(after_us.clone());
        world.spawn(async move {
            let world = &channel.world;
            let id = world.between(1..1 << 48) as i64;
            let grant = Request::LeaseGrant { id, ttl: world.pick(&[2, 8, 12]) };
            if channel.call_as_root(any_member(world), grant).await.is_ok() {
                world.sleep(pause_us).await;
                // The properties check the reply.
                let _ = channel.call_as_root(machine, Request::LeaseKeepAlive(id)).await;
            }
        });
    }
}

/// Sends a transaction that a member with damaged records can only begin.
pub(crate) fn read_between_puts(world: &Rc<World>, machine: MachineId) {
    let channel = Channel::new(world);
    let request = Request::Kv(with_context(world, workloads::read_between_puts));
    // The properties check the reply.
    world.spawn(async move { drop(channel.call_as_root(machine, request).await) });
}

/// Has the properties compare the hashes of all members for a revision. Returns how many have one.
pub(crate) async fn compare_hashes(
    channel: &Channel,
    machines: &[MachineId],
    revision: i64,
) -> usize {
    let hashes = machines.iter().map(async |machine| {
        let request = pb::HashKvRequest { revision };
        let hash = channel.administer(*machine, "etcdserverpb.Maintenance/HashKV", &request).await;
        channel.world.observe(Observation::Hash(*machine, hash.ok()?));
        Some(())
    });
    join_all(hashes).await.into_iter().flatten().count()
}

/// Any member, also one that is down.
pub(crate) fn any_member(world: &World) -> MachineId {
    let supervised = world.cluster.borrow().supervised();
    if supervised.is_empty() { 1 } else { world.pick(&supervised) }
}

async fn make_calls(channel: Channel, mut client: Client) {
    let world = &channel.world;
    let mut pause_us = world.between(SECOND_US..2 * SECOND_US);
    while world.now_us() + pause_us < CLIENTS_TO_US {
        world.sleep(pause_us).await;
        pause_us = make_call(&channel, &mut client, None).await;
    }
}

/// Returns the pause before the next call.
async fn make_call(channel: &Channel, client: &mut Client, machine: Option<MachineId>) -> u64 {
    let world = &channel.world;
    let Some(call) = with_context(world, |context| client.next(context)) else {
        return CLIENTS_TO_US;
    };
    let required = client
        .member()
        .and_then(|id| Some(world.properties.borrow().logs.membership().seats.get(&id.0)?.machine));
    let reply = channel.call(required.or(machine).unwrap_or_else(|| any_member(world)), call).await;
    let pause_us = with_context(world, |context| client.on_reply(&reply, context));
    let least_us = if reply.as_ref().is_err_and(is_transient) { RETRY_US } else { 0 };
    let pause_us = pause_us.map_err(|violation| world.check(Err(violation)));
    pause_us.unwrap_or(0).max(least_us)
}

async fn compare_hashes_often(channel: Channel) {
    let world = &channel.world;
    while world.has_faults() {
        world.sleep(world.between(0..HASH_PAUSE_US)).await;
        // A member has stored the hash of a compaction, and computes any other.
        let compacted = world.properties.borrow().compacted();
        let revision = if world.one_in(2) { compacted.max(1) } else { world.revision.get() };
        let machines = world.cluster.borrow().supervised();
        if compare_hashes(&channel, &machines, revision).await > 1 {
            world.reach("hashes compared");
        }
    }
}

fn with_context<T>(world: &World, act: impl FnOnce(&mut Context<'_>) -> T) -> T {
    act(&mut Context {
        now_us: world.now_us(),
        settings: &world.settings,
        rng: &mut world.rng.borrow_mut(),
        properties: &mut world.properties.borrow_mut(),
        counters: &mut world.counters.borrow_mut(),
        revision: &world.revision,
    })
}
