//! No alarm without a cause. NOSPACE needs a member whose database has been near the quota. CORRUPT
//! has no cause, because no fault changes a record together with its checksum.

use std::collections::BTreeSet;
use std::path::Path;

use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use simkernel::MachineId;
use testplatform::MemDisk;

use crate::calls::{REQUEST_BYTES_MAX, Request};
use crate::cluster::DATABASE;
use crate::logs::membership::Membership;
use crate::violation::{Checked, Violation};

#[derive(Debug, Default)]
pub(crate) struct Alarms {
    quota_bytes: Option<u64>,
    /// The members that have reached the quota. There is no time limit, because the proposal of an
    /// alarm can stay uncommitted for long.
    full: BTreeSet<MachineId>,
}

impl Alarms {
    pub(super) fn new(quota_bytes: Option<u64>) -> Alarms {
        Alarms { quota_bytes, full: BTreeSet::new() }
    }

    /// Looks at the size of a member's database. Must be called at each of its syncs: a new size
    /// counts for the quota only after the sync of the file, or of the directory if it was replaced.
    pub(crate) fn measure(&mut self, machine: MachineId, disk: &MemDisk) {
        let Some(quota_bytes) = self.quota_bytes.filter(|_| !self.full.contains(&machine)) else {
            return;
        };
        // The file itself grows in large steps.
        let written = disk.inode(Path::new(DATABASE)).map(|inode| disk.written(inode.number));
        let size_bytes = written.unwrap_or_default().last().map_or(0, |chunk| chunk.end);
        // One request, and the pages of a commit that is not written yet.
        if size_bytes + REQUEST_BYTES_MAX + quota_bytes / 4 >= quota_bytes {
            self.full.insert(machine);
        }
    }

    /// Whether any member has reached the quota.
    pub(super) fn may_be_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// Called with each newly committed request.
    pub(super) fn commit<'m>(
        &self,
        request: &Request,
        mut memberships: impl Iterator<Item = &'m Membership>,
    ) -> Checked {
        let Request::Alarm(alarm) = request else {
            return Ok(());
        };
        let seat = memberships.find_map(|membership| membership.seats.get(&alarm.member_id));
        let is_full = seat.is_some_and(|seat| self.full.contains(&seat.machine));
        if alarm.action() != AlarmAction::Activate
            || (alarm.alarm() == AlarmType::Nospace && is_full)
        {
            return Ok(());
        }
        Err(Violation::new("alarms", format!("{seat:?} has {:?} without a cause", alarm.alarm())))
    }
}
