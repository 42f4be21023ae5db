//! No alarm without a cause. NOSPACE needs a member whose database has been within one request of
//! the quota. CORRUPT has no cause, because no fault damages data.

use std::collections::BTreeSet;

use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use raftpb::MemberId;

use super::{Checked, Violation};
use crate::calls::{REQUEST_BYTES_MAX, Request};

#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// The members that have reached the quota. There is no time limit, because the proposal of an
    /// alarm can stay uncommitted for long.
    full: BTreeSet<MemberId>,
}

impl Alarms {
    /// Called whenever the size of a database may have changed.
    pub(crate) fn observe(&mut self, member: MemberId, size_bytes: u64, quota_bytes: Option<u64>) {
        if quota_bytes.is_some_and(|quota| size_bytes + REQUEST_BYTES_MAX >= quota) {
            self.full.insert(member);
        }
    }

    /// Whether any member has reached the quota.
    pub(super) fn may_be_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// Called with each newly committed request.
    pub(super) fn commit(&self, request: &Request) -> Checked {
        let Request::Alarm(alarm) = request else {
            return Ok(());
        };
        let member = MemberId(alarm.member_id);
        let has_cause = alarm.alarm() == AlarmType::Nospace && self.full.contains(&member);
        if alarm.action() != AlarmAction::Activate || has_cause {
            return Ok(());
        }
        Err(Violation::new("alarms", format!("{member} has {:?} without a cause", alarm.alarm())))
    }
}
