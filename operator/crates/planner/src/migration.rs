//! The input for a migration, in which the cluster has members of etcd next to the operator's own.
//!
//! Both directions take the same steps. The old side has the voters at first, and the new side gets
//! them.

use quorum::MemberId;

use crate::{ClusterId, Probe};

/// `spec.migration`, its record, and what was observed for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migration {
    /// The side that gets the voters.
    pub to: Side,
    pub until: Until,
    pub rollback: bool,
    pub paused: bool,
    /// From the record. `None`: the migration has not begun.
    pub stage: Option<Stage>,
    /// The recorded members of the source, or the members that the spec lists for a hand-over.
    pub etcd: Vec<EtcdMember>,
    /// Of the members without an object.
    pub probes: Vec<(MemberId, Probe)>,
    pub check: Check,
    /// Reasons not to begin and not to replace the old side, each with what to do.
    pub obstacles: Vec<String>,
    pub backup: Backup,
    /// The Services that follow the voters.
    pub services: Vec<Service>,
    /// The StatefulSet of the source.
    pub stateful_set: Option<StatefulSet>,
    pub compared: Option<Compared>,
    pub hand_over: HandOver,
}

/// What the members of etcd need in a hand-over; empty in the other direction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandOver {
    /// The end of the instruction to start one: its settings and its version.
    pub settings: String,
    /// Why one of them would stop the writes of all members, and what to do.
    pub unfit: Option<String>,
}

/// The result of the last [`Action::CompareMembers`](crate::Action::CompareMembers).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Compared {
    /// Of the membership at that time.
    pub digest: String,
    pub hashed: Vec<MemberId>,
    /// A step may rely on it.
    pub is_recent: bool,
    /// The proof that two of these members have different data.
    pub difference: Option<String>,
}

/// Who runs a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    /// The operator.
    Own,
    Etcd,
}

impl Side {
    /// The opposite side.
    pub fn other(self) -> Side {
        match self {
            Side::Own => Side::Etcd,
            Side::Etcd => Side::Own,
        }
    }
}

/// How far the owner allows a migration to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Until {
    /// The membership does not change.
    Checked,
    /// The new side joins as far as the old side keeps a quorum of its own.
    Joined,
    /// The old side is removed.
    Replaced,
}

/// The recorded state of a migration. Each step within a stage follows from the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    Reversible,
    /// Recorded before the first member of the old side is stopped or removed.
    Irreversible,
    Replaced,
    /// The new side was removed. The migration can begin again.
    RolledBack,
}

/// A member of etcd that takes part in the migration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EtcdMember {
    pub name: String,
    /// Identifies it, because some charts give a member a new ID at each restart.
    pub peer_url: String,
    /// Its recorded ID.
    pub id: Option<MemberId>,
}

/// The Pod that examines the source.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Check {
    Absent,
    /// It has examined another spec or another membership, or has no result and never gets one.
    Outdated,
    /// With its state, for users.
    Running(String),
    /// With the first problem and what to do.
    Failed(String),
    Passed,
}

/// The backup before the first change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Backup {
    /// It is complete, or the spec has no store.
    Done,
    Absent,
    Running(String),
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Service {
    pub name: String,
    /// The side that it selects, or why it cannot be changed.
    pub side: Result<Side, String>,
    /// Helm or `kubectl apply` has merged the selectors of both sides, so it selects no Pod.
    pub is_torn: bool,
    /// It selects the members of the operator, or could not be read.
    pub may_select_own: bool,
    /// Its selector on the side of etcd, for users.
    pub etcd_selector: String,
    /// The Pods that this selector selects, or why they could not be read.
    pub etcd_pods: Result<Vec<SelectedPod>, String>,
}

/// A Pod that a Service selects on the side of etcd.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SelectedPod {
    pub name: String,
    /// The Service sends clients to it.
    pub is_ready: bool,
    /// The IDs in its response at the Service's target port.
    pub answers_as: Result<(ClusterId, MemberId), Unidentified>,
}

/// Why the IDs of a selected Pod are unknown, with the error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Unidentified {
    /// It does not accept the operator's login or certificate, or has no certificate of the source.
    Refused(String),
    /// It does not answer, or not as etcd.
    Silent(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StatefulSet {
    pub name: String,
    /// 0 if it does not exist; an error if it could not be read.
    pub replicas: Result<u32, String>,
}

impl Migration {
    /// Whether the migration has begun, and was not rolled back.
    pub fn has_begun(&self) -> bool {
        !matches!(self.stage, None | Some(Stage::RolledBack))
    }

    /// The member of etcd with one of these peer URLs.
    pub fn etcd_member(&self, peer_urls: &[String]) -> Option<&EtcdMember> {
        let mut members = self.etcd.iter();
        members.find(|member| peer_urls.contains(&member.peer_url))
    }

    /// The result of probing a member without an object.
    pub fn probe(&self, id: MemberId) -> Option<&Probe> {
        let mut probes = self.probes.iter();
        probes.find_map(|(of, probe)| (*of == id).then_some(probe))
    }
}

impl Service {
    /// Whether it can be changed, and does not select this side yet.
    pub(crate) fn has_to_move(&self, to: Side) -> bool {
        self.side.as_ref().is_ok_and(|side| *side != to || self.is_torn)
    }
}

impl StatefulSet {
    /// The number of the Pod with this name.
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        let number = pod.strip_prefix(&self.name)?.strip_prefix('-')?;
        number.parse().ok()
    }
}
