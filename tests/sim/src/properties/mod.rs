//! The properties that are checked against the model, one per file. `logs` checks those of raft,
//! `members` the exits and log lines, `operator` the quorum, and `liveness`, `promptness`, `repairs` and
//! `healing` the progress.
//!
//! An observation waits until an entry is committed that was first synced after it. Then the model
//! executes the entries from before the observation, and the observation is checked. So each check
//! sees the model as it was at the time of its observation.

mod alarms;
mod at_most_once;
mod hashes;
mod leases;
mod mutual_exclusion;
mod rejections;
mod serializability;
mod stores;
mod watches;

use std::collections::{BTreeMap, VecDeque};

use api::etcdserverpb as pb;
use simkernel::MachineId;
use testplatform::MemDisk;

use self::alarms::Alarms;
use self::at_most_once::AtMostOnce;
use self::hashes::Hashes;
use self::leases::Leases;
pub(crate) use self::leases::trusted_us;
use self::mutual_exclusion::MutualExclusion;
use self::rejections::Rejections;
use self::serializability::{Operation, Serializability};
use self::watches::Delivery;
pub(crate) use self::watches::revision_of;
use crate::calls::{Call, Reply};
use crate::logs::Logs;
use crate::model::Model;
use crate::violation::{Checked, Violation};

/// Something that a client or a member has done. Calls and watches have numbers.
pub(crate) enum Observation {
    Call(u64, Call),
    Reply(u64, Reply),
    WatchBegins(u64, pb::WatchCreateRequest),
    /// From this revision on.
    WatchResumes(u64, i64),
    WatchResponse(u64, pb::WatchResponse),
    /// The cluster has been quiet for a while.
    WatchIsComplete(u64),
    Hash(MachineId, pb::HashKvResponse),
    /// The disk of a member that has ended, or one with its backup.
    Store {
        machine: MachineId,
        disk: MemDisk,
        revision_min: i64,
        /// A fault has damaged this very file.
        may_be_damaged: bool,
    },
    /// A member campaigns with these voters and learners, and must know the change at `known`.
    Campaign {
        machine: MachineId,
        members: [Vec<u64>; 2],
        known: u64,
    },
}

#[derive(Default)]
pub(crate) struct Properties {
    pub logs: Logs,
    pub lock: MutualExclusion,
    pub alarms: Alarms,
    /// With their times.
    waiting: VecDeque<(u64, Observation)>,
    last_number: u64,
    model: Model,
    /// The index of the last entry that the model has executed.
    executed: u64,
    operations: BTreeMap<u64, Operation>,
    deliveries: BTreeMap<u64, Delivery>,
    requests: AtMostOnce,
    clients: Serializability,
    leases: Leases,
    hashes: Hashes,
    rejections: Rejections,
    unchecked: &'static [&'static str],
}

impl Properties {
    /// See [`Options::unchecked`](crate::Options::unchecked).
    pub(crate) fn new(quota_bytes: Option<u64>, unchecked: &'static [&'static str]) -> Properties {
        Properties { alarms: Alarms::new(quota_bytes), unchecked, ..Properties::default() }
    }

    /// A number for a call or a watch.
    pub(crate) fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The revision of the last compaction that is known.
    pub(crate) fn compacted(&self) -> i64 {
        self.model.latest().compacted
    }

    pub(crate) fn observe(&mut self, now_us: u64, observation: Observation) {
        self.waiting.push_back((now_us, observation));
    }

    /// See [`Logs::on_sync`]. Checks the observations that need to wait no longer.
    pub(crate) fn on_sync(
        &mut self,
        machine: MachineId,
        disk: &MemDisk,
        file: Option<u64>,
        now_us: u64,
    ) -> Checked {
        self.logs.on_sync(machine, disk, file, now_us)?;
        while self.executed < self.logs.committed() {
            let (_, synced_us) = self.logs.entry(self.executed + 1);
            self.check_before(synced_us)?;
            let executed = self.execute_next();
            self.conclude(executed, synced_us)?;
        }
        Ok(())
    }

    /// Checks the observations before this time. The model must have all entries from before it.
    pub(crate) fn check_before(&mut self, until_us: u64) -> Checked {
        while let Some((at_us, observation)) = self.waiting.pop_front_if(|(us, _)| *us < until_us) {
            let checked = self.check(observation, at_us);
            self.conclude(checked, at_us)?;
        }
        Ok(())
    }

    fn conclude(&self, checked: Checked, at_us: u64) -> Checked {
        match checked {
            Err(violation) if !self.unchecked.contains(&violation.property) => {
                Err(Violation { at_us: Some(at_us), ..violation })
            }
            _ => Ok(()),
        }
    }

    fn execute_next(&mut self) -> Checked {
        self.executed += 1;
        let (entry, synced_us) = self.logs.entry(self.executed);
        self.requests.commit(entry)?;
        let Some(step) = self.model.apply(entry) else { return Ok(()) };
        self.alarms.commit(&step.request, self.logs.memberships_from(0))?;
        self.rejections.commit(step)?;
        self.leases.commit(step, synced_us)
    }

    fn check(&mut self, observation: Observation, at_us: u64) -> Checked {
        let model = &self.model;
        let deliveries = &mut self.deliveries;
        let unknown = "a watch begins before anything else happens to it";
        match observation {
            Observation::Call(number, call) => {
                self.leases.call(&call.request);
                self.operations.insert(number, self.clients.call(call, at_us, model));
                Ok(())
            }
            Observation::Reply(number, reply) => {
                let operation = self.operations.remove(&number).expect("a reply follows its call");
                let may_be_full = self.alarms.may_be_full();
                let position = self.clients.check(&operation, &reply, model, may_be_full)?;
                if position > 0 {
                    self.logs.check_durable(model.step(position).index, at_us)?;
                }
                self.rejections.check(&operation.call.request, &reply)?;
                self.leases.check(&operation, &reply, at_us)
            }
            Observation::WatchBegins(number, request) => {
                deliveries.insert(number, Delivery::new(&request));
                Ok(())
            }
            Observation::WatchResumes(number, start) => {
                deliveries.get_mut(&number).expect(unknown).resume(start, model)
            }
            Observation::WatchResponse(number, response) => {
                deliveries.get_mut(&number).expect(unknown).check(&response, model)
            }
            Observation::WatchIsComplete(number) => deliveries[&number].check_complete(model),
            Observation::Hash(machine, hash) => self.hashes.check(machine, &hash, model),
            Observation::Store { machine, disk, revision_min, may_be_damaged } => {
                stores::check(machine, disk, revision_min, may_be_damaged, model)
            }
            Observation::Campaign { machine, members, known } => {
                if self.logs.memberships_from(known).any(|recent| recent.ids() == members) {
                    return Ok(());
                }
                let what = format!(
                    "n{machine} campaigns with {members:x?}, although its log has two later changes"
                );
                Err(Violation::new("raft", what))
            }
        }
    }
}
