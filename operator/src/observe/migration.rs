//! The planner's input for a migration.

pub(crate) mod findings;
mod hand_over;
mod names;
pub(crate) mod objects;
mod obstacles;
mod release;
mod rival;
mod services;
mod settings;
mod surroundings;
mod trials;

use crd::{BackupPhase, MigrationGoal, MigrationStage};
use kube::ResourceExt as _;
use planner::{Backup, Check, EtcdMember, MemberId, Migration, Side, Stage, StatefulSet, Until};

use super::member_facts::probe;
use super::{backup_pods, pod_warnings};
use crate::cluster::memory::Memory;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::records;
use crate::cluster::responses::{MemberResponses, etcd_key};

/// # Errors
/// The record has an unknown stage.
pub(super) fn migration(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    memory: &Memory,
    now_ms: u64,
) -> Result<Option<Migration>, records::Error> {
    let cluster = &objects.cluster;
    let Some(spec) = cluster.spec.migration.as_ref().filter(|_| !objects.has_lost_migration())
    else {
        return Ok(None);
    };
    let probes = responses.etcd_ids.iter().map(|id| {
        let key = etcd_key(*id);
        let times = memory.times.get(&key).copied().unwrap_or_default();
        (MemberId(*id), probe(responses.by_member.get(&key), times, None, now_ms))
    });
    let mut obstacles = obstacles(objects, responses, spec);
    let hand_over = hand_over::observe(&objects.cluster, responses);
    obstacles.extend(hand_over.unfit.clone());
    obstacles.extend(objects.migration.refusals.iter().cloned());
    if let Some(list) = &responses.member_list {
        obstacles.extend(findings::obstacles(objects, &list.members));
    }
    let etcd = etcd_members(objects, spec);
    Ok(Some(Migration {
        to: if spec.from.is_some() { Side::Own } else { Side::Etcd },
        until: match spec.until {
            MigrationGoal::Checked => Until::Checked,
            MigrationGoal::Joined => Until::Joined,
            MigrationGoal::Replaced => Until::Replaced,
        },
        rollback: spec.rollback,
        paused: spec.paused,
        stage: cluster.migration_stage().map(stage).transpose()?,
        stateful_set: stateful_set(objects, &etcd),
        etcd,
        probes: probes.collect(),
        check: check(objects, responses),
        obstacles,
        hand_over,
        backup: backup(objects),
        services: services::services(objects, responses),
        compared: memory.compared(cluster.metadata.generation, now_ms),
    }))
}

fn stage(stored: MigrationStage) -> Result<Stage, records::Error> {
    Ok(match stored {
        MigrationStage::Reversible => Stage::Reversible,
        MigrationStage::Irreversible => Stage::Irreversible,
        MigrationStage::Replaced => Stage::Replaced,
        MigrationStage::RolledBack => Stage::RolledBack,
        MigrationStage::Unknown => return Err(records::Error::MigrationStage),
    })
}

fn etcd_members(objects: &ClusterObjects, spec: &crd::Migration) -> Vec<EtcdMember> {
    if let Some(to) = &spec.to {
        let listed = to.members.iter().map(|member| EtcdMember {
            name: member.name.clone(),
            peer_url: member.peer_url.clone(),
            id: None,
        });
        return listed.collect();
    }
    let record = objects.cluster.migration_record();
    let recorded = record.into_iter().flat_map(|record| &record.members);
    let recorded = recorded.filter_map(|member| {
        Some(EtcdMember {
            name: member.name.clone(),
            peer_url: member.peer_urls.first()?.clone(),
            id: member.member_id.as_ref()?.number().ok().map(MemberId),
        })
    });
    recorded.collect()
}

/// The name may have been set after the check, so it is compared with the recorded members.
fn stateful_set(objects: &ClusterObjects, etcd: &[EtcdMember]) -> Option<StatefulSet> {
    let source = objects.cluster.migration_source()?;
    let name = source.stateful_set_name.clone()?;
    let mut members = etcd.iter();
    let replicas = match objects.migration.stateful_set.clone()? {
        _ if !members
            .all(|member| obstacles::is_pod(objects, &name, &member.name, &member.peer_url)) =>
        {
            Err(obstacles::other_stateful_set(&name))
        }
        found => found.map(|scale| scale.map_or(0, |scale| scale.replicas)),
    };
    Some(StatefulSet { name, replicas })
}

fn obstacles(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    spec: &crd::Migration,
) -> Vec<String> {
    if let Some(rival) = &objects.migration.rival {
        return vec![rival.clone()];
    }
    match (objects.check_report(), &responses.member_list) {
        _ if spec.to.is_some() => obstacles::of_destination(objects, spec),
        (Some(report), Some(list)) if objects.awaits_source() => {
            let mut found = obstacles::of_source(objects, &report, &list.members);
            let is_silent = |id| !responses.by_member.contains_key(&etcd_key(id));
            let silent = list.members.iter().filter(|member| is_silent(member.id));
            found.extend(
                silent.map(|member| obstacles::of_silent_member(objects, member, &list.members)),
            );
            found
        }
        (Some(report), None) if objects.awaits_source() && report.has_passed() => {
            let endpoints = spec.from.iter().flat_map(|from| &from.endpoints);
            obstacles::of_hosts(objects, endpoints)
        }
        _ => Vec::new(),
    }
}

fn check(objects: &ClusterObjects, responses: &MemberResponses) -> Check {
    let Some(pod) = objects.current_check_pod() else {
        let is_rolled_back =
            objects.cluster.spec.migration.iter().any(|migration| migration.rollback);
        return match (&objects.pods, objects.check_pod()) {
            (None, _) => Check::Running("its Pod could not be read".to_owned()),
            (_, None) => Check::Absent,
            (_, Some(pod)) if pod.metadata.deletion_timestamp.is_none() => Check::Outdated,
            // No further check has to wait for its name.
            (_, Some(_)) if !objects.awaits_source() || is_rolled_back => Check::Absent,
            (_, Some(_)) => Check::Running("the last Pod is being deleted".to_owned()),
        };
    };
    let name = pod.name_any();
    if backup_pods::has_failed(pod) {
        return Check::Outdated;
    }
    let Some(run) = objects.check_run() else {
        let problem = pod_warnings::problem(pod, None);
        return Check::Running(problem.unwrap_or_else(|| format!("the Pod {name} runs")));
    };
    let Some(report) = objects.check_report() else {
        let message = run.message.as_deref().unwrap_or_default().trim();
        let next_step = if message.contains("unexpected argument") {
            "the image is older than the operator; raise spec.version".to_owned()
        } else {
            format!("see `kubectl logs {name}`")
        };
        return Check::Failed(format!(
            "the check has ended with exit code {} and no report: {message}; {next_step}",
            run.exit_code
        ));
    };
    if report.has_quorate {
        return Check::Failed(format!(
            "members of the source run Quorate, so another migration may be in progress; end it, and \
             delete the Pod {name} to check again"
        ));
    }
    if !report.has_passed() {
        let first = report.findings.first().map(|finding| finding.text());
        return Check::Failed(format!(
            "the source cannot move: {}; `kubectl logs {name}` has the whole report",
            first.unwrap_or(report.verdict)
        ));
    }
    let was_checked = |id| report.member_ids.iter().any(|checked| checked.number() == Ok(id));
    let mut listed = responses.member_list.iter().flat_map(|list| &list.members);
    if objects.awaits_source() && !listed.all(|member| was_checked(member.id)) {
        Check::Outdated
    } else {
        Check::Passed
    }
}

fn backup(objects: &ClusterObjects) -> Backup {
    let has_store =
        objects.cluster.spec.migration.iter().any(|migration| migration.backup.is_some());
    let backup = match &objects.migration.backup {
        _ if !has_store => return Backup::Done,
        None | Some(Ok(None)) => return Backup::Absent,
        Some(Ok(Some(backup))) => backup,
        Some(Err(why)) => return Backup::Running(why.clone()),
    };
    let name = backup.name_any();
    let message = backup.message();
    match backup.status.as_ref().map(|status| status.phase) {
        Some(BackupPhase::Completed) => Backup::Done,
        Some(BackupPhase::Failed) => Backup::Failed(format!(
            "the QuorateBackup {name} has failed: {message}; correct the cause, and delete it to try again"
        )),
        _ => Backup::Running(format!("the QuorateBackup {name} is running: {message}")),
    }
}
