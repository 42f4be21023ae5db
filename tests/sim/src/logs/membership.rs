//! A model of the membership. It shares no code with the product.

use std::collections::{BTreeMap, BTreeSet};

use raftpb::Entry;
use raftpb::conf::{Change, check_conf_change};
use simkernel::MachineId;

use crate::cluster::machine_of;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    /// By member ID.
    pub seats: BTreeMap<u64, Seat>,
    pub removed: BTreeSet<MachineId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seat {
    pub machine: MachineId,
    pub url: String,
    pub is_learner: bool,
}

impl Membership {
    /// A change of an unknown member has no effect.
    pub(super) fn apply(&mut self, entry: &Entry) {
        let Ok(Some((_, change))) = check_conf_change(entry) else { return };
        let id = change.id().0;
        let is_learner = matches!(change, Change::AddLearner(_));
        match (change, self.seats.get_mut(&id)) {
            (Change::Add(member) | Change::AddLearner(member), None) => {
                let url = member.peer_urls[0].clone();
                self.seats.insert(id, Seat { machine: machine_of(&url), url, is_learner });
            }
            (Change::Promote(_), Some(seat)) => seat.is_learner = false,
            (Change::Update { peer_urls, .. }, Some(seat)) => seat.url = peer_urls[0].clone(),
            (Change::Remove(_), Some(seat)) => {
                self.removed.insert(seat.machine);
                self.seats.remove(&id);
            }
            _ => {}
        }
    }

    pub(crate) fn voters(&self) -> Vec<MachineId> {
        let voters = self.seats.values().filter(|seat| !seat.is_learner);
        voters.map(|seat| seat.machine).collect()
    }

    /// The IDs of the voters and of the learners, in ascending order.
    pub(crate) fn ids(&self) -> [Vec<u64>; 2] {
        [false, true].map(|is_learner| {
            let seats = self.seats.iter().filter(|(_, seat)| seat.is_learner == is_learner);
            seats.map(|(id, _)| *id).collect()
        })
    }

    pub(crate) fn id_of(&self, machine: MachineId) -> Option<u64> {
        self.seats.iter().find(|(_, seat)| seat.machine == machine).map(|(id, _)| *id)
    }

    /// Whether a majority of the voters counts.
    pub(crate) fn has_quorum(&self, counts: impl Fn(MachineId) -> bool) -> bool {
        let voters = self.voters();
        voters.iter().filter(|voter| counts(**voter)).count() > voters.len() / 2
    }
}
