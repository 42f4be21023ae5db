//! The workload of leases: a client attaches keys to a lease and renews it, and then revokes or
//! abandons it.

use platform::Rng;

use super::{Context, Workload, requests};
use crate::SECOND_US;
use crate::calls::{Reply, Request, Response};
use crate::properties::trusted_us;
use crate::violation::Checked;

#[derive(Default)]
pub(super) struct Leases {
    session: Session,
}

/// The lease of a client.
#[derive(Default)]
pub(super) struct Session {
    pub lease: i64,
    /// The client may rely on the lease until then; 0 if it has none.
    pub until_us: u64,
    /// The time of the last grant or renewal that was sent.
    sent_us: u64,
}

impl Workload for Leases {
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request> {
        if context.rng.one_in(30) {
            self.session.abandon();
        }
        if let Some(request) = self.session.due_request(context) {
            return Some(request);
        }
        if context.rng.one_in(15) {
            return Some(self.session.revoke());
        }
        // Other clients write these keys too, so they move between leases.
        let key = requests::any_key(context);
        Some(Request::Kv(requests::put(key, requests::value(context, 0), self.session.lease)))
    }

    fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        self.session.on_reply(reply, context);
        // Now and then the next renewal comes about when the lease ends.
        let is_late = context.rng.one_in(12) && self.session.until_us > context.now_us;
        let late_us = if is_late { self.session.until_us - context.now_us } else { 0 };
        Ok(late_us + context.rng.below(SECOND_US))
    }
}

impl Session {
    /// A grant if there is no lease, or a renewal if a third of the TTL has passed.
    pub(super) fn due_request(&mut self, context: &mut Context<'_>) -> Option<Request> {
        let ttl = context.settings.lease_ttl_seconds;
        if self.until_us > context.now_us + ttl.unsigned_abs() * SECOND_US * 2 / 3 {
            return None;
        }
        self.sent_us = context.now_us;
        if self.until_us > 0 {
            return Some(Request::LeaseKeepAlive(self.lease));
        }
        // A new ID for each attempt, because one that has timed out may still succeed.
        self.lease = 1 + (context.rng.next_u64() >> 16) as i64;
        Some(Request::LeaseGrant { id: self.lease, ttl })
    }

    /// Takes any reply of its client.
    pub(super) fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) {
        match reply {
            Ok(Response::Ttl(0)) => {
                context.counters.reach("renewal of an expired lease");
                self.abandon();
            }
            Ok(Response::Ttl(seconds)) => {
                self.until_us = self.sent_us + trusted_us(*seconds);
            }
            _ => {}
        }
    }

    /// Ends the session, whatever becomes of the request.
    pub(super) fn revoke(&mut self) -> Request {
        self.abandon();
        Request::LeaseRevoke(self.lease)
    }

    /// Leaves the lease to expire, as a client that crashes does.
    pub(super) fn abandon(&mut self) {
        self.until_us = 0;
    }
}
