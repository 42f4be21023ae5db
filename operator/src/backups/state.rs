//! The condition `Ready` of a backup or a schedule, and the facts about clusters and times that
//! decide it.

use std::fmt::Debug;

use crd::{Condition, ConditionStatus, ConditionType, QuorateCluster, Reason, Time};
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt as _};

/// The API server accepts Events with 1024 bytes of text. Longer messages are cut.
const MESSAGE_BYTES_MAX: usize = 1000;

/// The reason and the message of the condition `Ready`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct State {
    pub(super) reason: Reason,
    pub(super) message: String,
}

impl State {
    pub(super) fn new(reason: Reason, message: impl Into<String>) -> Self {
        let mut message: String = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self { reason, message }
    }

    /// A suspended schedule is as its spec requests, and so is that of a hibernated cluster.
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.reason, Reason::BackupCompleted | Reason::Suspended | Reason::Hibernated)
    }

    pub(super) fn is_failure(&self) -> bool {
        !self.is_ready() && !matches!(self.reason, Reason::BackupPending | Reason::BackupRunning)
    }

    pub(super) fn write(&self, conditions: &mut Vec<Condition>, generation: Option<i64>) {
        for (kind, holds) in
            [(ConditionType::Ready, self.is_ready()), (ConditionType::Stalled, self.is_failure())]
        {
            let status = if holds { ConditionStatus::True } else { ConditionStatus::False };
            let now = Time(Timestamp::now());
            crd::set_condition(
                conditions,
                crd::condition(kind, status, self.reason, &self.message, generation, &now),
            );
        }
    }
}

pub(super) fn is_available(cluster: &QuorateCluster) -> bool {
    let mut status = cluster.status.iter();
    status.any(|status| crd::is_true(&status.conditions, ConditionType::Available))
}

/// Not while the operator delays or refuses the hibernation, and the members still serve.
pub(super) fn is_hibernated(cluster: &QuorateCluster) -> bool {
    cluster.spec.replicas == 0 && !is_available(cluster)
}

pub(super) fn created(object: &impl Resource) -> Timestamp {
    object.creation_timestamp().map(|time| time.0).unwrap_or_default()
}

/// Whether more than `limit` has passed. A limit that cannot be parsed never passes.
pub(super) fn has_passed(limit: &crd::DurationText, since: Timestamp, now: Timestamp) -> bool {
    limit.as_ms().is_ok_and(|ms| now.duration_since(since).as_millis() > i128::from(ms))
}
