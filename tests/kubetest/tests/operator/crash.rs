//! Tests that kill the operator at any time, and tests with several operators.
//!
//! An operator affects its environment only by its changes: requests to the API server and calls to
//! members. Killing it anywhere between two changes leaves the same state, so killing it after each
//! change covers every request. In some scenarios every operator may make one change only; in
//! others one operator is killed, and the next one continues from that state.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::{Rng, Signal, eventually};

use crate::api_proxy::Cut;
use crate::cluster::{Cluster, STEP, condition, names, spec};
use crate::member_proxy::MemberProxy;
use crate::operator::{Operator, Options};
use crate::state::end_state;
use crate::storage::{create_classes, resize_offline, volumes};
use crate::world::{World, whole, world};

/// Interval of the checks whether a step is complete. Each is a request to the API server that all
/// scenarios share. A proxy that closes ends the wait at once.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Scenarios that run at the same time next to other tests, and alone. Each needs up to half a core.
/// More would only last longer, and their members and probes cost time while they wait.
const PARALLEL_SCENARIOS: usize = 3;
const PARALLEL_SCENARIOS_ALONE: usize = 5;

/// One step of a scenario: a change by a user, and the state that completes it.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Scale to this number of voters.
    Size(u32),
    /// Delete the object of the first follower, which is then replaced.
    Replace,
    /// Upgrade all members to the next version.
    Upgrade,
    /// Grow the volumes to [`GROWN_SIZE`], each while its member is stopped.
    GrowOffline,
    /// Move the grown volumes to the class `local-ssd`, which replaces all members.
    ChangeClass,
    /// Delete the cluster's object.
    Delete,
}

/// From creation to deletion.
const FULL_SCENARIO: [Step; 6] =
    [Step::Size(3), Step::Size(5), Step::Replace, Step::Upgrade, Step::Size(3), Step::Delete];

const VOLUME_SCENARIO: [Step; 3] = [Step::Size(3), Step::GrowOffline, Step::ChangeClass];
const GROWN_SIZE: &str = "2Gi";

/// A part for `make test-all`.
const BOOTSTRAP_SCENARIO: [Step; 1] = [Step::Size(3)];
const SINGLE_MEMBER_SCENARIO: [Step; 3] = [Step::Size(1), Step::Upgrade, Step::Delete];

/// A running scenario.
struct Scenario {
    world: &'static World,
    cluster: Cluster,
    voters: u32,
    /// The number of member numbers that were used.
    numbers: u32,
    version: String,
    operators: usize,
    /// The last operator, which is not killed.
    operator: Option<Operator>,
}

impl Scenario {
    fn start(world: &'static World, word: &str, steps: &[Step]) -> Self {
        let Some(Step::Size(voters)) = steps.first().copied() else {
            panic!("a scenario must begin with a size");
        };
        let mut wanted = spec(voters);
        wanted["membership"]["acceptOutage"] = json!(true);
        wanted["paused"] = json!(true);
        if steps.iter().any(|step| matches!(step, Step::GrowOffline)) {
            create_classes(world);
            wanted["storage"]["className"] = json!("standard");
        }
        let cluster = Cluster::with_member_proxy(world, word, &wanted);
        Self {
            world,
            cluster,
            voters,
            numbers: voters,
            version: testkit::VERSION.to_owned(),
            operators: 0,
            operator: None,
        }
    }

    /// Makes the user's change at the beginning of a step.
    fn request_change(&mut self, step: Step) -> Step {
        match step {
            Step::Size(voters) => {
                self.numbers += voters.saturating_sub(self.voters);
                self.voters = voters;
                self.cluster.patch(&json!({"replicas": voters, "paused": false}));
            }
            Step::Replace => {
                self.numbers += 1;
                let status = self.cluster.status();
                let mut members = self.cluster.members();
                members.retain(|name| status["leader"] != name.as_str());
                members.sort();
                let old = members.first().expect("the cluster has a follower");
                self.cluster.kubectl(&["delete", "quoratemember", old, "--wait=false"]);
            }
            Step::Upgrade => {
                self.version = testkit::later_version(1);
                self.cluster.patch(&json!({"version": self.version}));
            }
            Step::GrowOffline => {
                self.cluster
                    .patch(&json!({"storage": {"size": GROWN_SIZE, "expansion": "Offline"}}));
            }
            Step::ChangeClass => {
                self.numbers += self.voters;
                self.cluster.patch(&json!({"storage": {"className": "local-ssd"}}));
            }
            Step::Delete => {
                self.cluster.kubectl(&["delete", "quoratecluster", "q", "--wait=false"]);
            }
        }
        step
    }

    fn is_done(&self, step: Step, object: &Value) -> bool {
        if matches!(step, Step::Delete) {
            let kinds = ["quoratemembers", "pods", "services", "poddisruptionbudgets"];
            return object.is_null()
                && kinds.iter().all(|kind| names(&self.cluster.list(kind)).is_empty());
        }
        let status = &object["status"];
        let is_changing = |kind: &str| {
            let objects = self.cluster.list(kind);
            let deleted =
                objects.iter().any(|object| !object["metadata"]["deletionTimestamp"].is_null());
            deleted || names(&objects).len() != self.voters as usize
        };
        let has_volumes = |class: &str| {
            volumes(&self.cluster) == format!("{class}:{GROWN_SIZE} ").repeat(self.voters as usize)
        };
        status["observedGeneration"] == object["metadata"]["generation"]
            && condition(object, "Ready") == "True"
            && condition(object, "VersionCurrent") == "True"
            && status["quorum"]["voters"] == self.voters
            && status["quorum"]["learners"] == 0
            && status["version"] == self.version.as_str()
            && status["operation"].is_null()
            && !is_changing("quoratemembers")
            && !is_changing("pods")
            && match step {
                Step::GrowOffline => has_volumes("standard"),
                Step::ChangeClass => has_volumes("local-ssd"),
                _ => true,
            }
    }

    /// Starts operators, each of which is disconnected by its proxy, until the step is complete and
    /// an operator had nothing to do.
    fn run_step(&mut self, step: Step, cuts: &mut impl FnMut() -> Option<Cut>) {
        let step = self.request_change(step);
        let began = Instant::now();
        let within = STEP * 6 + STEP * self.voters;
        loop {
            let mut operator = match self.operator.take() {
                Some(operator) => operator,
                None => self.next_operator(cuts()),
            };
            let closed = self.world.wait(operator.proxy.wait_closed(POLL_INTERVAL));
            if matches!(step, Step::GrowOffline) {
                resize_offline(&self.cluster, GROWN_SIZE);
            }
            let object = self.cluster.object();
            if closed {
                operator.kill();
            } else {
                self.operator = Some(operator);
                if self.is_done(step, &object) {
                    return;
                }
            }
            assert!(
                began.elapsed() < within,
                "{} operators did not complete {step:?}: {object}",
                self.operators
            );
        }
    }

    fn next_operator(&mut self, cut: Option<Cut>) -> Operator {
        self.operators += 1;
        let mut options = Options::of(&self.cluster.ns.name);
        options.cut = cut;
        Operator::start(self.world, &options)
    }

    /// Runs all steps. Before the deletion the cluster is compared with one that was created in its
    /// final size.
    fn run(mut self, steps: &[Step], mut cuts: impl FnMut() -> Option<Cut>) -> usize {
        let began = Instant::now();
        for step in steps {
            if matches!(step, Step::Delete) {
                self.compare();
            }
            self.run_step(*step, &mut cuts);
        }
        if !matches!(steps.last(), Some(Step::Delete)) {
            self.compare();
        }
        let calls = self.calls().seen();
        eprintln!(
            "{}: {} operators in {:?}, {} calls with changes",
            self.cluster.ns.name,
            self.operators,
            began.elapsed(),
            calls.len()
        );
        self.operators
    }

    fn calls(&self) -> MemberProxy {
        let calls = self.world.kubelet.member_proxy(&self.cluster.ns.name);
        calls.expect("the cluster has a member proxy")
    }

    /// Asserts that no member exists twice and that no volume is unused.
    fn compare(&mut self) {
        // This operator is not disconnected.
        self.operator = None;
        let _last = self.next_operator(None);
        self.cluster.until_ready(self.voters, STEP * 3);
        self.cluster.assert_only_objects_of(self.voters as usize);
        assert_eq!(
            self.cluster.status()["nextMember"],
            self.numbers,
            "a member number was skipped or used twice"
        );
        self.calls().assert_voters_change_one_by_one();
        if whole() {
            self.compare_with_new_cluster();
        }
    }

    /// Asserts that the cluster has the state of one that was created with its present spec.
    fn compare_with_new_cluster(&self) {
        /// The states of new clusters by their specs. Hundreds of scenarios end with the same spec.
        static STATES: Mutex<BTreeMap<String, Value>> = Mutex::new(BTreeMap::new());
        let states = || STATES.lock().expect("the mutex is not poisoned");

        let spec = &self.cluster.object()["spec"];
        let known = states().get(&spec.to_string()).cloned();
        if let Some(state) = known {
            until_state(&self.cluster, || state.clone());
            return;
        }
        let fresh = Cluster::create(self.world, &format!("{}-f", self.cluster.ns.name), spec);
        let _operator = Operator::start(self.world, &Options::of(&fresh.ns.name));
        fresh.until_ready(self.voters, STEP * 4);
        let state = until_state(&self.cluster, || end_state(&fresh));
        states().insert(spec.to_string(), state);
    }
}

/// Asserts that both clusters have the same final state.
pub(crate) fn assert_same_state(one: &Cluster, other: &Cluster) {
    until_state(one, || end_state(other));
}

/// Waits until the cluster has the final state of a new one, and returns that state.
fn until_state(cluster: &Cluster, of_new_cluster: impl Fn() -> Value) -> Value {
    eventually("the state of a new cluster", STEP, || {
        let state = end_state(cluster);
        let fresh = of_new_cluster();
        if state == fresh {
            return Ok(state);
        }
        std::thread::sleep(Duration::from_millis(300));
        Err(differences(&state, &fresh).join("\n"))
    })
}

fn differences(one: &Value, other: &Value) -> Vec<String> {
    fn walk(path: &str, one: &Value, other: &Value, into: &mut Vec<String>) {
        match (one, other) {
            (Value::Object(fields), Value::Object(others)) => {
                let mut all: Vec<&String> = fields.keys().chain(others.keys()).collect();
                all.sort();
                all.dedup();
                for name in all {
                    walk(&format!("{path}/{name}"), &one[name], &other[name], into);
                }
            }
            (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
                for (index, (item, other)) in items.iter().zip(others).enumerate() {
                    walk(&format!("{path}/{index}"), item, other, into);
                }
            }
            _ if one != other => into.push(format!("{path}: {one}, in a new cluster {other}")),
            _ => {}
        }
    }
    let mut all = Vec::new();
    walk("", one, other, &mut all);
    all
}

/// Runs a scenario in which every operator is disconnected at a change: `Before` it takes effect,
/// or `After` that and before the response. In whole runs each operator can make one change,
/// otherwise one to three, so that it is disconnected at different points of a reconcile.
fn disconnect_at_each_change(test: &str, word: &str, short: &[Step], cut: fn(usize) -> Cut) {
    let Some(world) = world(test) else { return };
    let steps: &[Step] = if whole() { &FULL_SCENARIO } else { short };
    let mut at = 0;
    let cuts = move || {
        at = if whole() { 1 } else { at % 3 + 1 };
        Some(cut(at + usize::from(matches!(cut(1), Cut::Before(_)))))
    };
    let operators = Scenario::start(world, word, steps).run(steps, cuts);
    assert!(operators > 10, "{operators} operators");
}

#[test]
fn killing_the_operator_before_each_change_has_no_effect() {
    let test = "killing_the_operator_before_each_change_has_no_effect";
    disconnect_at_each_change(test, "before", &SINGLE_MEMBER_SCENARIO, Cut::Before);
}

#[test]
fn killing_the_operator_after_each_change_has_no_effect() {
    let test = "killing_the_operator_after_each_change_has_no_effect";
    disconnect_at_each_change(test, "after", &BOOTSTRAP_SCENARIO, Cut::After);
}

/// Only in whole runs: it starts six members and restarts three.
#[test]
fn killing_the_operator_after_each_change_of_volumes_has_no_effect() {
    let test = "killing_the_operator_after_each_change_of_volumes_has_no_effect";
    let Some(world) = whole().then(|| world(test)).flatten() else {
        return;
    };
    let steps = &VOLUME_SCENARIO;
    let operators = Scenario::start(world, "volumes", steps).run(steps, || Some(Cut::After(1)));
    assert!(operators > 10, "{operators} operators");
}

/// Disconnects operators at random requests, including reads.
#[test]
fn killing_the_operator_at_any_request_has_no_effect() {
    let test = "killing_the_operator_at_any_request_has_no_effect";
    let Some(world) = world(test) else { return };
    let seed = Rng::seed();
    eprintln!("{test}: QUORATE_SEED_FIRST={seed}");
    let mut rng = Rng::new(seed);
    // Every operator starts with the same fourteen requests.
    let (steps, most): (&[Step], u64) =
        if whole() { (&FULL_SCENARIO, 100) } else { (&SINGLE_MEMBER_SCENARIO, 50) };
    let cuts = move || {
        let at = 12 + rng.below(most - 12);
        Some(Cut::Request(usize::try_from(at).expect("the number fits")))
    };
    let operators = Scenario::start(world, "requests", steps).run(steps, cuts);
    assert!(operators > 3, "{operators} operators");
}

/// In each scenario only the first operator is disconnected, at a different change each time. A
/// whole run has `QUORATE_OPERATOR_KILLS` scenarios, selected by the seed, or one for each change from
/// the given one on with `from N`. For `every N`, see [`kills_at_a_distance`].
#[test]
fn one_kill_at_any_change_has_no_effect() {
    let test = "one_kill_at_any_change_has_no_effect";
    let Some(world) = world(test) else { return };
    let one = |word: &str, steps: &[Step], cut: Cut| {
        let mut first = Some(cut);
        Scenario::start(world, word, steps).run(steps, move || first.take());
    };
    if !whole() {
        return one("one-kill", &BOOTSTRAP_SCENARIO, Cut::After(7));
    }
    let seed = Rng::seed();
    let mut rng = Rng::new(seed);
    let selected = std::env::var("QUORATE_OPERATOR_KILLS").unwrap_or_else(|_| "6".to_owned());
    let number = |text: &str| -> usize {
        text.parse().expect("QUORATE_OPERATOR_KILLS is a number, or `from` or `every` and a number")
    };
    if let Some(distance) = selected.strip_prefix("every ") {
        return kills_at_a_distance(world, number(distance));
    }
    let most = changes_in_scenario(world);
    let first = selected.strip_prefix("from ");
    let parallel = first.map_or(PARALLEL_SCENARIOS, |_| PARALLEL_SCENARIOS_ALONE);
    let changes: Vec<usize> = match first {
        Some(first) => (number(first)..=most).collect(),
        None => {
            let below = u64::try_from(most).expect("the number fits");
            (0..number(&selected))
                .map(|_| usize::try_from(1 + rng.below(below)).expect("the number fits"))
                .collect()
        }
    };
    eprintln!("{test}: QUORATE_SEED_FIRST={seed}, killed after changes {changes:?} of {most}");
    in_parallel(parallel, changes, |change| {
        one(&format!("kill-{change}"), &FULL_SCENARIO, Cut::After(change));
    });
}

/// Covers all changes with fewer scenarios: each has a kill after every `distance` changes, and begins
/// with another change.
fn kills_at_a_distance(world: &'static World, distance: usize) {
    in_parallel(PARALLEL_SCENARIOS_ALONE, (1..=distance).collect(), |first| {
        let mut cuts = std::iter::once(first).chain(std::iter::repeat(distance));
        Scenario::start(world, &format!("kills-{first}"), &FULL_SCENARIO)
            .run(&FULL_SCENARIO, || cuts.next().map(Cut::After));
    });
}

fn in_parallel(parallel: usize, changes: Vec<usize>, run: impl Fn(usize) + Sync) {
    let next = Mutex::new(changes.into_iter());
    std::thread::scope(|scope| {
        for _ in 0..parallel {
            scope.spawn(|| {
                loop {
                    let change = next.lock().expect("the mutex is not poisoned").next();
                    let Some(change) = change else { return };
                    run(change);
                }
            });
        }
    });
}

/// Number of changes in a whole scenario without cuts.
fn changes_in_scenario(world: &'static World) -> usize {
    let mut scenario = Scenario::start(world, "undisturbed", &FULL_SCENARIO);
    for step in FULL_SCENARIO {
        scenario.run_step(step, &mut || None);
    }
    let operator = scenario.operator.take().expect("the last operator was not killed");
    operator.proxy.changes()
}

#[test]
fn a_paused_leader_changes_nothing_after_its_lease_expired() {
    let Some(world) = world("a_paused_leader_changes_nothing_after_its_lease_expired") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "leaders", &spec(3));
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    let mut options = Options::of(&cluster.ns.name);
    options.flags = [
        "--leader-elect-namespace=quorate-system".to_owned(),
        format!("--leader-elect-name={}", cluster.ns.name),
        "--leader-elect-lease-duration=14".to_owned(),
        "--leader-elect-renew-deadline=4".to_owned(),
        "--leader-elect-retry-period=1".to_owned(),
    ]
    .into();
    let mut first = Operator::start(world, &options);
    let first_process = first.process().expect("the process runs");
    cluster.until("the first member", STEP, |object| object["status"]["target"].is_object());
    let second = Operator::start(world, &options);
    first.signal(Signal::STOP);
    cluster.until_ready(3, STEP * 3);
    let second_is_active = second.proxy.seen().iter().any(|seen| seen.is_change());
    assert!(second_is_active, "the second operator has changed nothing");
    cluster.scale(5);
    let before = first.proxy.seen().len();
    let resumed = Instant::now();
    first.signal(Signal::CONT);
    eventually("the exit of the old leader", STEP, || {
        first.exited().map(|_| ()).ok_or_else(|| first.log())
    });
    let after_resume: Vec<_> = first
        .proxy
        .seen()
        .split_off(before)
        .into_iter()
        .filter(|seen| seen.is_change() && matches!(seen.status, 200..300))
        .collect();
    assert!(after_resume.is_empty(), "{after_resume:?}");
    cluster.until_ready(5, STEP * 3);
    cluster.assert_only_objects_of(5);
    let seen = calls.seen();
    let after_resume: Vec<_> =
        seen.iter().filter(|call| call.from == first_process && call.began > resumed).collect();
    assert!(after_resume.is_empty(), "{after_resume:?}");
    assert!(seen.iter().any(|call| call.from != first_process), "{seen:?}");
    calls.assert_one_at_a_time();

    // The holder of a lease renews it with a write, without a read.
    let mut leases = second.proxy.seen();
    leases.retain(|seen| seen.path.contains("/leases"));
    let (writes, reads): (Vec<_>, Vec<_>) = leases
        .iter()
        .skip_while(|seen| seen.method != http::Method::PUT)
        .partition(|seen| seen.method == http::Method::PUT);
    assert!(reads.len() * 2 < writes.len(), "{} writes, reads: {reads:?}", writes.len());
}
