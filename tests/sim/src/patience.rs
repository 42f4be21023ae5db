//! Patience: a call that a member could have answered within its deadline is not rejected, unless its
//! client is served elsewhere.
//!
//! Only etcd's Go client goes elsewhere by itself. If it has no other endpoint, it makes 100 attempts
//! here, and these must last as long as its call would have waited.

use simkernel::MachineId;

use crate::MILLISECOND_US;
use crate::calls::Request;
use crate::world::World;

/// A hundredth of the request timeout.
const ATTEMPT_US_MIN: u64 = 70 * MILLISECOND_US;

/// Checks a call that a member has rejected after `took_us`.
pub(crate) fn check(
    world: &World,
    machine: MachineId,
    is_go: bool,
    request: &Request,
    took_us: u64,
) {
    world.reach("rejection checked");
    // A member with a damaged database cannot answer. It rejects a call when its time has passed.
    let has_waited = took_us >= 100 * ATTEMPT_US_MIN * 9 / 10
        && world.cluster.borrow().nodes[&machine].damage.has_occurred;
    if !(has_waited || is_go && took_us >= ATTEMPT_US_MIN) {
        let client = if is_go { "the Go client" } else { "a client that repeats nothing" };
        world.violate(
            "patience",
            format!("n{machine} rejects {request} of {client} after {took_us} us"),
        );
    }
}
