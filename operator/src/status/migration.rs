//! Computes `status.migration`, and writes its record.

use crd::{
    EtcdMemberStatus, Health, MemberIdText, MigrationRecord, MigrationStage, MigrationStatus,
    QuorateClusterStatus, RecordedEtcdMember,
};
use planner::{EtcdSummary, MigrationPhase, Role, Stage, WaitingOn};

use super::messages::bounded;
use super::waiting::Refused;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::records::stored;
use crate::observe::migration::findings;
use crate::observe::migration::objects::backup_name;

/// A lower lag is shown as 0, because it changes with every write of a client.
const LAG_MIN: u64 = 100;

/// The limits of the schema.
const URLS_MAX: usize = 8;
const FINDINGS_MAX: usize = 32;

pub(super) fn migration_status(
    current: &Reconciliation,
    refused: Option<&Refused>,
) -> Option<MigrationStatus> {
    let objects = &current.objects;
    let plan = &current.plan;
    objects.cluster.spec.migration.as_ref()?;
    let mut new = objects.cluster.migration_status().cloned().unwrap_or_default();
    // The members show the hold if the status was lost.
    let mut templates = objects.members.iter().map(|member| &member.spec.template);
    new.held_version =
        new.held_version.or_else(|| templates.find_map(|template| template.held_version.clone()));
    let Some(progress) = &plan.summary.migration else {
        return Some(new);
    };
    phase(progress.phase).clone_into(&mut new.phase);
    new.etcd_members = progress.etcd.iter().map(etcd_member).collect();
    new.lag = progress.lag.map(|lag| if lag < LAG_MIN { 0 } else { stored(lag) });
    new.steps = progress.steps.iter().cloned().map(bounded).collect();
    if progress.phase == MigrationPhase::RolledBack && objects.cluster.migration_source().is_none()
    {
        new.steps.extend(new.held_version.as_deref().and_then(end_of_hold));
    }
    new.backup_name = backup_name(&objects.cluster);
    let obstacles = progress.obstacles.iter().map(|obstacle| format!("blocker: {obstacle}"));
    if objects.awaits_source() || objects.cluster.migration_source().is_none() {
        let findings = findings::of_source(objects);
        new.findings = obstacles.chain(findings).take(FINDINGS_MAX).map(bounded).collect();
    }
    let blocks = || plan.waiting.iter().filter(|reason| !reason.is_note());
    let reason = blocks().find(|reason| reason.is_stalled()).or(blocks().next());
    let reason = reason.map(|reason: &WaitingOn| reason.message(&current.observed));
    let refused = refused.map(|refused| refused.message.clone());
    new.waiting_for = refused.or_else(|| denied(current)).or(reason).map(bounded);
    Some(new)
}

/// The last step after the rollback of a hand-over, if it closes a way back.
fn end_of_hold(held_version: &str) -> Option<String> {
    matches!(held_version, "3.5" | "3.6").then(|| {
        format!(
            "keep spec.migration while you need the way back to etcd {held_version}; removing it \
             raises the cluster version"
        )
    })
}

/// A learner issues no tokens, so this shows whether it accepts those of the source.
fn denied(current: &Reconciliation) -> Option<String> {
    let name = current.responses.denied.first()?;
    Some(format!(
        "{name} rejects the operator's token; if spec.auth.jwt does not have the key of the source, \
         correct it, or correct its Secret and delete the Pod"
    ))
}

fn phase(phase: MigrationPhase) -> &'static str {
    match phase {
        MigrationPhase::Checking => "Checking",
        MigrationPhase::Checked => "Checked",
        MigrationPhase::BackingUp => "BackingUp",
        MigrationPhase::Joining => "Joining",
        MigrationPhase::Joined => "Joined",
        MigrationPhase::Replacing => "Replacing",
        MigrationPhase::Replaced => "Replaced",
        MigrationPhase::RollingBack => "RollingBack",
        MigrationPhase::RolledBack => "RolledBack",
    }
}

fn etcd_member(member: &EtcdSummary) -> EtcdMemberStatus {
    EtcdMemberStatus {
        name: bounded(member.name.clone()),
        member_id: Some(MemberIdText::from(member.id.0)),
        role: match member.role {
            Role::Voter if member.leads => crd::Role::Leader,
            Role::Voter => crd::Role::Voter,
            Role::Learner => crd::Role::Learner,
        },
        health: if member.healthy { Health::Healthy } else { Health::Unhealthy },
    }
}

/// Writes [`planner::Action::RecordMigration`] into a status; `false`: the observation lacks a part.
pub(crate) fn record(
    status: &mut QuorateClusterStatus,
    stage: Stage,
    current: &Reconciliation,
) -> bool {
    let cluster = &current.objects.cluster;
    let list = current.responses.member_list.as_ref();
    let (Some(list), Some(migration)) = (list, &mut status.migration) else {
        return false;
    };
    let to_etcd = cluster.migration_source().is_none();
    let etcd = list.members.iter().filter(|member| current.responses.etcd_ids.contains(&member.id));
    let some = |urls: &[String]| urls.iter().take(URLS_MAX).cloned().map(bounded).collect();
    let etcd = etcd.map(|member| RecordedEtcdMember {
        name: bounded(member.name.clone()),
        member_id: Some(MemberIdText::from(member.id)),
        peer_urls: some(&member.peer_urls),
        client_urls: some(&member.client_urls),
    });
    let old = cluster.migration_record().cloned().unwrap_or_default();
    let (stage, generation, members) = match stage {
        Stage::Reversible => {
            let generation = cluster.metadata.generation.unwrap_or_default();
            (MigrationStage::Reversible, generation, etcd.collect())
        }
        Stage::Irreversible => (MigrationStage::Irreversible, old.generation, etcd.collect()),
        Stage::Replaced => (MigrationStage::Replaced, old.generation, old.members),
        Stage::RolledBack => (MigrationStage::RolledBack, old.generation, old.members),
    };
    if stage == MigrationStage::Reversible && !to_etcd {
        let Some(report) = current.objects.check_report() else {
            return false;
        };
        migration.held_version = report.cluster_version;
        status.cluster_id = Some(MemberIdText::from(list.header.cluster_id));
    }
    migration.record = Some(MigrationRecord { to_etcd, stage, generation, members });
    true
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::fixtures::Fixture;

    #[test]
    fn the_rollback_of_a_hand_over_warns_of_the_end_of_the_hold() {
        let steps = |held_version: &str| {
            let mut fixture = Fixture::settled();
            let cluster = Arc::make_mut(&mut fixture.objects.cluster);
            let to = json!({"members": [{"name": "e", "peerURL": "http://e:2380"}]});
            cluster.spec.migration =
                serde_json::from_value(json!({"to": to, "rollback": true})).unwrap();
            let record = json!({"toEtcd": true, "stage": "RolledBack"});
            let status = json!({"heldVersion": held_version, "record": record});
            cluster.status.as_mut().unwrap().migration = serde_json::from_value(status).unwrap();
            let current = fixture.plan(fixture.responses(), 1000);
            migration_status(&current, None).unwrap().steps
        };
        assert!(steps("3.5")[0].contains("the way back to etcd 3.5"));
        assert_eq!(steps("3.7"), [""; 0]);
    }
}
