//! Leases: a granted or renewed lease exists for its whole TTL, regardless of changes of the
//! leadership, unless its holder revokes it.
//!
//! The TTL begins with the holder's request. If a lease behind a lock were revoked earlier, two
//! clients would hold the lock.

use std::collections::{BTreeMap, BTreeSet};

use super::Operation;
use crate::SECOND_US;
use crate::calls::{Reply, Request, Response};
use crate::model::Step;
use crate::settings::DRIFT_PPM_MAX;
use crate::violation::{Checked, Violation};

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The end of the time for which the holder of each lease may rely on it.
    until_us: BTreeMap<i64, u64>,
    revoked: BTreeSet<i64>,
}

impl Leases {
    /// Called when a client sends a request.
    pub(super) fn call(&mut self, request: &Request) {
        if let Request::LeaseRevoke(lease) = request {
            self.until_us.remove(lease);
        }
    }

    /// Called when a client receives a reply.
    pub(super) fn check(&mut self, operation: &Operation, reply: &Reply, now_us: u64) -> Checked {
        let (lease, seconds) = match (&operation.call.request, reply) {
            (Request::LeaseKeepAlive(id), Ok(Response::Ttl(0))) => {
                return self.check_ended(*id, now_us);
            }
            (
                Request::LeaseGrant { id, .. } | Request::LeaseKeepAlive(id),
                Ok(Response::Ttl(seconds)),
            ) => (*id, *seconds),
            _ => return Ok(()),
        };
        let until_us = self.until_us.entry(lease).or_default();
        *until_us = (operation.sent_us + trusted_us(seconds)).max(*until_us);
        // A slow member may send its response after the lease has expired.
        if self.revoked.contains(&lease) { self.check_ended(lease, now_us) } else { Ok(()) }
    }

    /// Called with each new step of the model.
    pub(super) fn commit(&mut self, step: &Step, now_us: u64) -> Checked {
        let (Request::LeaseRevoke(lease), Ok(_)) = (&step.request, &step.reply) else {
            return Ok(());
        };
        self.revoked.insert(*lease);
        self.check_ended(*lease, now_us)
    }

    fn check_ended(&self, lease: i64, now_us: u64) -> Checked {
        match self.until_us.get(&lease) {
            Some(until_us) if *until_us > now_us => {
                Err(violation(lease, &format!("is gone {} us before its end", until_us - now_us)))
            }
            _ => Ok(()),
        }
    }
}

/// The time for which a client may rely on a TTL, since the clock of a member may be fast.
pub(crate) fn trusted_us(ttl_seconds: i64) -> u64 {
    ttl_seconds.unsigned_abs() * (SECOND_US - DRIFT_PPM_MAX)
}

fn violation(lease: i64, description: &str) -> Violation {
    Violation::new("leases", format!("lease {lease} {description}"))
}
