//! Runs the same membership changes on etcd and Quorate in many situations. Both must return the
//! same result, except where the rule of Quorate is stricter: then etcd allows the change, and the
//! error of Quorate states the reason.
//!
//! The changes of a situation run one after the other on one cluster. An allowed change is undone
//! if possible; those that cannot be undone come last.

use std::sync::Mutex;
use std::time::Duration;

use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, report_skipped_test};

use crate::documented;

use super::{
    MISSING, NOT_ENOUGH_STARTED, UNUSED_URL, add_learner, id_of, member_command, wait_connected,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Adds an unstarted voter, and removes it if that was allowed.
    AddVoter,
    /// Adds an unstarted voter and keeps it.
    AddVoterAndKeep,
    /// Adds an unstarted learner, and removes it if that was allowed.
    AddLearner,
    /// Adds an unstarted learner and keeps it.
    AddLearnerAndKeep,
    /// Promotes a learner that never started.
    PromoteUnstarted,
    PromoteLearner,
    PromoteVoter,
    PromoteUnknown,
    RemoveAdded,
    RemoveHealthy,
    RemoveContacted,
    RemoveDead,
    RemoveUnknown,
    UpdateUnknown,
    /// Sets the peer URL to that of another member.
    UpdateToTaken,
}

use Step::{
    AddLearner, AddLearnerAndKeep, AddVoter, AddVoterAndKeep, PromoteLearner, PromoteUnknown,
    PromoteUnstarted, PromoteVoter, RemoveAdded, RemoveContacted, RemoveDead, RemoveHealthy,
    RemoveUnknown, UpdateToTaken, UpdateUnknown,
};

impl Step {
    /// The name in the document.
    fn name(self) -> &'static str {
        match self {
            AddVoter => "add a voter",
            AddVoterAndKeep => "add a voter to stay",
            AddLearner => "add a learner",
            AddLearnerAndKeep => "add a learner to stay",
            PromoteUnstarted => "promote a learner that has not started",
            PromoteLearner => "promote the learner",
            PromoteVoter => "promote a voter",
            PromoteUnknown => "promote an unknown member",
            RemoveAdded => "remove the added member",
            RemoveHealthy => "remove a healthy voter",
            RemoveContacted => "remove the member that gets the call",
            RemoveDead => "remove the dead one",
            RemoveUnknown => "remove an unknown member",
            UpdateUnknown => "update an unknown member",
            UpdateToTaken => "give a member the URL of another",
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    /// Both programs return this.
    Both(&'static str),
    /// etcd allows the change, and Quorate returns this error.
    Stricter(&'static str),
    /// The call times out; etcd may instead return that there is no leader.
    NoLeader,
}

use Expected::{Both, NoLeader, Stricter};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Learner {
    None,
    Alive,
    Dead,
}

struct Situation {
    name: &'static str,
    voters: usize,
    dead: usize,
    learner: Learner,
    /// Flags of both programs.
    flags: &'static [&'static str],
    /// Additional flags of Quorate.
    quorate: &'static [&'static str],
    /// Whether calls are sent to the leader or to a follower.
    at_leader: bool,
    rows: &'static [(Step, Expected)],
    /// Runs only with `QUORATE_TABLE=all`.
    long: bool,
}

const UNHEALTHY: &str = "etcdserver: unhealthy cluster";
const NOT_FOUND: &str = "etcdserver: member not found";
const NOT_A_LEARNER: &str = "etcdserver: can only promote a learner member";
const NOT_READY: &str =
    "etcdserver: can only promote a learner member which is in sync with leader";
const TOO_MANY: &str = "etcdserver: too many learner members in cluster";
const TAKEN: &str = "etcdserver: Peer URLs already exists";
const TIMED_OUT: &str = "context deadline exceeded";
const NO_LEADER: &str = "etcdserver: no leader";
const FATAL: &str = "would lose the quorum";
const NO_STRICT_CHECK: &[&str] = &["--strict-reconfig-check=false"];

const DEFAULT: Situation = Situation {
    name: "",
    voters: 3,
    dead: 0,
    learner: Learner::None,
    flags: &[],
    quorate: &[],
    at_leader: false,
    rows: &[],
    long: false,
};

const SITUATIONS: &[Situation] = &[
    Situation {
        name: "one voter",
        voters: 1,
        rows: &[
            (RemoveUnknown, Both(NOT_FOUND)),
            (UpdateUnknown, Both(NOT_FOUND)),
            (PromoteUnknown, Both(NOT_FOUND)),
            (PromoteVoter, Both(NOT_A_LEARNER)),
            (RemoveContacted, Both(NOT_ENOUGH_STARTED)),
            (AddLearnerAndKeep, Both("ok")),
            (AddLearner, Both(TOO_MANY)),
            (PromoteUnstarted, Both(NOT_READY)),
            (RemoveAdded, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "one voter, and one that has not started",
        voters: 1,
        rows: &[
            (AddVoterAndKeep, Both("ok")),
            (RemoveContacted, Both(NOT_ENOUGH_STARTED)),
            (AddVoter, Both(NOT_ENOUGH_STARTED)),
        ],
        ..DEFAULT
    },
    Situation {
        name: "two voters",
        voters: 2,
        rows: &[(AddVoter, Both("ok")), (AddLearner, Both("ok")), (RemoveHealthy, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "two voters, one dead",
        voters: 2,
        dead: 1,
        rows: &[
            (AddVoter, Both(UNHEALTHY)),
            (AddLearner, Both(UNHEALTHY)),
            (RemoveContacted, Both(UNHEALTHY)),
            (RemoveDead, Both(TIMED_OUT)),
        ],
        ..DEFAULT
    },
    Situation {
        name: "three voters",
        rows: &[
            (RemoveUnknown, Both(NOT_FOUND)),
            (PromoteUnknown, Both(NOT_FOUND)),
            (PromoteVoter, Both(NOT_A_LEARNER)),
            (UpdateToTaken, Both(TAKEN)),
            (AddLearner, Both("ok")),
            (AddVoter, Both("ok")),
            (RemoveHealthy, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "three voters, one dead",
        dead: 1,
        at_leader: true,
        rows: &[
            (AddVoter, Both(UNHEALTHY)),
            (AddLearner, Both(UNHEALTHY)),
            (RemoveHealthy, Both(UNHEALTHY)),
            (RemoveContacted, Both(UNHEALTHY)),
            (RemoveDead, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "three voters, two dead",
        dead: 2,
        rows: &[
            (AddVoter, Both(UNHEALTHY)),
            (AddLearner, Both(UNHEALTHY)),
            (RemoveContacted, Both(UNHEALTHY)),
            (RemoveDead, Both(TIMED_OUT)),
        ],
        ..DEFAULT
    },
    Situation {
        name: "three voters and a learner",
        learner: Learner::Alive,
        rows: &[(AddLearner, Both(TOO_MANY)), (PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "three voters and a dead learner",
        learner: Learner::Dead,
        rows: &[(PromoteLearner, Stricter("is not connected"))],
        ..DEFAULT
    },
    Situation {
        name: "three voters, one dead, and a learner",
        dead: 1,
        learner: Learner::Alive,
        at_leader: true,
        rows: &[(PromoteLearner, Stricter(FATAL))],
        ..DEFAULT
    },
    Situation {
        name: "three voters and a dead learner, etcd's rule alone",
        learner: Learner::Dead,
        quorate: &["--quorate-membership-rule=etcd"],
        rows: &[(PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "three voters, one dead, no strict check",
        dead: 1,
        flags: NO_STRICT_CHECK,
        rows: &[
            (RemoveUnknown, Both(NOT_FOUND)),
            (AddLearner, Both("ok")),
            (AddVoterAndKeep, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "five voters, one dead",
        voters: 5,
        dead: 1,
        rows: &[
            (AddLearner, Both("ok")),
            (AddVoter, Stricter(FATAL)),
            (RemoveHealthy, Stricter(FATAL)),
        ],
        ..DEFAULT
    },
    Situation {
        name: "four voters, one dead",
        voters: 4,
        dead: 1,
        long: true,
        rows: &[
            (AddLearner, Both("ok")),
            (AddVoter, Both("ok")),
            (RemoveDead, Both("ok")),
            (RemoveHealthy, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "five voters, two dead",
        voters: 5,
        dead: 2,
        rows: &[
            (AddLearner, Both(UNHEALTHY)),
            (AddVoter, Both(UNHEALTHY)),
            (RemoveHealthy, Both(UNHEALTHY)),
            (RemoveDead, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "five voters, one dead, and a learner",
        voters: 5,
        dead: 1,
        learner: Learner::Alive,
        long: true,
        rows: &[(PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "five voters, one dead, etcd's rule alone",
        voters: 5,
        dead: 1,
        quorate: &["--quorate-membership-rule=etcd"],
        long: true,
        rows: &[(AddVoter, Both("ok")), (RemoveHealthy, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "four voters",
        voters: 4,
        long: true,
        rows: &[(AddLearner, Both("ok")), (AddVoter, Both("ok")), (RemoveHealthy, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "four voters, two dead",
        voters: 4,
        dead: 2,
        long: true,
        rows: &[
            (AddVoter, Both(UNHEALTHY)),
            (AddLearner, Both(UNHEALTHY)),
            (RemoveHealthy, Both(UNHEALTHY)),
            (RemoveContacted, Both(UNHEALTHY)),
            (RemoveDead, Both(TIMED_OUT)),
        ],
        ..DEFAULT
    },
    Situation {
        name: "five voters",
        voters: 5,
        long: true,
        rows: &[
            (PromoteVoter, Both(NOT_A_LEARNER)),
            (UpdateToTaken, Both(TAKEN)),
            (AddLearner, Both("ok")),
            (AddVoter, Both("ok")),
            (RemoveHealthy, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "one voter and a learner",
        voters: 1,
        learner: Learner::Alive,
        long: true,
        rows: &[
            (AddLearner, Both(TOO_MANY)),
            (RemoveContacted, Both(NOT_ENOUGH_STARTED)),
            (PromoteLearner, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "two voters and a learner",
        voters: 2,
        learner: Learner::Alive,
        long: true,
        rows: &[(AddLearner, Both(TOO_MANY)), (AddVoter, Both("ok")), (PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "two voters and a dead learner",
        voters: 2,
        learner: Learner::Dead,
        long: true,
        rows: &[(PromoteLearner, Stricter("is not connected"))],
        ..DEFAULT
    },
    Situation {
        name: "two voters, one dead, and a learner",
        voters: 2,
        dead: 1,
        learner: Learner::Alive,
        long: true,
        rows: &[
            (AddVoter, Both(UNHEALTHY)),
            (AddLearner, Both(UNHEALTHY)),
            (RemoveContacted, Both(UNHEALTHY)),
            (PromoteLearner, NoLeader),
        ],
        ..DEFAULT
    },
    Situation {
        name: "three voters, two dead, and a learner",
        dead: 2,
        learner: Learner::Alive,
        long: true,
        rows: &[(AddLearner, Both(UNHEALTHY)), (PromoteLearner, NoLeader)],
        ..DEFAULT
    },
    Situation {
        name: "four voters and a learner",
        voters: 4,
        learner: Learner::Alive,
        long: true,
        rows: &[(AddLearner, Both(TOO_MANY)), (AddVoter, Both("ok")), (PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "four voters, one dead, and a learner",
        voters: 4,
        dead: 1,
        learner: Learner::Alive,
        at_leader: true,
        long: true,
        rows: &[(PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "five voters and a dead learner",
        voters: 5,
        learner: Learner::Dead,
        long: true,
        rows: &[(PromoteLearner, Stricter("is not connected"))],
        ..DEFAULT
    },
    Situation {
        name: "five voters, two dead, and a learner",
        voters: 5,
        dead: 2,
        learner: Learner::Alive,
        at_leader: true,
        long: true,
        rows: &[
            (AddVoter, Both(UNHEALTHY)),
            (AddLearner, Both(UNHEALTHY)),
            (RemoveHealthy, Both(UNHEALTHY)),
            (PromoteLearner, Stricter(FATAL)),
        ],
        ..DEFAULT
    },
    Situation {
        name: "one voter, no strict check",
        voters: 1,
        flags: NO_STRICT_CHECK,
        long: true,
        rows: &[
            (PromoteVoter, Both(NOT_A_LEARNER)),
            (AddLearnerAndKeep, Both("ok")),
            (PromoteUnstarted, Both(NOT_READY)),
            (RemoveAdded, Both("ok")),
            (AddVoterAndKeep, Both("ok")),
        ],
        ..DEFAULT
    },
    Situation {
        name: "two voters, one dead, no strict check",
        voters: 2,
        dead: 1,
        flags: NO_STRICT_CHECK,
        long: true,
        rows: &[(AddVoter, Both(TIMED_OUT)), (RemoveDead, Both(TIMED_OUT))],
        ..DEFAULT
    },
    Situation {
        name: "three voters and a dead learner, no strict check",
        learner: Learner::Dead,
        flags: NO_STRICT_CHECK,
        long: true,
        rows: &[(AddLearner, Both(TOO_MANY)), (PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "three voters, one dead, and a learner, no strict check",
        dead: 1,
        learner: Learner::Alive,
        flags: NO_STRICT_CHECK,
        at_leader: true,
        long: true,
        rows: &[(PromoteLearner, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "three voters, one dead, no strict check, a healthy one leaves",
        dead: 1,
        flags: NO_STRICT_CHECK,
        at_leader: true,
        long: true,
        rows: &[(RemoveHealthy, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "five voters, two dead, and a learner, no strict check",
        voters: 5,
        dead: 2,
        learner: Learner::Alive,
        flags: NO_STRICT_CHECK,
        at_leader: true,
        long: true,
        rows: &[(PromoteLearner, Both("ok")), (RemoveDead, Both("ok"))],
        ..DEFAULT
    },
    Situation {
        name: "five voters, two dead, no strict check",
        voters: 5,
        dead: 2,
        flags: NO_STRICT_CHECK,
        at_leader: true,
        long: true,
        rows: &[(AddLearner, Both("ok")), (RemoveDead, Both("ok")), (RemoveHealthy, Both("ok"))],
        ..DEFAULT
    },
];

/// Number of situations that are tested in parallel. Each has two clusters, one per program, which
/// wait most of the time for the health interval.
const PARALLEL_SITUATIONS: usize = 4;

#[test]
fn every_membership_change_has_the_result_of_etcd_or_a_stricter_one() {
    let long = std::env::var_os("QUORATE_TABLE").is_some_and(|value| value == "all");
    let selected: Vec<&Situation> = SITUATIONS.iter().filter(|s| long || !s.long).collect();
    let queue = Mutex::new(selected.iter());
    let problems = Mutex::new(Vec::new());
    let tools_missing = Mutex::new(false);
    let observed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL_SITUATIONS {
            scope.spawn(|| {
                loop {
                    let next = queue.lock().expect("the mutex is not poisoned").next();
                    let Some(situation) = next else { return };
                    match differences(situation, &observed) {
                        Some(mut found) => {
                            problems.lock().expect("the mutex is not poisoned").append(&mut found)
                        }
                        None => *tools_missing.lock().expect("the mutex is not poisoned") = true,
                    }
                }
            });
        }
    });
    if tools_missing.into_inner().expect("the mutex is not poisoned") {
        return report_skipped_test("membership_table", MISSING);
    }
    let mut problems = problems.into_inner().expect("the mutex is not poisoned");
    let observed = observed.into_inner().expect("the mutex is not poisoned");
    problems.append(&mut undocumented(&observed, long));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The result of Quorate for one change in one situation.
type Observed = (&'static str, Step, String);

/// Checks that every documented row matches the result of Quorate, unless only a long run covers
/// it, and that every error of Quorate is documented, either for its situation or for the same
/// change in another one.
fn undocumented(observed: &[Observed], long: bool) -> Vec<String> {
    let rows = documented_steps();
    let mut problems = Vec::new();
    for row in &rows {
        let [situation, step, pattern, remedy] = &row[..] else {
            panic!("four cells are expected: {row:?}");
        };
        assert!(!remedy.is_empty(), "no remedy: {row:?}");
        let covered_by_long_run = SITUATIONS.iter().any(|candidate| {
            let mut steps = candidate.rows.iter();
            let same =
                candidate.name == situation && steps.any(|(change, _)| change.name() == step);
            same && candidate.long && !long
        });
        let observed_for_row = observed_for_row(observed, row);
        if observed_for_row.is_empty() && !covered_by_long_run {
            problems.push(format!("{situation}: {step}: no test covers it"));
        }
        for (_, _, text) in observed_for_row {
            if !documented::matches(text, pattern) {
                problems.push(format!("{situation}: {step}: expected\n  {pattern}\ngot\n  {text}"));
            }
        }
    }
    for result @ (situation, step, text) in observed {
        let described =
            |row: &documented::Row| row[1] == step.name() && documented::matches(text, &row[2]);
        let has_row = rows.iter().any(|row| observed_for_row(observed, row).contains(&result));
        if text != "ok" && !has_row && !rows.iter().any(described) {
            problems.push(format!("{situation}: {step:?}: not in the document: {text}"));
        }
    }
    problems
}

/// The documented cases `situation: step`, as situation, step, answer and remedy.
fn documented_steps() -> Vec<documented::Row> {
    let cases = documented::cases("on-call/membership-errors.md", super::REFUSALS);
    let steps = cases.iter().filter_map(|case| {
        let (situation, step) = case[0].split_once(": ")?;
        Some([&[situation.to_owned(), step.to_owned()], &case[1..]].concat())
    });
    steps.collect()
}

fn observed_for_row<'a>(observed: &'a [Observed], row: &documented::Row) -> Vec<&'a Observed> {
    let results = observed
        .iter()
        .filter(|(situation, step, _)| *situation == row[0] && step.name() == row[1]);
    results.collect()
}

fn differences(situation: &Situation, observed: &Mutex<Vec<Observed>>) -> Option<Vec<String>> {
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| run_changes(situation, Kind::Etcd));
        let quorate = run_changes(situation, Kind::Quorate);
        (etcd.join().expect("the changes on etcd finish"), quorate)
    });
    let etcd = etcd?;
    let quorate = quorate?;
    for ((step, _), text) in situation.rows.iter().zip(&quorate) {
        let text = text.rsplit_once(" desc = ").map_or(&text[..], |(_, text)| text);
        let mut observed = observed.lock().expect("the mutex is not poisoned");
        observed.push((situation.name, *step, text.to_owned()));
    }
    let mut problems = Vec::new();
    for (at, (step, expected)) in situation.rows.iter().enumerate() {
        let etcd = &etcd[at];
        let quorate = &quorate[at];
        let as_expected = match expected {
            Both(text) => etcd.contains(text) && quorate == etcd,
            Stricter(text) => {
                etcd == "ok"
                    && quorate.contains("= FailedPrecondition desc = quorate: ")
                    && quorate.contains(text)
            }
            NoLeader => {
                quorate.contains(TIMED_OUT)
                    && [TIMED_OUT, NO_LEADER].iter().any(|text| etcd.contains(text))
            }
        };
        if !as_expected {
            problems.push(format!(
                "{}: {step:?}\n  expected {expected:?}\n  etcd     {etcd}\n  quorate  {quorate}",
                situation.name
            ));
        }
    }
    Some(problems)
}

fn run_changes(situation: &Situation, kind: Kind) -> Option<Vec<String>> {
    let mut flags: Vec<String> = situation.flags.iter().map(|&flag| flag.to_owned()).collect();
    if kind == Kind::Quorate {
        flags.extend(situation.quorate.iter().map(|&flag| flag.to_owned()));
    }
    let spec = Spec { kinds: vec![kind; situation.voters], flags: flags.clone() };
    let mut cluster = Cluster::start(&spec)?;
    wait_connected(&cluster);
    let leader = cluster.leader();
    let learner = (situation.learner != Learner::None)
        .then(|| add_learner(&mut cluster, kind, &flags, leader));
    if learner.is_some() {
        wait_connected(&cluster);
    }
    if situation.learner == Learner::Dead {
        cluster.members[learner.expect("the learner was added")].kill();
    }
    let mut followers = (0..situation.voters).filter(|index| *index != leader);
    let dead: Vec<usize> = followers.by_ref().take(situation.dead).collect();
    let healthy = followers.next();
    for &index in &dead {
        cluster.members[index].kill();
    }
    if situation.dead * 2 >= situation.voters {
        wait_leaderless(&cluster.members[healthy.unwrap_or(leader)]);
    }
    let contacted = match healthy {
        Some(follower) if !situation.at_leader => follower,
        _ => leader,
    };
    let mut environment = Environment {
        contacted: cluster.members[contacted].etcdctl(),
        cluster,
        contacted_index: contacted,
        // A member other than the one that receives the calls; the leader if there is no other.
        healthy: followers.next().or(healthy).filter(|index| *index != contacted).unwrap_or(leader),
        dead,
        learner,
        added: None,
        adds: 0,
    };
    Some(situation.rows.iter().map(|(step, _)| environment.run(*step)).collect())
}

struct Environment {
    cluster: Cluster,
    contacted: Etcdctl,
    contacted_index: usize,
    healthy: usize,
    dead: Vec<usize>,
    learner: Option<usize>,
    added: Option<String>,
    adds: usize,
}

impl Environment {
    fn run(&mut self, step: Step) -> String {
        match step {
            AddVoter => self.add(&["add", "added"], false),
            AddVoterAndKeep => self.add(&["add", "added"], true),
            AddLearner => self.add(&["add", "added", "--learner"], false),
            AddLearnerAndKeep => self.add(&["add", "added", "--learner"], true),
            PromoteUnstarted => {
                self.on("promote", self.added.as_deref().expect("the member was added before"))
            }
            RemoveAdded => {
                let added = self.added.take().expect("the member was added before");
                self.on("remove", &added)
            }
            PromoteLearner => {
                self.on("promote", &self.id(self.learner.expect("the situation has a learner")))
            }
            PromoteVoter => self.on("promote", &self.id(self.contacted_index)),
            PromoteUnknown => self.on("promote", "1"),
            RemoveHealthy => self.on("remove", &self.id(self.healthy)),
            RemoveContacted => self.on("remove", &self.id(self.contacted_index)),
            RemoveDead => self.on("remove", &self.id(self.dead[0])),
            RemoveUnknown => self.on("remove", "1"),
            UpdateUnknown => member_command(
                &self.contacted,
                &["update", "1", &format!("--peer-urls={UNUSED_URL}")],
            ),
            UpdateToTaken => {
                let taken = format!("--peer-urls={}", self.cluster.members[self.healthy].peer_url);
                member_command(&self.contacted, &["update", &self.id(self.contacted_index), &taken])
            }
        }
    }

    fn add(&mut self, arguments: &[&str], keep: bool) -> String {
        // An ID is a hash of URL and time in seconds, and a removed ID cannot be added again, so
        // each addition uses another URL.
        self.adds += 1;
        let url = format!("{UNUSED_URL}{}", self.adds);
        let urls = format!("--peer-urls={url}");
        let result = member_command(&self.contacted, &[arguments, &[&urls]].concat());
        if result == "ok" {
            let id = id_of(&self.contacted, &url);
            if keep {
                self.added = Some(id);
            } else {
                let undone = self.on("remove", &id);
                assert_eq!(undone, "ok", "an added member could not be removed again");
            }
        }
        result
    }

    fn on(&self, verb: &str, id: &str) -> String {
        member_command(&self.contacted, &[verb, id])
    }

    fn id(&self, index: usize) -> String {
        id_of(&self.contacted, &self.cluster.members[index].peer_url)
    }
}

/// Waits until the leader without a quorum has stepped down, which takes an election timeout.
fn wait_leaderless(member: &Member) {
    eventually("the end of the leadership", Duration::from_secs(20), || {
        let json = member.etcdctl().json(&["endpoint", "status"]);
        match json[0]["Status"]["leader"].as_u64() {
            None | Some(0) => Ok(()),
            Some(leader) => Err(format!("{leader:x} leads")),
        }
    });
}
