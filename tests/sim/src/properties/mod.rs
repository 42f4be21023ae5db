//! The properties that must hold, one per file. Those of raft have the names of the raft paper.
//!
//! The properties observe the logs and stores of all members, and the calls of all clients.

mod alarms;
mod at_most_once;
mod election_safety;
mod leader_completeness;
mod leases;
mod log_matching;
mod mutual_exclusion;
mod serializability;
mod state_machine_safety;
mod stores;
mod watches;

use backend::Backend;
use mvcc::Mvcc;
use raftpb::{Entry, MemberId};

pub(crate) use log_matching::Mirror;
pub(crate) use serializability::Operation;
pub(crate) use watches::{Delivery, revision_of};

use alarms::Alarms;
use at_most_once::AtMostOnce;
use election_safety::ElectionSafety;
use leader_completeness::LeaderCompleteness;
use leases::Leases;
use log_matching::LogMatching;
use mutual_exclusion::MutualExclusion;
use serializability::Serializability;
use state_machine_safety::StateMachineSafety;
use stores::Stores;

use crate::calls::{Call, Reply};
use crate::model::Model;

/// A violated property.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{property}: {description}")]
pub struct Violation {
    pub property: &'static str,
    /// The observation that violates it.
    pub description: String,
}

impl Violation {
    pub fn new(property: &'static str, description: impl Into<String>) -> Violation {
        Violation { property, description: description.into() }
    }
}

/// The result of a check.
pub(crate) type Checked<T = ()> = Result<T, Violation>;

#[derive(Debug, Default)]
pub(crate) struct Properties {
    elections: ElectionSafety,
    logs: LogMatching,
    leaders: LeaderCompleteness,
    machines: StateMachineSafety,
    requests: AtMostOnce,
    /// The state according to the committed log.
    pub model: Model,
    clients: Serializability,
    leases: Leases,
    pub lock: MutualExclusion,
    pub alarms: Alarms,
    stores: Stores,
    unchecked: &'static [&'static str],
}

impl Properties {
    /// See [`Options::unchecked`](crate::Options::unchecked).
    pub(crate) fn without(unchecked: &'static [&'static str]) -> Properties {
        Properties { unchecked, ..Properties::default() }
    }

    pub(crate) fn elect(&mut self, member: MemberId, term: u64, mirror: &Mirror) -> Checked {
        self.elections.elect(member, term)?;
        self.leaders.elect(member, term, mirror)
    }

    /// A member starts with this log. Returns the mirror of the log.
    pub(crate) fn start(&mut self, begin: u64, entries: &[Entry]) -> Checked<Mirror> {
        let chain = self.leaders.chain_at(begin)?;
        let mut mirror = Mirror::new(begin, chain);
        LogMatching::append(&mut mirror, entries)?;
        self.publish(&mut mirror, entries)?;
        Ok(mirror)
    }

    pub(crate) fn append(&mut self, mirror: &mut Mirror, entries: &[Entry]) -> Checked {
        LogMatching::append(mirror, entries)
    }

    /// Entries leave a member's memory, to its disk or to a peer.
    pub(crate) fn publish(&mut self, mirror: &mut Mirror, entries: &[Entry]) -> Checked {
        match entries.last() {
            Some(last) => self.logs.publish(mirror, last.index, last.term),
            None => Ok(()),
        }
    }

    /// A snapshot replaces a member's log. Returns whether the log had entries after the snapshot.
    pub(crate) fn restore(&mut self, mirror: &mut Mirror, index: u64) -> Checked<bool> {
        let is_inside = mirror.chain_at(index + 1).is_some();
        *mirror = Mirror::new(index, self.leaders.chain_at(index)?);
        Ok(is_inside)
    }

    /// A member in the term `term` has received the information that `entry` is committed.
    pub(crate) fn commit(
        &mut self,
        member: MemberId,
        term: u64,
        entry: &Entry,
        now_us: u64,
    ) -> Checked {
        if self.machines.commit(member, entry)? {
            self.leaders.commit(term, entry);
            self.requests.commit(entry)?;
            if let Some(step) = self.model.apply(entry) {
                self.alarms.commit(&step.request)?;
                unless(self.unchecked, self.leases.commit(step, now_us))?;
            }
        }
        Ok(())
    }

    pub(crate) fn check_applied(&mut self, member: MemberId, entry: &Entry) -> Checked {
        self.machines.check_applied(member, entry)
    }

    /// A client makes a call.
    pub(crate) fn call(&mut self, call: Call, now_us: u64) -> Operation {
        self.leases.call(&call.request);
        self.clients.call(call, now_us, &self.model)
    }

    /// A client receives a reply.
    pub(crate) fn check_reply(
        &mut self,
        operation: &Operation,
        reply: &Reply,
        now_us: u64,
    ) -> Checked {
        self.clients.check(operation, reply, &self.model, self.alarms.may_be_full())?;
        unless(self.unchecked, self.leases.check(operation, reply, now_us))
    }

    /// Checks a store between two entries. Returns how many of its hashes another member has too.
    pub(crate) fn check_store(
        &mut self,
        member: MemberId,
        mvcc: &Mvcc,
        backend: &Backend,
    ) -> Checked<u64> {
        unless(self.unchecked, self.stores.check(member, mvcc, backend, &self.model))
    }

    /// Number of committed entries.
    pub(crate) fn committed(&self) -> u64 {
        self.machines.committed()
    }
}

fn unless<T: Default>(unchecked: &[&str], result: Checked<T>) -> Checked<T> {
    match result {
        Err(violation) if unchecked.contains(&violation.property) => Ok(T::default()),
        result => result,
    }
}
