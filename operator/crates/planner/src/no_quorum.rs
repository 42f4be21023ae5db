//! The reason why a cluster has no quorum, for its plan and its conditions.

use crate::facts::{Facts, answer, broken, has_disk_fault, has_usable_volume, pod};
use crate::{
    MemberObject, Migration, OperationKind, PodPhase, Survivor, Volume, VolumePhase, WaitingOn,
};

/// A change of the leader or of the membership interrupts reads for much less than this.
const INTERRUPTION_MS: u64 = 10_000;

/// Why the voters that were known last have no quorum.
pub(crate) fn why_no_quorum(facts: &Facts<'_>) -> WaitingOn {
    if let Some(migration) = facts.moving() {
        if !has_lasting_failures(facts, migration) {
            let why = "the member list cannot be read at the moment, as during an election";
            return WaitingOn::Migrating { why: why.to_owned() };
        }
        let why = "the operator reaches no quorum of the members of both sides; start those that \
                   are down, and check the network between them, the certificates and the password \
                   of root";
        return WaitingOn::MigrationBlocked { why: why.to_owned() };
    }
    if let Some(migration) = facts.observed.migration.as_ref()
        && facts.objects.is_empty()
    {
        let why = "no member has joined the source yet".to_owned();
        return if migration.to == crate::Side::Etcd || migration.rollback {
            WaitingOn::HandedOver
        } else {
            WaitingOn::Migrating { why }
        };
    }
    let (voters, answering, needed) = facts.last_count();
    let is_ready = |voter: &&MemberObject| {
        pod(voter)
            .is_some_and(|pod| pod.phase == PodPhase::Running { ready: true } && !pod.node_silent)
            // The operator may not resolve the name of a new Pod yet.
            && !facts.is_stopped_intact(voter)
    };
    let ready = facts.last_voters().filter(is_ready).count();
    // The first member has not been healthy for long enough to prove its data, and has nothing to lose.
    let kind = facts.operation().map(|operation| &operation.kind);
    let is_first = |voter: &MemberObject| {
        matches!(kind, Some(OperationKind::Bootstrap { .. }))
            && has_usable_volume(voter)
            && answer(voter).is_none()
    };
    let mut stopped: Vec<_> = facts.last_voters().collect();
    stopped.retain(|voter| facts.is_stopped_intact(voter) || is_first(voter));
    if answering >= needed {
        // The operator's own requests fail in both cases, because one of them is an entry of the log.
        let failing = facts.last_voters().filter(|voter| has_disk_fault(voter)).count();
        let is_stalled =
            facts.last_voters().filter_map(answer).any(|answer| answer.commit_stall.is_some());
        if is_stalled || answering - failing < needed {
            return WaitingOn::NothingCommits;
        }
        return WaitingOn::NoLeader { answering, needed };
    }
    // The readiness probe is a linearizable read, which needs a quorum.
    if answering == 0 && ready >= needed {
        return WaitingOn::QuorumUnreachable { ready, needed };
    }
    if answering + stopped.len() >= needed {
        let starts = stopped.iter().filter(|voter| {
            // An autoscaler adds a node for the pending Pod, so no user has to act.
            let awaits_node = crate::facts::volume(voter)
                .is_some_and(|volume| volume.phase == VolumePhase::NoNodeNow);
            (awaits_node || pod(voter).is_none_or(|pod| broken(pod).is_none()))
                && !facts.is_stopped(voter)
                && !facts.rejected(&voter.name, &voter.revision)
        });
        return WaitingOn::QuorumNotRunning {
            voters,
            answering,
            needed,
            members: stopped.iter().map(|voter| voter.name.clone()).collect(),
            stuck: answering + starts.count() < needed,
        };
    }
    WaitingOn::QuorumLost { voters, answering, needed, survivors: survivors(facts) }
}

/// Whether so many members of both sides have failed for long that the others are no majority.
fn has_lasting_failures(facts: &Facts<'_>, migration: &Migration) -> bool {
    let own = facts.last_voters().map(|voter| &voter.probe);
    let probes: Vec<_> = own.chain(migration.probes.iter().map(|(_, probe)| probe)).collect();
    let failed =
        probes.iter().filter(|probe| facts.probe_failing_ms(probe) >= Some(INTERRUPTION_MS));
    2 * failed.count() >= probes.len()
}

/// Members with a volume, sorted by term, then by commit index, as in the plugin and in
/// docs/on-call/lost-quorum-on-kubernetes.md. A member that was partitioned in an older term lacks what the others have
/// committed since.
fn survivors(facts: &Facts<'_>) -> Vec<Survivor> {
    let with_disk = facts.last_voters().filter(|object| match &object.volume {
        Volume::Present(volume) => {
            !matches!(volume.phase, VolumePhase::Lost | VolumePhase::Terminating)
        }
        Volume::Unknown => true,
        Volume::Absent => false,
    });
    let mut survivors: Vec<_> = with_disk
        .map(|object| {
            let answer = answer(object);
            Survivor {
                member: object.name.clone(),
                term: answer.map_or(0, |answer| answer.term),
                raft_index: answer.map(|answer| answer.raft_index),
            }
        })
        .collect();
    survivors.sort_by_key(|survivor| std::cmp::Reverse((survivor.term, survivor.raft_index)));
    survivors
}
