//! The reasons of `waiting.rs` as text for users, without the details that `message.rs` adds from the
//! observation.

use std::fmt::{Display, Formatter, Result};

use super::{BlockedChange, Broken, Part, RecoveryRefused, VersionRefused, WaitingOn};
use crate::{Domain, Pending, Remedy, Request};

/// Claims that a message names: those of the largest cluster. The advice must fit into an Event.
const CLAIMS_NAMED: usize = 7;

impl Display for WaitingOn {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            WaitingOn::Paused => f.write_str(
                "the cluster is paused; the operator takes no action until spec.paused is false",
            ),
            WaitingOn::DeletionProtected => f.write_str(
                "the cluster is protected from deletion; to delete it, set spec.deletionProtection \
                 to false",
            ),
            WaitingOn::Migrating { why }
            | WaitingOn::MigrationBlocked { why }
            | WaitingOn::AwaitingApproval { why } => f.write_str(why),
            WaitingOn::HandedOver => f.write_str(
                "the cluster has no members of the operator, and etcd serves the clients; this \
                 QuorateCluster can be deleted",
            ),
            WaitingOn::RemovedByOthers { member } => write!(
                f,
                "another program has removed {member} from the cluster, as the upgrade hook of \
                 Bitnami's chart does; stop upgrades and syncs of the old release; the operator adds \
                 a new member"
            ),
            WaitingOn::PodsLeaving { pods: 1 } => f.write_str("1 pod is being deleted"),
            WaitingOn::PodsLeaving { pods } => write!(f, "{pods} pods are being deleted"),
            WaitingOn::Unreadable { member, what } => {
                let what = match what {
                    Part::Pod => "pod",
                    Part::Volume => "volume claim",
                    Part::KeptVolumes => "list of volume claims",
                    Part::Nodes => {
                        return write!(
                            f,
                            "the nodes that can use the volume of {member} could not be read; \
                             set rbac.clusterReads in the operator's chart to allow this"
                        );
                    }
                    Part::Budget => "disruption budget",
                };
                write!(f, "the {what} of {member} could not be read")
            }
            WaitingOn::ClusterIdMismatch { member, found, recorded } => match member {
                Some(member) => {
                    write!(f, "{member} reports cluster ID {found}, expected {recorded}")
                }
                None => write!(f, "the members report cluster ID {found}, expected {recorded}"),
            },
            WaitingOn::UnknownMember { id, name, peer_urls } => {
                let name = if name.is_empty() { String::new() } else { format!(" ({name})") };
                write!(
                    f,
                    "member {id}{name} at {} was not added by the operator; remove it with \
                     `etcdctl member remove {id}`; until then the operator changes no other member",
                    peer_urls.join(", ")
                )
            }
            WaitingOn::QuorumLost { voters, answering, needed, survivors } => {
                write!(
                    f,
                    "{answering} of {voters} voters answer, {needed} are needed; the operator \
                     waits until the others are back or a recovery is requested"
                )?;
                for survivor in survivors {
                    match survivor.raft_index {
                        Some(index) => write!(
                            f,
                            "; {} has the log up to index {index} in term {}",
                            survivor.member, survivor.term
                        )?,
                        None => {
                            write!(f, "; {} has its volume, but does not answer", survivor.member)?
                        }
                    }
                }
                Ok(())
            }
            WaitingOn::QuorumNotRunning { voters, answering, needed, members, stuck } => {
                write!(
                    f,
                    "{answering} of {voters} voters run, {needed} are needed; {} have their data \
                     and serve when their pods run",
                    members.join(", ")
                )?;
                if *stuck {
                    f.write_str("; see `kubectl describe pod` for why they do not start")?;
                }
                Ok(())
            }
            WaitingOn::QuorumUnreachable { ready, needed } => write!(
                f,
                "ready pods of voters: {ready}, needed for a quorum: {needed}, but the operator \
                 reaches none of them on port 2379; check for a NetworkPolicy or service mesh that blocks the \
                 operator"
            ),
            WaitingOn::DiskFailing { member } => write!(f, "{member} reports a fault of its disk"),
            WaitingOn::MemberUnhealthy { member } => write!(f, "{member} reports a fault"),
            WaitingOn::MemberWarning { member } => write!(f, "{member} reports a warning"),
            WaitingOn::NothingCommits => f.write_str(
                "no write commits, although enough voters answer; the operator restarts and \
                 removes no member meanwhile",
            ),
            WaitingOn::MemberUnreachable { member } => write!(
                f,
                "{member} is ready, but the operator does not reach its port 2379; check for a \
                 NetworkPolicy or service mesh that blocks the operator"
            ),
            WaitingOn::NoLeader { answering, needed } => write!(
                f,
                "there is no leader, although enough voters answer: {answering}, for a quorum of {needed}"
            ),
            WaitingOn::RecoveryRefused(why) => write!(f, "the recovery request is rejected: {why}"),
            WaitingOn::OthersMayDecide { members, needed } => write!(
                f,
                "{} may still run on nodes that do not report, and {needed} of them are a quorum \
                 without the survivor; if the nodes are lost for good, delete their Node objects",
                members.join(", ")
            ),
            WaitingOn::QuorumUnsafe(verdict) => write!(f, "{verdict}"),
            WaitingOn::UnhealthyVoter { member, change, for_ms } => {
                let change = match change {
                    BlockedChange::Grow => "adding a member",
                    BlockedChange::Shrink => "removing a healthy member",
                    BlockedChange::Restart => "restarting a healthy member",
                };
                match for_ms {
                    Some(for_ms) => {
                        write!(f, "voter {member} has not been healthy for {}", Span(*for_ms))?;
                    }
                    None => write!(f, "voter {member} is not known to be healthy")?,
                }
                write!(f, "; {change} now could cost the quorum")
            }
            WaitingOn::MemberStarting { member, pending } => match pending {
                None | Some(Pending::Starting) => write!(f, "{member} is starting"),
                Some(pending) => write!(f, "{member} is starting: {pending}"),
            },
            WaitingOn::MemberCannotStart { member, how } => {
                write!(f, "{member} cannot start: {how}")
            }
            WaitingOn::MemberSettling { member, for_ms, needed_ms } => write!(
                f,
                "{member} has been healthy for {}, {} are needed",
                Span(*for_ms),
                Span(*needed_ms)
            ),
            WaitingOn::PodTerminating { member, node_silent: false } => {
                write!(f, "the pod of {member} is being deleted")
            }
            WaitingOn::PodTerminating { member, node_silent: true } => write!(
                f,
                "the pod of {member} is being deleted, but its node does not report, so it may \
                 still run"
            ),
            WaitingOn::NodeSilent { member } => {
                write!(f, "the node of {member} does not report")
            }
            WaitingOn::LearnerCatchingUp { member, behind, allowed } => {
                write!(f, "{member} is {behind} entries behind the leader, {allowed} are allowed")
            }
            WaitingOn::ReplacementDue { member, why, in_ms } => {
                write!(f, "{member}, {why}, will be replaced in {}", Span(*in_ms))
            }
            WaitingOn::NodeLeaving { member, in_ms } => {
                write!(
                    f,
                    "the only node that can use the volume of {member} is cordoned or being removed; "
                )?;
                match in_ms {
                    0 => f.write_str("the member is replaced as soon as that is safe"),
                    _ => {
                        write!(f, "if that lasts, the member will be replaced in {}", Span(*in_ms))
                    }
                }
            }
            WaitingOn::NodeCordoned { member } => write!(
                f,
                "{member} is not restarted, because it could not start again until its node is \
                 uncordoned"
            ),
            WaitingOn::NoSpareNode { member, old } => write!(
                f,
                "there is no spare node for {member}, the successor of {old}; add or uncordon a \
                 node, or set spec.membership.removeFirst to remove {old} first, after which the \
                 successor may share a node"
            ),
            WaitingOn::SpreadNotMet { domain, place, members, allowed } => write!(
                f,
                "{} {place} has the voters {}, and spec.placement.spread allows {allowed}; to \
                 replace one of them by a member elsewhere, delete its QuorateMember",
                if *domain == Domain::Zone { "zone" } else { "node" },
                members.join(", ")
            ),
            WaitingOn::MemberStopped { member } => write!(f, "{member} is stopped as requested"),
            WaitingOn::RequestRefused { member, request, why } => {
                let what = match request {
                    Request::Restart(_) => "the restart of",
                    Request::Stop => "the stop of",
                    Request::Lead => "the move of the leader to",
                };
                write!(f, "{what} {member} is refused: {why}")
            }
            WaitingOn::RolloutHalted { revision, first } => write!(
                f,
                "{first} runs revision {revision}, and the other members get it after your \
                 approval; to take it back, revert the spec"
            ),
            WaitingOn::NewerMember { member, runs, wanted } => write!(
                f,
                "{member} has run version {runs}, so its data cannot return to {wanted}; to replace \
                 it by a member of {wanted}, delete its QuorateMember, or complete the upgrade"
            ),
            WaitingOn::ReplacementsUsedUp { member, why, done, allowed, in_ms } => write!(
                f,
                "{member}, {why}, is not replaced yet; replacements in the last hour: {done}, \
                 allowed: {allowed}, next one in {}",
                Span(*in_ms)
            ),
            WaitingOn::ReplacementNotAllowed { member, why: why @ crate::Replace::Differs } => {
                write!(
                    f,
                    "{member}, {why}, is not replaced automatically, because it may have the only right \
                 copy; compare the keys of the members, and if it is wrong, delete its QuorateMember"
                )
            }
            WaitingOn::ReplacementNotAllowed { member, why } => write!(
                f,
                "{member}, {why}, is not replaced automatically, because \
                 spec.membership.replaceFailedAfter is 0s; to replace it, delete its QuorateMember"
            ),
            WaitingOn::CannotLeaveYet { member } => {
                write!(f, "{member} cannot be replaced yet")
            }
            WaitingOn::TargetInProgress { generation, next } => write!(
                f,
                "generation {next} of the spec waits until generation {generation} is applied"
            ),
            WaitingOn::VersionRefused { from, to, why } => {
                write!(f, "the version cannot change from {from} to {to}: {why}")
            }
            WaitingOn::EvenReplicasRefused { replicas } => write!(
                f,
                "{replicas} replicas tolerate no more failures than {}; use an odd number, or set \
                 spec.membership.allowEvenReplicas to true",
                replicas.saturating_sub(1)
            ),
            WaitingOn::OutageNotAccepted { member, voters } => write!(
                f,
                "{member} is not restarted: with {voters} voter{} the cluster is unavailable \
                 during a restart; to accept that, set spec.membership.acceptOutage to true",
                if *voters == 1 { "" } else { "s" }
            ),
            WaitingOn::EvictionsRefused { voters } => write!(
                f,
                "with {voters} voter{} every eviction is refused, because it would be an outage; \
                 to allow evictions, set spec.podDisruptionBudget.withoutTolerance to Allow",
                if *voters == 1 { "" } else { "s" }
            ),
            WaitingOn::LeaderMustMove { member } => {
                write!(f, "{member} is the leader, and no other voter can take over yet")
            }
            WaitingOn::SurvivorNotReady { survivor } => {
                write!(f, "{survivor} must first become leader and have the whole log")
            }
            WaitingOn::QuotaExhausted { member, in_use, quota } => write!(
                f,
                "{member} has {in_use} bytes in use of a quota of {quota}; delete keys, or raise \
                 spec.options.quotaBackendBytes"
            ),
            WaitingOn::RemedyFailed { remedy, member, in_ms } => {
                match (remedy, member) {
                    (Remedy::Compact, _) => f.write_str("the store could not be compacted")?,
                    (Remedy::Defragment(_), Some(member)) => {
                        write!(f, "{member} could not be defragmented")?;
                    }
                    (Remedy::Defragment(id), None) => {
                        write!(f, "{id} could not be defragmented")?;
                    }
                }
                again(f, *in_ms)
            }
            WaitingOn::PodRejected { member, revision, why, in_ms } => {
                write!(
                    f,
                    "the API server rejects the pod of {member}, revision {revision}: {why}"
                )?;
                again(f, *in_ms)
            }
            WaitingOn::ActionFailed { action, why, in_ms } => {
                write!(f, "{}: {why}", action.failure())?;
                again(f, *in_ms)
            }
            WaitingOn::AlarmRaised { member, kind } => {
                let kind = match kind {
                    crate::AlarmKind::NoSpace => "NOSPACE",
                    crate::AlarmKind::Corrupt => "CORRUPT",
                };
                match member {
                    Some(member) => write!(f, "{member} has raised the {kind} alarm"),
                    None => write!(
                        f,
                        "{kind} alarm: the data of the members differs, and no majority agrees; \
                         delete the QuorateMember of the member with the wrong data, then disarm \
                         the alarm"
                    ),
                }
            }
            WaitingOn::PodNotReady { member } => write!(
                f,
                "{member} is healthy, but its pod is not ready, so the Service routes no clients to \
                 it; if that lasts, check the probe and the readiness gates in `kubectl describe pod {member}`"
            ),
            WaitingOn::SidecarNotReady { member, container } => write!(
                f,
                "container {container} of {member} is not ready, so the Service routes no clients \
                 to this member; see `kubectl describe pod {member}`"
            ),
            WaitingOn::VolumeGrowing { member, overdue: false } => {
                write!(f, "the volume of {member} is growing")
            }
            WaitingOn::VolumeGrowing { member, .. } => write!(
                f,
                "the volume of {member} has not grown in time; see `kubectl describe pvc \
                 data-{member}`; set spec.storage.expansion to Offline if it cannot grow while in \
                 use, or to Replace if it cannot grow at all"
            ),
            WaitingOn::VolumeTooSmall { bytes, needed } => write!(
                f,
                "spec.storage.size is {bytes} bytes, expected at least {needed}, twice the \
                 database plus the log; raise it, or delete keys, compact and defragment"
            ),
            WaitingOn::ExistingData(data) => data.fmt(f),
            WaitingOn::VolumesLeftAlone { members } => {
                let (older, newest) = members.split_at(members.len().saturating_sub(CLAIMS_NAMED));
                write!(f, "the volume claims data-{}", newest.join(", data-"))?;
                if !older.is_empty() {
                    write!(f, " and {} older ones", older.len())?;
                }
                f.write_str(
                    " have the data of a deleted cluster of this name, which this cluster does not \
                     use; to continue with that data, label the claims of this cluster with \
                     quorate.dev/released=true, delete it and create it again; otherwise delete \
                     them (`kubectl quorate claims`)",
                )
            }
            WaitingOn::VotersShareNode { node, members } => write!(
                f,
                "voters {} run on node {node} and fail together with it; to replace one of them by \
                 a member on another node, delete its QuorateMember",
                members.join(" and ")
            ),
            WaitingOn::VolumeClaimDeleted { member } => write!(
                f,
                "the volume claim of {member} is being deleted, and its data is lost when its pod \
                 terminates; do not delete the pod: the operator replaces the member while there \
                 is a quorum"
            ),
            WaitingOn::DataLossRefused { members, deletes } => {
                let (what, next) = if *deletes {
                    (
                        "the deletion of the cluster",
                        "take a snapshot, then set spec.storage.retention to Delete",
                    )
                } else {
                    (
                        "hibernation",
                        "set spec.replicas back to its previous value, so that the members are \
                         replaced",
                    )
                };
                write!(
                    f,
                    "{what} is refused: the volume claims of {} are being deleted, and the last \
                     copies of the data would be lost with the pods; {next}",
                    members.join(", ")
                )
            }
            WaitingOn::OperationOverdue { id, what, for_ms } => {
                write!(
                    f,
                    "operation {id} ({what}) has taken {}, longer than \
                     spec.membership.operationTimeout",
                    Span(*for_ms)
                )
            }
            WaitingOn::AdoptionIncomplete { answering, volumes } => write!(
                f,
                "{volumes} volumes were adopted, {answering} of their members answer, and there is \
                 no quorum yet; if that lasts, check that spec.tls.enabled is as in the cluster \
                 that wrote the volumes, and that the volumes have their data"
            ),
        }
    }
}

fn again(f: &mut Formatter<'_>, in_ms: u64) -> Result {
    match in_ms {
        0 => f.write_str("; next attempt now"),
        _ => write!(f, "; next attempt in {}", Span(in_ms)),
    }
}

impl Display for Pending {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Pending::Starting => "its pod is not running yet",
            Pending::Restoring => "Velero has not restored the files of its volume yet",
            Pending::Preparing { .. } => "its node has not set up its volume and network",
            Pending::Unschedulable => "its pod cannot be scheduled",
            Pending::Image => "its image cannot be pulled",
            Pending::Volume => "its volume claim is not bound",
            Pending::VolumeNode => "its pod cannot be scheduled on a node that can use its volume",
            Pending::Config => "its container cannot be created",
        })
    }
}

impl Display for Broken {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Broken::Unschedulable => Pending::Unschedulable.fmt(f),
            Broken::Image => Pending::Image.fmt(f),
            Broken::Volume => Pending::Volume.fmt(f),
            Broken::VolumeNode => Pending::VolumeNode.fmt(f),
            Broken::Stranded => f.write_str("the node of its volume no longer exists"),
            Broken::RecreatedVolume => f.write_str(
                "its volume claim was created again, and may lack writes that the member has \
                 acknowledged",
            ),
            Broken::NoVolume => f.write_str("its volume is lost"),
            Broken::Config => Pending::Config.fmt(f),
            // The last exit has not been followed by a restart yet.
            Broken::CrashLooping { restarts: 0 } => f.write_str("its container has exited once"),
            Broken::CrashLooping { restarts } => {
                write!(f, "its container has exited {} times", restarts.saturating_add(1))
            }
        }
    }
}

impl Display for RecoveryRefused {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            RecoveryRefused::Malformed { order } => write!(
                f,
                "it is {order:?}, expected CLUSTER-ID/MEMBER or CLUSTER-ID/MEMBER/others-are-gone"
            ),
            RecoveryRefused::OtherCluster { named, recorded: Some(recorded) } => {
                write!(f, "it names cluster {named}, expected {recorded}")
            }
            RecoveryRefused::OtherCluster { named, recorded: None } => {
                write!(f, "it names cluster {named}, but this cluster never had a quorum")
            }
            RecoveryRefused::NoSuchMember { named } => write!(f, "there is no member {named}"),
            RecoveryRefused::NoVolume { named } => write!(
                f,
                "{named} has no volume, or its volume claim is being deleted; if its pod still \
                 runs, save its data with `etcdctl snapshot save`"
            ),
            RecoveryRefused::Migrates => f.write_str(
                "the members of etcd may still serve, and the recovery would create a second \
                 cluster; stop them for good, and add /others-are-gone to the request",
            ),
            RecoveryRefused::Ephemeral => f.write_str(
                "a member without a volume claim would lose its data in a recovery; save it with \
                 `etcdctl snapshot save`, and create a new cluster",
            ),
            RecoveryRefused::EndsLastCopies { named, members } => write!(
                f,
                "the disk of {named} may be damaged, and the volume claims of {} are being \
                 deleted; their data would be lost when their pods terminate: save it with \
                 `etcdctl snapshot save`, then delete these pods",
                members.join(", ")
            ),
            RecoveryRefused::NodeSilent { named } => {
                write!(f, "the node of {named} does not report, and its pod may still run")
            }
            RecoveryRefused::QuorumAnswers { answering, needed } => write!(
                f,
                "{answering} voters answer, {needed} are a quorum: they may elect a leader at any \
                 time"
            ),
            RecoveryRefused::PodsReady { ready, needed } => write!(
                f,
                "the pods of {ready} voters are ready or terminating, {needed} are a quorum: they \
                 may serve clients, although the operator does not reach them"
            ),
            RecoveryRefused::StartsAgain => f.write_str(
                "the operator has stopped members and is starting them again; wait until the \
                 operation has ended or is overdue",
            ),
            RecoveryRefused::NotLost => f.write_str("the quorum is not lost"),
            RecoveryRefused::UnderWay { survivor } => write!(
                f,
                "a recovery from {survivor} is in progress; to name another member, remove the \
                 annotation quorate.dev/recover-from first"
            ),
        }
    }
}

impl Display for VersionRefused {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            VersionRefused::Downgrade => "downgrades are not supported",
            VersionRefused::SkipsMinor => "upgrade by one minor version at a time",
            VersionRefused::OtherMajor => "the major version must stay the same",
        })
    }
}

/// Formats milliseconds: `850ms`, `12s`, `9m30s`, `1h0m`.
pub(crate) struct Span(pub u64);

impl Display for Span {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let seconds = self.0 / 1000;
        match seconds {
            0 if self.0 > 0 => write!(f, "{}ms", self.0),
            0..60 => write!(f, "{seconds}s"),
            60..3600 => write!(f, "{}m{}s", seconds / 60, seconds % 60),
            _ => write!(f, "{}h{}m", seconds / 3600, seconds / 60 % 60),
        }
    }
}
