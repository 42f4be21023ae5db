//! Promptness: while all members are healthy and nothing happens to them, each call is answered
//! without a delay. This finds a lost wake-up, which the next call would otherwise hide.

use api::etcdserverpb::request_op::Request as Op;
use simkernel::MachineId;

use crate::calls::Request;
use crate::world::World;
use crate::{MILLISECOND_US, SECOND_US};

/// The connections between members have recovered after this time.
const CALM_AFTER_US: u64 = 8 * SECOND_US;

/// A tick of raft, and some more.
const PROMPT_US: u64 = 150 * MILLISECOND_US;

/// The beginning of a call.
pub(crate) struct Stopwatch {
    began_us: u64,
    stalled_ns: u64,
}

impl Stopwatch {
    /// `None` unless the cluster is calm.
    pub(crate) fn start(world: &World, machine: MachineId) -> Option<Stopwatch> {
        let began_us = world.now_us();
        let stalled_ns = world.kernel.borrow().stalled_ns();
        let served_us = world.cluster.borrow().nodes[&machine].served_us;
        // Otherwise it may still be catching up, which has the bound of liveness.
        let has_served =
            |calm_us: &u64| served_us.iter().all(|us| us + CALM_AFTER_US / 2 > *calm_us);
        calm_since_us(world).filter(has_served).map(|_| Stopwatch { began_us, stalled_ns })
    }

    /// Checks the time of a successful call. It may have waited for all stalls meanwhile, for one
    /// from before on each member, and for its packets and syncs behind those of other calls.
    pub(crate) fn check(&self, world: &World, machine: MachineId, request: &Request) {
        // Its response may need many round trips.
        if matches!(request, Request::Kv(Op::RequestRange(range)) if !range.range_end.is_empty()) {
            return;
        }
        let settings = &world.settings;
        let stalled_us = (world.kernel.borrow().stalled_ns() - self.stalled_ns) / 1000;
        let allowed_us = PROMPT_US
            + stalled_us
            + 2 * settings.stall_us
            + 12 * (settings.sync_us + settings.delay_us);
        let took_us = world.now_us() - self.began_us;
        if took_us > allowed_us && calm_since_us(world).is_some_and(|us| us <= self.began_us) {
            let what =
                format!("n{machine} needs {took_us} us for {request}, although nothing is wrong");
            world.violate("promptness", what);
        }
    }

    /// A member has sent its client away. Only long stalls of threads can add up to a reason.
    pub(crate) fn check_rejection(&self, world: &World, machine: MachineId) {
        let is_calm = calm_since_us(world).is_some_and(|us| us <= self.began_us);
        if is_calm && world.settings.stall_us < PROMPT_US {
            let what = format!("n{machine} has withdrawn, although nothing is wrong");
            world.violate("promptness", what);
        }
    }
}

/// Since when the effects of all faults, changes and elections are over.
pub(crate) fn calm_since_us(world: &World) -> Option<u64> {
    let cluster = world.cluster.borrow();
    let mut since_us = world.trace.borrow().last_headline_us();
    for machine in cluster.supervised() {
        since_us = since_us.max(cluster.healthy_since_us(machine)?);
    }
    Some(since_us + CALM_AFTER_US)
        .filter(|us| *us <= world.now_us() && cluster.conditions.is_empty())
}
