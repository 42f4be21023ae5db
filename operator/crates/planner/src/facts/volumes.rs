//! How the volume of a member differs from the spec, and what its growth waits for.

use super::{Facts, pod, volume};
use crate::{Expansion, Growth, MemberObject, OperationKind, PodPhase, VolumePhase, VolumeSize};

/// A kubelet enlarges a mounted file system at its next sync of the Pod, within about 90 s. After
/// twice that time, the driver is taken to need a new mount.
const FILE_SYSTEM_MS: u64 = 180_000;

impl Facts<'_> {
    pub(crate) fn is_ephemeral(&self) -> bool {
        self.observed.desired.storage.ephemeral
    }

    /// Only a new claim can match the spec. The size of an ephemeral volume is part of the revision.
    pub(crate) fn needs_other_volume(&self, object: &MemberObject) -> bool {
        if self.is_ephemeral() {
            return false;
        }
        let storage = self.observed.desired.storage;
        let cannot_grow = |size: VolumeSize| {
            storage.expansion == Expansion::Replace
                && (size.bytes < storage.bytes || size.growth.is_some())
        };
        self.volume_shrinks(object)
            || volume(object)
                .is_some_and(|volume| volume.other_class || volume.size.is_some_and(cannot_grow))
    }

    pub(crate) fn volume_shrinks(&self, object: &MemberObject) -> bool {
        let size = volume(object).and_then(|volume| volume.size);
        size.is_some_and(|size| size.requested_bytes > self.observed.desired.storage.bytes)
    }

    /// Its claim has to request more.
    pub(crate) fn must_grow(&self, object: &MemberObject) -> bool {
        self.kept_size(object).is_some_and(|size| size.bytes < self.observed.desired.storage.bytes)
    }

    pub(crate) fn growth(&self, object: &MemberObject) -> Option<Growth> {
        self.kept_size(object)?.growth
    }

    /// Its volume grows now. A file system that no Pod has mounted grows at the next start.
    pub(crate) fn is_growing(&self, object: &MemberObject) -> bool {
        self.growth(object).is_some_and(|growth| growth == Growth::Device || is_mounted(object))
    }

    pub(crate) fn is_growth_overdue(&self, object: &MemberObject) -> bool {
        let since = self.kept_size(object).and_then(|size| size.grows_since_ms);
        since.is_some_and(|since| self.since(since) > self.policy.operation_timeout_ms)
    }

    /// Its Pod keeps its volume from growing.
    pub(crate) fn must_unmount(&self, object: &MemberObject) -> bool {
        let offline = self.observed.desired.storage.expansion == Expansion::Offline;
        is_mounted(object)
            && match self.growth(object) {
                None => false,
                // A member that was stopped in vain is not stopped again.
                Some(Growth::Device) => {
                    offline && !(self.grows_offline() == Some(&object.name) && self.is_overdue())
                }
                Some(Growth::FileSystem { since_ms, mounted_before }) => {
                    mounted_before && (offline || self.since(since_ms) >= FILE_SYSTEM_MS)
                }
            }
    }

    /// It gets no Pod until its device has grown, unless that takes too long, or the cluster needs
    /// it because another voter has failed. A member that crashed is of no use for the quorum either.
    pub(crate) fn stays_unmounted(&self, object: &MemberObject) -> bool {
        let stopped = self.grows_offline() == Some(&object.name)
            && !self.is_overdue()
            && (self.membership.is_some() || self.is_stopped_on_purpose());
        let offline = self.observed.desired.storage.expansion == Expansion::Offline;
        let crashed = offline && self.membership.is_none() && !object.data_intact;
        self.growth(object) == Some(Growth::Device) && (stopped || crashed)
    }

    /// The member that the operation in progress stops for its volume.
    pub(crate) fn grows_offline(&self) -> Option<&String> {
        match &self.operation()?.kind {
            OperationKind::GrowOffline { member } => Some(member),
            _ => None,
        }
    }

    /// The size of a bound volume that is not to be replaced.
    fn kept_size(&self, object: &MemberObject) -> Option<VolumeSize> {
        let volume = volume(object).filter(|volume| volume.phase == VolumePhase::Bound)?;
        volume.size.filter(|_| !self.is_ephemeral() && !self.needs_other_volume(object))
    }
}

fn is_mounted(object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| {
        !pod.node_silent
            && matches!(pod.phase, PodPhase::Running { .. } | PodPhase::CrashLooping { .. })
    })
}
