//! The data that exists under a cluster's name before the cluster has recorded any: that of a
//! deleted cluster, or of a restored namespace.

use std::collections::BTreeSet;

use super::{Facts, answer, claim_deleted, is_terminating, volume};
use crate::{
    ExistingData, KeptPod, KeptVolume, MemberObject, Retention, Volume, VolumeFacts, VolumePhase,
};

/// How a cluster without an ID may begin.
pub(crate) enum Beginning {
    /// With a new member: no data exists, or the spec replaces it with a backup.
    New,
    /// With the data of the cluster that had this UID.
    Adopt(String),
    /// A user has to decide.
    Unclear(ExistingData),
}

impl<'a> Facts<'a> {
    /// Keeps the invariant that no empty cluster starts while a Pod, a claim or a member of its name
    /// could hold data.
    pub(crate) fn beginning(&self) -> Beginning {
        let desired = &self.observed.desired;
        let pods = self.kept_pods().iter().map(|pod| pod.member.clone());
        let objects = self.objects.iter().map(|object| object.name.clone());
        let members: Vec<String> = objects.chain(pods).collect();
        let (claims, unlabelled): (Vec<_>, Vec<_>) =
            self.unreleased_volumes().into_iter().partition(|volume| volume.labelled);
        if self.awaits_restore() && self.objects.is_empty() {
            return if members.is_empty() {
                Beginning::New
            } else {
                Beginning::Unclear(ExistingData::PodsBeforeRestore { members })
            };
        }
        if self.is_ephemeral() && !members.is_empty() {
            return Beginning::Adopt(desired.uid.clone());
        }
        if let Some(uid) = self.cluster_of_members() {
            return Beginning::Adopt(uid.clone());
        }
        let Some(newest) = claims.last() else {
            return if !unlabelled.is_empty() {
                Beginning::Unclear(ExistingData::Unlabelled { members: names(&unlabelled) })
            } else if !members.is_empty() {
                Beginning::Unclear(ExistingData::NoClaims { members })
            } else {
                Beginning::New
            };
        };
        if self.is_ephemeral() {
            return Beginning::Unclear(ExistingData::Ephemeral { members: names(&claims) });
        }
        if desired.restores && members.is_empty() {
            return Beginning::Unclear(ExistingData::Restored { members: names(&claims) });
        }
        // Claims with a Pod are those of the cluster that ran last.
        let has_pod = |volume: &KeptVolume| members.contains(&volume.member);
        let is_any_used = claims.iter().any(|volume| has_pod(volume));
        let candidates = claims.iter().filter(|volume| !is_any_used || has_pod(volume));
        let clusters: BTreeSet<&String> = candidates.map(|volume| &volume.cluster_uid).collect();
        let deletes_unasked = desired.retention == Retention::Delete
            && !desired.adopt
            && members.is_empty()
            && self.observed.recorded.cluster_id.is_none();
        match clusters.first() {
            // Another cluster has retained them, and this one would delete them.
            Some(&only) if clusters.len() == 1 && deletes_unasked && *only != desired.uid => {
                Beginning::Unclear(ExistingData::Retained { members: names(&claims) })
            }
            Some(&only) if clusters.len() == 1 => Beginning::Adopt(only.clone()),
            _ if desired.adopt && !is_any_used => Beginning::Adopt(newest.cluster_uid.clone()),
            _ => {
                let (last, older): (Vec<_>, Vec<_>) =
                    claims.iter().partition(|volume| volume.cluster_uid == newest.cluster_uid);
                Beginning::Unclear(ExistingData::Several {
                    last: names(&last),
                    older: names(&older),
                })
            }
        }
    }

    /// Data that the cluster must not continue with, even if its members have a quorum.
    pub(crate) fn unwanted_data(&self) -> Option<ExistingData> {
        if self.operation().is_some() {
            return None;
        }
        if let Some(data) = self.data_of_other_namespace().filter(|_| !self.awaits_restore()) {
            return Some(data);
        }
        let others = self.objects.iter().filter(|object| self.has_foreign_volume(object));
        let members: Vec<String> = others.map(|object| object.name.clone()).collect();
        (self.awaits_restore() && !members.is_empty())
            .then_some(ExistingData::MembersBeforeRestore { members })
    }

    /// Claims whose members would connect to the peers in another namespace. They are left over,
    /// and stop nothing, once a member has a claim of this cluster.
    pub(crate) fn data_of_other_namespace(&self) -> Option<ExistingData> {
        let desired = &self.observed.desired;
        let namespace = self.observed.origin.other_namespace.clone()?;
        let mut volumes = self.objects.iter().filter_map(|object| volume(object));
        let has_own = volumes.any(|volume| volume.cluster_uid == desired.uid);
        (!desired.adopt && !has_own).then_some(ExistingData::OtherNamespace { namespace })
    }

    /// The data that a migration would hide: its source may be an etcd that was installed again, empty.
    pub(crate) fn data_before_migration(&self) -> Option<ExistingData> {
        let mut claims = self.unreleased_volumes();
        claims.retain(|volume| volume.labelled);
        let pods: Vec<String> = self.kept_pods().iter().map(|pod| pod.member.clone()).collect();
        (!claims.is_empty() || !pods.is_empty())
            .then(|| ExistingData::BeforeMigration { members: names(&claims), pods })
    }

    /// The members, other than a new first member of this name, that could have data.
    pub(crate) fn rivals_of(&self, first: &str, number: u64) -> Vec<String> {
        let objects = self.objects.iter();
        let objects =
            objects.filter(|object| object.name != first || self.has_foreign_volume(object));
        // A restore replaces the data of earlier clusters, whose members have lower numbers.
        let mut volumes = self.unreleased_volumes();
        volumes.retain(|volume| volume.number >= number || !self.awaits_restore());
        let mut rivals: BTreeSet<String> = objects.map(|object| object.name.clone()).collect();
        rivals.extend(volumes.iter().map(|volume| volume.member.clone()));
        rivals.extend(self.kept_pods().iter().map(|pod| pod.member.clone()));
        rivals.into_iter().collect()
    }

    /// The records of this cluster show that it has created the member to bootstrap itself.
    pub(crate) fn is_own_seed(&self, object: &MemberObject) -> bool {
        let next = self.observed.recorded.member_number_next;
        object.seed && object.number.checked_add(1) == Some(next) && !self.adopts()
    }

    /// The first member has never been ready, so no client has written to its volume.
    pub(crate) fn has_never_served(&self, object: &MemberObject) -> bool {
        self.observed.recorded.cluster_id.is_none()
            && self.is_own_seed(object)
            && object.last_role.is_none()
            && self.role_to_record(object).is_none()
    }

    /// Its claim was created for another cluster of this name.
    pub(crate) fn has_foreign_volume(&self, object: &MemberObject) -> bool {
        !self.is_ephemeral()
            && lasting_volume(object)
                .is_some_and(|volume| volume.cluster_uid != self.observed.desired.uid)
    }

    /// UID of the cluster that the claims of the member objects belong to.
    pub(crate) fn cluster_of_members(&self) -> Option<&'a String> {
        let mut members = self.objects.iter().rev();
        members.find_map(|object| lasting_volume(object).map(|volume| &volume.cluster_uid))
    }

    /// Claims of voters were created again, and no voter has the claim that it last ran on. So no
    /// newer data than theirs exists, and none of them can contradict a vote that another one keeps.
    pub(crate) fn has_only_recreated_volumes(&self) -> bool {
        let is_recreated = |voter: &MemberObject| volume(voter).is_some_and(|data| data.recreated);
        let is_gone = |voter: &MemberObject| {
            let has_none = match &voter.volume {
                Volume::Unknown => false,
                Volume::Absent => true,
                Volume::Present(data) => {
                    matches!(data.phase, VolumePhase::Lost | VolumePhase::Terminating)
                }
            };
            has_none && !claim_deleted(voter) && answer(voter).is_none()
        };
        let waits = |voter: &MemberObject| is_recreated(voter) && is_gone(voter);
        self.last_voters().any(waits)
            && self.last_voters().all(|voter| is_recreated(voter) || is_gone(voter))
    }

    /// Claims without a member object that may have data, sorted by number.
    pub(crate) fn unreleased_volumes(&self) -> Vec<&'a KeptVolume> {
        let mut volumes: Vec<_> =
            self.kept_volumes().iter().filter(|kept| !kept.released).collect();
        volumes.sort_by_key(|volume| volume.number);
        volumes
    }

    /// Also empty if they could not be read.
    pub(crate) fn kept_pods(&self) -> &'a [KeptPod] {
        self.observed.kept_pods.as_deref().unwrap_or_default()
    }

    /// The spec names a backup that no existing claim was restored from.
    fn awaits_restore(&self) -> bool {
        self.observed.desired.restores && !self.observed.origin.is_restored
    }
}

/// Its claim, unless a user has deleted it and no Pod that goes on running keeps it.
fn lasting_volume(object: &MemberObject) -> Option<&VolumeFacts> {
    let is_kept = claim_deleted(object) && !is_terminating(object);
    volume(object).filter(|volume| volume.phase != VolumePhase::Terminating || is_kept)
}

fn names(volumes: &[&KeptVolume]) -> Vec<String> {
    volumes.iter().map(|volume| volume.member.clone()).collect()
}
