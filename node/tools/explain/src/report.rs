//! Evaluates the observations: a pure function from [`Observed`] to [`Report`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use health::Cause;
use quorum::{Arithmetic, Health, MemberId, Policy, Role, Step, UnhealthyReason, Verdict, View};

use crate::finding::ClusterFinding;
use crate::findings;
use crate::observed::{Alarm, Answer, Disk, Listed, Observed, PolledEndpoint, Program};
use crate::silence::Silence;

/// A smaller lag is ignored, because the members answer at slightly different times.
pub(crate) const IN_STEP_ENTRIES: u64 = 100;

/// The content of the report, in text and in JSON.
#[derive(Debug)]
pub(crate) struct Report {
    /// Sorted by ID.
    pub(crate) clusters: Vec<Cluster>,
    pub(crate) disks: Vec<Disk>,
    /// Endpoints without an answer that are in no member list, with the error.
    pub(crate) unlisted: Vec<(String, String)>,
    /// The details of all endpoints without a status.
    pub(crate) unanswered: Vec<crate::Unanswered>,
    /// Endpoints that answer, but deny their status.
    pub(crate) restricted: Vec<crate::Unanswered>,
    /// The most severe first.
    pub(crate) findings: Vec<ClusterFinding>,
}

/// One cluster, as its members describe it.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) id: u64,
    /// The leader in the highest term that a member reports.
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    /// Whether the leader has answered, or a majority of the voters follow it.
    pub(crate) has_leader: bool,
    /// Whether there is a leader, the voters with a fault leave a quorum, and no member reports that
    /// nothing commits.
    pub(crate) can_commit: bool,
    /// The leader's software; unknown if the leader did not answer.
    pub(crate) leader_program: Program,
    /// The members of the first list in `lists`, sorted by ID.
    pub(crate) members: Vec<Member>,
    /// The distinct member lists, each with the members that have it. The first is the leader's or,
    /// without a leader's answer, that of the member with the highest applied index.
    pub(crate) lists: Vec<(Vec<u64>, Vec<Listed>)>,
    /// The IDs that several processes use, each with the names and endpoints of those.
    pub(crate) duplicated: BTreeMap<u64, Vec<(String, String)>>,
    pub(crate) quorum: Arithmetic,
    /// How many healthy voters may fail before the quorum is lost.
    pub(crate) failures_tolerated: usize,
    /// Voters that answer, but cannot store entries.
    pub(crate) faulty_voters: usize,
    /// Those of them that only doubt their data, and so still store entries.
    pub(crate) damaged_voters: usize,
    /// Those of them that only lack the other members.
    pub(crate) cut_off_voters: usize,
    pub(crate) alarms: BTreeSet<Alarm>,
    /// The answer of the strict reconfiguration check to each possible step.
    pub(crate) verdicts: Vec<Verdict>,
}

/// One member: its entry in the member list, and its answer.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) listed: Listed,
    pub(crate) health: Health,
    /// The answer of the first endpoint that responded.
    pub(crate) answer: Option<Answer>,
    /// The endpoint that gave `answer`.
    pub(crate) endpoint: Option<String>,
    /// The endpoints that did not answer, with the error.
    pub(crate) failures: Vec<(String, String)>,
    /// Difference between the highest committed index of all members and this member's applied
    /// index.
    pub(crate) behind: Option<u64>,
}

pub(crate) fn report(observed: &Observed) -> Report {
    let mut by_cluster: BTreeMap<u64, Vec<&PolledEndpoint>> = BTreeMap::new();
    for polled in &observed.endpoints {
        if let Ok(answer) = &polled.answer {
            by_cluster.entry(answer.cluster).or_default().push(polled);
        }
    }
    let failures: Vec<(&str, &str)> = observed
        .endpoints
        .iter()
        .filter_map(|polled| {
            Some((polled.endpoint.as_str(), polled.answer.as_ref().err()?.as_str()))
        })
        .collect();
    let clusters: Vec<Cluster> =
        by_cluster.into_iter().map(|(id, polled)| cluster(id, &polled, &failures)).collect();
    let named: BTreeSet<&str> = clusters
        .iter()
        .flat_map(|cluster| &cluster.members)
        .flat_map(|member| &member.failures)
        .map(|(endpoint, _)| endpoint.as_str())
        .collect();
    let unlisted = failures
        .iter()
        .filter(|(endpoint, _)| !named.contains(endpoint))
        .map(|(endpoint, error)| ((*endpoint).to_owned(), (*error).to_owned()))
        .collect();
    let mut report = Report {
        clusters,
        disks: observed.disks.clone(),
        unlisted,
        unanswered: Vec::new(),
        restricted: Vec::new(),
        findings: Vec::new(),
    };
    report.findings = findings::of(&report);
    report
}

fn cluster(id: u64, polled: &[&PolledEndpoint], failures: &[(&str, &str)]) -> Cluster {
    let answers: Vec<(&str, &Answer)> = polled
        .iter()
        .filter_map(|polled| Some((polled.endpoint.as_str(), polled.answer.as_ref().ok()?)))
        .collect();
    let term = answers.iter().map(|(_, answer)| answer.term).max();
    let term = term.unwrap_or_default();
    let leader = answers
        .iter()
        .filter(|(_, answer)| answer.term == term)
        .map(|(_, answer)| answer.leader)
        .find(|leader| *leader != 0);
    let leaders_answer = answers
        .iter()
        .map(|(_, answer)| *answer)
        .find(|answer| answer.term == term && Some(answer.member) == leader);

    let lists = lists(&answers, leaders_answer);
    let listed = lists.first().map_or(&[][..], |(_, list)| list);
    let furthest = answers.iter().map(|(_, answer)| answer.committed).max();
    let mut members: Vec<Member> = listed
        .iter()
        .map(|listed| {
            let answer = answers.iter().find(|(_, answer)| answer.member == listed.id);
            let own = |endpoint: &str| {
                listed
                    .client_urls
                    .iter()
                    .any(|url| url.trim_start_matches("http://").trim_end_matches('/') == endpoint)
            };
            Member {
                listed: listed.clone(),
                health: Health::Unhealthy(UnhealthyReason::Unknown),
                answer: answer.map(|(_, answer)| (*answer).clone()),
                endpoint: answer.map(|(endpoint, _)| (*endpoint).to_owned()),
                failures: failures
                    .iter()
                    .filter(|(endpoint, _)| own(endpoint))
                    .map(|(endpoint, error)| ((*endpoint).to_owned(), (*error).to_owned()))
                    .collect(),
                behind: answer
                    .map(|(_, answer)| furthest.unwrap_or(0).saturating_sub(answer.applied)),
            }
        })
        .collect();
    members.sort_by_key(|member| member.listed.id);

    let voters = members.iter().filter(|member| !member.listed.is_learner);
    let following = voters
        .clone()
        .filter(|member| {
            let follows =
                |answer: &Answer| answer.term == term && answer.leader == leader.unwrap_or(0);
            member.answer.as_ref().is_some_and(follows)
        })
        .count();
    let need = quorum::need(voters.count());
    let has_leader = leader.is_some() && (leaders_answer.is_some() || following >= need);
    for member in &mut members {
        let fault = member.answer.as_ref().and_then(Answer::fault);
        let contact = health(member, leader.filter(|_| has_leader), leaders_answer);
        member.health = contact.with_fault(fault);
    }

    let view = view(&members, leader.filter(|_| has_leader), furthest.unwrap_or(0));
    let verdicts = verdicts(&view);
    let now = verdicts.first().map_or_else(|| arithmetic(&view), |verdict| verdict.before.clone());
    let faulty_voters = view.voters().filter(|voter| voter.health.fault().is_some()).count();
    let damaged_voters = view.voters().filter(|voter| voter.health.is_only_damaged()).count();
    let lost_by_faults = faulty_voters > 0 && now.healthy.len() + damaged_voters < now.need();
    let cut_off_voters = members.iter().filter(|member| member.is_cut_off_voter()).count();
    let nothing_commits = answers.iter().any(|(_, answer)| answer.reports(Cause::NothingCommits));
    Cluster {
        id,
        leader,
        term,
        has_leader,
        can_commit: has_leader && !lost_by_faults && !nothing_commits,
        faulty_voters,
        damaged_voters,
        cut_off_voters,
        leader_program: leaders_answer.map_or(Program::Unknown, |answer| answer.program),
        failures_tolerated: now.healthy.len().saturating_sub(now.need()),
        alarms: answers.iter().flat_map(|(_, answer)| answer.alarms.iter().cloned()).collect(),
        members,
        lists,
        duplicated: duplicated(&answers),
        quorum: now,
        verdicts,
    }
}

/// See [`Cluster::duplicated`]. A process publishes its name and client URLs before it serves, so all
/// endpoints of one process list the same for it.
fn duplicated(answers: &[(&str, &Answer)]) -> BTreeMap<u64, Vec<(String, String)>> {
    let mut processes: BTreeMap<u64, BTreeMap<_, &str>> = BTreeMap::new();
    for (endpoint, answer) in answers {
        if let Some(own) = answer.members.iter().find(|listed| listed.id == answer.member) {
            let of_id = processes.entry(own.id).or_default();
            of_id.entry((&own.name, &own.client_urls)).or_insert(endpoint);
        }
    }
    processes.retain(|_, of_id| of_id.len() > 1);
    let named = processes.into_iter().map(|(id, of_id)| {
        let names =
            of_id.into_iter().map(|((name, _), endpoint)| (name.clone(), endpoint.to_owned()));
        (id, names.collect())
    });
    named.collect()
}

/// See [`Cluster::lists`].
fn lists(answers: &[(&str, &Answer)], leaders: Option<&Answer>) -> Vec<(Vec<u64>, Vec<Listed>)> {
    let mut lists: Vec<(Vec<u64>, Vec<Listed>)> = Vec::new();
    let mut order: Vec<&Answer> = answers.iter().map(|(_, answer)| *answer).collect();
    order.retain(|answer| !answer.members.is_empty());
    let leads = |answer: &Answer| leaders.is_some_and(|leader| leader.member == answer.member);
    order.sort_by_key(|answer| (!leads(answer), std::cmp::Reverse(answer.applied), answer.member));
    for answer in order {
        let mut list = answer.members.clone();
        list.sort_by_key(|member| member.id);
        match lists.iter_mut().find(|(_, known)| *known == list) {
            Some((ids, _)) if ids.contains(&answer.member) => {}
            Some((ids, _)) => ids.push(answer.member),
            None => lists.push((vec![answer.member], list)),
        }
    }
    lists
}

/// Apart from its faults, a member is healthy if it answers this command, follows the leader,
/// and is connected to it according to the leader's metrics. The leader itself checks a membership
/// change by its own connections, so its answer may differ.
fn health(member: &Member, leader: Option<u64>, leaders_answer: Option<&Answer>) -> Health {
    let id = member.listed.id;
    let Some(answer) = &member.answer else {
        return Health::Unhealthy(if member.listed.name.is_empty() {
            UnhealthyReason::NotStarted
        } else {
            UnhealthyReason::Unknown
        });
    };
    if leader == Some(id) {
        return Health::Healthy;
    }
    let connected = leaders_answer.and_then(|leader| leader.connected.as_ref());
    match (leader, connected) {
        // Without a leader, a member that answers counts as healthy: nothing else is known.
        (None, _) => Health::Healthy,
        (Some(_), Some(connected)) if !connected.get(&id).copied().unwrap_or(false) => {
            Health::Unhealthy(UnhealthyReason::NotConnected)
        }
        (Some(leader), _) if answer.leader != leader => {
            Health::Unhealthy(UnhealthyReason::NoMessageInTerm)
        }
        _ => Health::Healthy,
    }
}

fn view(members: &[Member], leader: Option<u64>, committed: u64) -> View {
    let members = members.iter().map(|member| {
        let matched = member.behind.map(|behind| {
            if behind <= IN_STEP_ENTRIES { committed } else { committed - behind.min(committed) }
        });
        let is_connected = member.health == Health::Healthy || member.health.fault().is_some();
        quorum::Member {
            id: MemberId(member.listed.id),
            role: if member.listed.is_learner { Role::Learner } else { Role::Voter },
            started: !member.listed.name.is_empty(),
            connected_for: is_connected.then_some(Duration::MAX),
            health: member.health,
            matched,
        }
    });
    View {
        observer: None,
        leader: leader.map(MemberId),
        members: members.collect(),
        committed,
        unapplied_change: false,
    }
}

fn arithmetic(view: &View) -> Arithmetic {
    Arithmetic {
        voters: view.voters().count(),
        healthy: view
            .voters()
            .filter(|voter| voter.is_healthy_voter())
            .map(|voter| voter.id)
            .collect(),
    }
}

fn verdicts(view: &View) -> Vec<Verdict> {
    let mut steps = vec![Step::AddVoter, Step::AddLearner];
    let learners = view.members.iter().filter(|m| m.role == Role::Learner);
    steps.extend(learners.map(|learner| Step::Promote(learner.id)));
    steps.extend(view.members.iter().map(|member| Step::Remove(member.id)));
    steps.extend(view.members.iter().map(|member| Step::Restart(member.id)));
    if let Some(leader) = view.leader {
        let others = view.voters().filter(|voter| voter.id != leader);
        steps.extend(others.map(|voter| Step::MoveLeader(voter.id)));
    }
    steps.into_iter().map(|step| quorum::check_step(view, step, Policy::default())).collect()
}

impl Member {
    fn is_cut_off_voter(&self) -> bool {
        let is_only_cut_off = |answer: &Answer| {
            let mut faults = answer.verdict().into_iter().filter(health::Finding::is_fault);
            answer.reports(Cause::CutOff) && faults.all(|found| found.cause == Cause::CutOff)
        };
        !self.listed.is_learner
            && self.health.fault().is_some()
            && self.answer.as_ref().is_some_and(is_only_cut_off)
    }
}

impl Report {
    /// Why an endpoint has not answered, if that is known.
    pub(crate) fn silence(&self, endpoint: &str) -> Option<Silence> {
        self.unanswered.iter().find(|error| error.failure.endpoint == endpoint)?.silence
    }

    /// The same for a member without an answer.
    pub(crate) fn silence_of(&self, member: &Member) -> Option<Silence> {
        let failures = member.failures.iter().filter(|_| member.answer.is_none());
        // The evidence for a process at one of its URLs outweighs the lack of one at another.
        failures.filter_map(|(endpoint, _)| self.silence(endpoint)).max()
    }
}

impl Cluster {
    /// The member's name and ID, or only the ID if it has no name.
    pub(crate) fn name(&self, id: u64) -> String {
        let member = self.members.iter().find(|member| member.listed.id == id);
        match member {
            Some(member) if !member.listed.name.is_empty() => {
                format!("{} ({id:x})", member.listed.name)
            }
            _ => format!("{id:x}"),
        }
    }

    /// The members that answered.
    pub(crate) fn answers(&self) -> impl Iterator<Item = (&Member, &Answer)> {
        self.members.iter().filter_map(|member| Some((member, member.answer.as_ref()?)))
    }
}
