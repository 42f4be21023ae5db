//! The properties that must hold, one per file. Those of raft have the names of the raft paper.
//!
//! The properties observe the states of all members.

mod at_most_once;
mod election_safety;
mod leader_completeness;
mod leases;
mod linearizability;
mod log_matching;
mod model;
mod state_machine_safety;

use raftpb::{Entry, MemberId};

pub(crate) use linearizability::{CheckedResponse, ClientRequest, Operation};
pub(crate) use log_matching::Mirror;

use at_most_once::AtMostOnce;
use election_safety::ElectionSafety;
use leader_completeness::LeaderCompleteness;
use leases::Leases;
use linearizability::Linearizability;
use log_matching::LogMatching;
use model::Model;
use state_machine_safety::StateMachineSafety;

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
    /// The keys according to the committed log.
    pub model: Model,
    clients: Linearizability,
    leases: Leases,
}

impl Properties {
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
            self.leases.commit(entry, now_us)?;
            self.leaders.commit(term, entry);
            self.requests.commit(entry)?;
            self.model.apply(entry);
        }
        Ok(())
    }

    pub(crate) fn check_applied(&mut self, member: MemberId, entry: &Entry) -> Checked {
        self.machines.check_applied(member, entry)
    }

    /// A client sends a request.
    pub(crate) fn send_request(&mut self, request: ClientRequest) -> Operation {
        self.clients.send_request(request)
    }

    /// A client receives a response.
    pub(crate) fn check_response(
        &mut self,
        operation: &Operation,
        answer: &CheckedResponse,
    ) -> Checked {
        self.clients.check_response(operation, answer, &self.model)
    }

    /// The holder of `lease` may rely on it until `until_us`.
    pub(crate) fn lease_valid_until(&mut self, lease: i64, until_us: u64) -> Checked {
        self.leases.valid_until(lease, until_us)
    }

    /// Number of committed entries.
    pub(crate) fn committed(&self) -> u64 {
        self.machines.committed()
    }
}
