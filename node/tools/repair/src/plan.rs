//! The next step of a repair, as a pure function of the files, the cluster and the record.
//!
//! Two rules hold at every step. No file is moved while the cluster lists its member, and no log is
//! created for an ID that may have had one.

use std::time::Duration;

use membership::{Member, MemberId, Version, is_started, newer};
use quorum::{Fault, Finding, Health, Policy, Role, Step, UnhealthyReason, View};

use crate::record::Record;

/// A learner within this many entries of the voters has caught up; they answer at different times.
const BEHIND_ENTRIES_MAX: u64 = 1000;

/// The first segment of the new log.
const SEGMENT_BYTES: u64 = 64_000_000;

/// A database file grows in steps of this size.
const GROWTH_BYTES: u64 = 16 << 20;

/// The space that the learner needs in addition to the data: its log, its empty database, one step of
/// the received database, and the reserve below which it rejects a snapshot.
const OVERHEAD_BYTES: u64 = SEGMENT_BYTES + 2 * GROWTH_BYTES + server::FREE_BYTES_MIN;

/// The member to repair.
pub(crate) struct Own<'a> {
    pub(crate) name: &'a str,
    pub(crate) peer_urls: &'a [String],
    pub(crate) max_learners: usize,
    /// The peer URLs of the other members of `--initial-cluster`.
    pub(crate) other_peers: Vec<String>,
    pub(crate) force: bool,
    /// The member is new: it has no files, and the cluster does not list it.
    pub(crate) is_join: bool,
    /// The member runs as a child of this command, and so stops at its end.
    pub(crate) is_child: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) log: Log,
    /// The members in the database; none if it cannot be read.
    pub(crate) members: Vec<Member>,
    pub(crate) is_empty: bool,
    pub(crate) free_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Log {
    /// A process has the peer port or the database.
    InUse,
    /// It is damaged or lost, with the reason.
    Unusable(String),
    Intact {
        member: MemberId,
        cluster: u64,
    },
}

/// A cluster that has a quorum.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    pub(crate) id: u64,
    pub(crate) members: Vec<Member>,
    /// Those of other voters follow a linearizable read, unless they report damage.
    pub(crate) answers: Vec<Answer>,
    /// The errors of the other endpoints.
    pub(crate) failures: Vec<String>,
}

/// The status of one member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    pub(crate) member: MemberId,
    pub(crate) endpoint: String,
    pub(crate) is_leader: bool,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) database_bytes: u64,
    pub(crate) errors: Vec<String>,
    /// That of its program.
    pub(crate) version: Version,
    pub(crate) is_downgrading: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Write the record.
    Begin {
        old: Option<MemberId>,
        is_voter: bool,
    },
    Change(Change),
    /// Move the old files away.
    Keep,
    /// Create the log of this learner.
    Create(MemberId),
    /// Run the learner.
    Start,
    /// Stop the member, and remove the record.
    Finish {
        member: MemberId,
        is_voter: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Remove(MemberId),
    AddLearner,
    Promote(MemberId),
}

/// Why there is no action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It may pass by itself.
    Wait(String),
    Refuse(String),
}

pub(crate) fn plan(
    own: &Own<'_>,
    record: Option<&Record>,
    files: &Files,
    cluster: &Observed,
) -> Result<Action, Obstacle> {
    check_identity(own, record, files, cluster).map_err(Obstacle::Refuse)?;
    let listed = cluster.with_urls(own.peer_urls);
    let Some(record) = record else {
        check_files(own, files)?;
        return begin(own, None, files, cluster);
    };
    if let Some(new) = record.new.map(MemberId) {
        let has_log = match files.log {
            Log::InUse => true,
            Log::Intact { member, .. } => member == new,
            Log::Unusable(_) => false,
        };
        return match listed {
            Some(member) if member.id == new && has_log => {
                catch_up(own, record, member, files, cluster)
            }
            // The new member may have acknowledged entries, so it is replaced in turn.
            _ => begin(own, Some(record), files, cluster),
        };
    }
    match listed {
        Some(old) if Some(old.id.0) == record.old => {
            check_replaceable(own, files)?;
            check_removal(old, cluster)?;
            // The record may be that of an earlier command.
            check_space(files, cluster)?;
            Ok(Action::Change(Change::Remove(old.id)))
        }
        // Somebody else has replaced it.
        Some(other) if is_started(other) || !other.is_learner => {
            begin(own, Some(record), files, cluster)
        }
        _ if files.log == Log::InUse => Err(Obstacle::Refuse(IN_USE.to_owned())),
        _ if !files.is_empty => Ok(Action::Keep),
        Some(learner) => Ok(Action::Create(learner.id)),
        None => {
            allows(&cluster.view(), Step::AddLearner, cluster)?;
            check_learners(own, &cluster.view()).map_err(Obstacle::Wait)?;
            Ok(Action::Change(Change::AddLearner))
        }
    }
}

const IN_USE: &str = "the member is running: a process has its peer port or its database; stop it first, and let no second `quorate repair` run";

/// The checks before the first step that need no cluster.
pub(crate) fn check_files(own: &Own<'_>, files: &Files) -> Result<(), Obstacle> {
    if !own.is_join {
        return check_replaceable(own, files);
    }
    let reason = match files.log {
        Log::InUse => {
            "the member is running: a process has its peer port or its database; if it has joined already, nothing is left to do, and otherwise stop it and move its data directory away"
        }
        _ if files.is_empty => return Ok(()),
        _ => {
            "the member has data, but only an empty one can join; if the data is from before a restore or a recovery, move the data directory away, and the files of --wal-dir too"
        }
    };
    Err(Obstacle::Refuse(reason.to_owned()))
}

fn check_replaceable(own: &Own<'_>, files: &Files) -> Result<(), Obstacle> {
    match files.log {
        Log::InUse => Err(Obstacle::Refuse(IN_USE.to_owned())),
        Log::Intact { member, .. } if !own.force => Err(Obstacle::Refuse(format!(
            "the log of member {member} is intact, so it needs no new ID; start the member, which repairs a damaged database by itself. To replace it anyway, add --force"
        ))),
        _ => Ok(()),
    }
}

/// Wrong settings or endpoints must not remove another member, or add this one to another cluster.
fn check_identity(
    own: &Own<'_>,
    record: Option<&Record>,
    files: &Files,
    cluster: &Observed,
) -> Result<(), String> {
    let id = cluster.id;
    let is_listed = |stored: &Member| cluster.members.iter().any(|member| member.id == stored.id);
    let is_foreign = match files.log {
        Log::Intact { cluster, .. } => cluster != id,
        _ => !files.members.is_empty() && !files.members.iter().any(is_listed),
    };
    if is_foreign || record.is_some_and(|record| record.cluster != id) {
        return Err(format!(
            "the endpoints belong to cluster {id:x}, but the data directory does not; correct --endpoints, ETCDCTL_ENDPOINTS or --data-dir, or move the directory away"
        ));
    }
    let listed = cluster.with_urls(own.peer_urls);
    if let Log::Intact { member, .. } = files.log
        && let Some(other) = cluster.members.iter().find(|other| other.id == member)
        && listed.is_none_or(|listed| listed.id != member)
    {
        return Err(format!(
            "the log belongs to member {member} ({}) at {}, but the settings have {} at {}; correct --data-dir and --wal-dir, or use the member's own --name and --initial-advertise-peer-urls",
            other.name,
            other.peer_urls.join(","),
            own.name,
            own.peer_urls.join(",")
        ));
    }
    for member in cluster.members.iter().filter(|member| is_started(member)) {
        let has_urls = listed.is_some_and(|listed| listed.id == member.id);
        if has_urls != (member.name == own.name) {
            return Err(format!(
                "cluster {id:x} has member {} as {} at {}, but the settings have {} at {}; use the member's own --name and --initial-advertise-peer-urls",
                member.id,
                member.name,
                member.peer_urls.join(","),
                own.name,
                own.peer_urls.join(",")
            ));
        }
    }
    Ok(())
}

/// The learner must be able to join. After the removal, the cluster version rises to the lowest
/// version of the other members.
fn check_versions(old: Option<MemberId>, cluster: &Observed) -> Result<(), String> {
    let others = || cluster.answers.iter().filter(|answer| Some(answer.member) != old);
    let lowest = others().map(|answer| &answer.version).min();
    if let Some(version) = lowest.filter(|version| newer::is_newer(version)) {
        return Err(format!(
            "the other members run etcd {version}, and this program cannot join a cluster of that version: replace this member with etcd, then {}",
            newer::way_back(version)
        ));
    }
    if others().any(|answer| answer.is_downgrading) {
        return Err(
            "a downgrade is enabled, during which no member can join; run `etcdctl downgrade cancel` first"
                .to_owned(),
        );
    }
    Ok(())
}

/// Checks everything that could stop the repair after the removal, as far as it is known before.
fn begin(
    own: &Own<'_>,
    record: Option<&Record>,
    files: &Files,
    cluster: &Observed,
) -> Result<Action, Obstacle> {
    check_replaceable(own, files)?;
    let listed = cluster.with_urls(own.peer_urls);
    let old = listed.map(|member| member.id);
    let refuse = |reason| Err(Obstacle::Refuse(reason));
    check_versions(old, cluster).map_err(Obstacle::Refuse)?;
    // A join removes only the learner that it has added, if that has lost its log.
    let added = record.and_then(|record| record.new);
    match listed {
        Some(member) if own.is_join && Some(member.id.0) != added => {
            return refuse(format!(
                "cluster {:x} already has member {} at {}; if this is the right cluster and that member has lost its data, run `quorate service repair`",
                cluster.id,
                member.id,
                own.peer_urls.join(",")
            ));
        }
        Some(member) => check_removal(member, cluster)?,
        None if own.is_join => check_peers(own, cluster).map_err(Obstacle::Refuse)?,
        None if own.force => {}
        None => {
            return refuse(format!(
                "cluster {:x} has no member at {}; if it was removed and must return, add --force",
                cluster.id,
                own.peer_urls.join(",")
            ));
        }
    }
    let mut after = cluster.view();
    after.members.retain(|member| Some(MemberId(member.id.0)) != old);
    allows(&after, Step::AddLearner, cluster)?;
    // A join has removed nothing, so it can wait while another machine is the learner.
    if !own.is_join {
        check_learners(own, &after).map_err(Obstacle::Refuse)?;
    }
    if let Some(corrupt) = cluster.answers.iter().find(|answer| answer.is_corrupt()) {
        return refuse(format!(
            "the CORRUPT alarm names member {}, whose data the learner could receive; replace or remove that member first",
            corrupt.member
        ));
    }
    check_space(files, cluster)?;
    let was_voter = record.is_some_and(|record| record.is_voter);
    Ok(Action::Begin { old, is_voter: was_voter || listed.is_none_or(|member| !member.is_learner) })
}

/// An empty directory has no cluster ID, so only the settings show that the endpoints are wrong.
fn check_peers(own: &Own<'_>, cluster: &Observed) -> Result<(), String> {
    let mut listed = cluster.members.iter().flat_map(|member| &member.peer_urls);
    if own.other_peers.is_empty() || listed.any(|url| own.other_peers.contains(url)) {
        return Ok(());
    }
    Err(format!(
        "the endpoints belong to cluster {:x}, which has no member of --initial-cluster; correct --endpoints, ETCDCTL_ENDPOINTS or ETCD_INITIAL_CLUSTER",
        cluster.id
    ))
}

fn check_learners(own: &Own<'_>, view: &View) -> Result<(), String> {
    let learners = view.members.len() - view.voters().count();
    if learners >= own.max_learners {
        return Err(format!(
            "the cluster has {learners} other learners, and --max-learners={} allows no more; one of them must be promoted or removed first",
            own.max_learners
        ));
    }
    Ok(())
}

fn check_space(files: &Files, cluster: &Observed) -> Result<(), Obstacle> {
    let database_bytes = cluster.answers.iter().map(|answer| answer.database_bytes).max();
    let needed = database_bytes.unwrap_or(0).saturating_add(OVERHEAD_BYTES);
    if files.free_bytes < needed {
        return Err(Obstacle::Refuse(format!(
            "the disk of the data directory has {} free bytes, but the new files need {needed} next to the old ones; free some space, or move the old files to another disk",
            files.free_bytes
        )));
    }
    Ok(())
}

fn check_removal(old: &Member, cluster: &Observed) -> Result<(), Obstacle> {
    if let Some(answer) = cluster.answer(old.id) {
        return Err(Obstacle::Refuse(format!(
            "the member is running: {} answers at {}; stop it first, and run this command on its machine",
            old.id, answer.endpoint
        )));
    }
    allows(&cluster.view(), Step::Remove(quorum::MemberId(old.id.0)), cluster)
}

fn catch_up(
    own: &Own<'_>,
    record: &Record,
    member: &Member,
    files: &Files,
    cluster: &Observed,
) -> Result<Action, Obstacle> {
    let id = member.id;
    if !member.is_learner {
        return Ok(Action::Finish { member: id, is_voter: true });
    }
    if files.log != Log::InUse {
        return Ok(Action::Start);
    }
    let committed = cluster.committed();
    let wait = |reason| Err(Obstacle::Wait(reason));
    match cluster.answer(id) {
        None if !is_started(member) => {
            return wait(format!("learner {id} has not received the data yet"));
        }
        None => return wait(format!("learner {id} does not answer{}", cluster.details())),
        Some(&Answer { applied, .. }) if applied.saturating_add(BEHIND_ENTRIES_MAX) < committed => {
            return wait(format!("learner {id} has applied {applied} of {committed} entries"));
        }
        Some(_) => {}
    }
    if !record.is_voter {
        return Ok(Action::Finish { member: id, is_voter: false });
    }
    let verdict = quorum::check_step(
        &cluster.view(),
        Step::Promote(quorum::MemberId(id.0)),
        Policy::default(),
    );
    if !verdict.allowed() {
        return wait(format!("{verdict}{}", cluster.details()));
    }
    if own.is_child && verdict.before.healthy.len() < verdict.after.need() {
        return Err(Obstacle::Refuse(format!(
            "as a voter, {id} would be needed for the quorum, so this command could not stop it; start the member as usual"
        )));
    }
    Ok(Action::Change(Change::Promote(id)))
}

/// Applies the strict rule, which a leader that runs etcd does not.
fn allows(view: &View, step: Step, cluster: &Observed) -> Result<(), Obstacle> {
    let verdict = quorum::check_step(view, step, Policy::default());
    let has_majority = verdict.before.healthy.len() >= verdict.before.need();
    let details = cluster.details();
    match (verdict.allowed(), has_majority) {
        (true, true) => Ok(()),
        (true, false) => Err(Obstacle::Wait(format!(
            "there is no healthy majority: {}{details}",
            verdict.before
        ))),
        (false, _) => Err(Obstacle::Wait(format!("{verdict}{details}"))),
    }
}

impl Files {
    pub(crate) fn in_use() -> Files {
        Files { log: Log::InUse, members: Vec::new(), is_empty: false, free_bytes: 0 }
    }
}

impl Answer {
    /// Whether an alarm in its errors, such as `memberID:7 alarm:CORRUPT`, names the member itself.
    fn is_corrupt(&self) -> bool {
        let own = format!("memberID:{}", self.member.0);
        self.errors.iter().any(|error| error.split_whitespace().eq([own.as_str(), "alarm:CORRUPT"]))
    }

    fn fault(&self) -> Option<Fault> {
        Fault::of(&Finding::parse_all(&self.errors), false)
    }
}

impl Observed {
    /// The member with exactly these peer URLs.
    pub(crate) fn with_urls(&self, urls: &[String]) -> Option<&Member> {
        self.members.iter().find(|member| {
            member.peer_urls.iter().all(|url| urls.contains(url))
                && urls.iter().all(|url| member.peer_urls.contains(url))
        })
    }

    /// The endpoint for changes: that of a healthy voter, if possible of the leader.
    pub(crate) fn endpoint(&self) -> Option<&str> {
        let voters = self.members.iter().filter(|member| !member.is_learner);
        let answers = voters.filter_map(|voter| self.answer(voter.id));
        let best = answers.min_by_key(|answer| (answer.fault().is_some(), !answer.is_leader))?;
        Some(&best.endpoint)
    }

    fn answer(&self, id: MemberId) -> Option<&Answer> {
        self.answers.iter().find(|answer| answer.member == id)
    }

    fn committed(&self) -> u64 {
        self.answers.iter().map(|answer| answer.committed).max().unwrap_or(0)
    }

    /// The errors of endpoints and members, to append to a reason.
    fn details(&self) -> String {
        let errors = self.answers.iter().flat_map(|answer| {
            let own = Finding::parse_all(&answer.errors).into_iter().filter(Finding::is_fault);
            own.map(|error| format!("{}: {error}", answer.endpoint))
        });
        self.failures.iter().cloned().chain(errors).map(|text| format!("; {text}")).collect()
    }

    fn view(&self) -> View {
        let members = self.members.iter().map(|member| {
            let answer = self.answer(member.id);
            let health = match answer {
                Some(answer) => Health::Healthy.with_fault(answer.fault()),
                None if is_started(member) => Health::Unhealthy(UnhealthyReason::Unknown),
                None => Health::Unhealthy(UnhealthyReason::NotStarted),
            };
            quorum::Member {
                id: quorum::MemberId(member.id.0),
                role: if member.is_learner { Role::Learner } else { Role::Voter },
                started: is_started(member),
                connected_for: answer.map(|_| Duration::MAX),
                health,
                // The leader checks the log of a learner itself.
                matched: None,
            }
        });
        View {
            observer: None,
            leader: None,
            members: members.collect(),
            committed: self.committed(),
            unapplied_change: false,
        }
    }
}

#[cfg(test)]
mod tests;
