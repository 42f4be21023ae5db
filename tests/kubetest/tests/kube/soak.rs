//! The soak: an API server under churn for hours, on three members with TLS, auth, an audit log and
//! backups, with a disturbance every three minutes.
//!
//! ```text
//! kubeload, controllers → kube-apiserver → three members → quorate-backup schedule → a directory
//! ```
//!
//! A round writes objects into a new namespace, has one disturbance, and ends with these checks:
//!
//! - Every acknowledged write is in the API server's list and watch, and in the store itself.
//! - The objects of the first round, which are never deleted, are unchanged.
//! - The members have the same hash and no alarm, and have repaired nothing.
//! - The audit log has the round's last write, and the backups work.
//!
//! Then the namespace is deleted, so all rounds end with about the same data, and memory,
//! descriptors and files must not grow (growth.rs). Rounds and disturbances are measured in writes
//! at a fixed rate, so the test also fails if the writes stop.

mod backups;
mod growth;
mod store;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use testkit::eventually;

use crate::control::{self, Control};
use crate::writer::Writer;
use backups::Backups;
use growth::History;
use store::Store;

/// `QUORATE_SOAK_S` overrides it.
const DURATION: Duration = Duration::from_secs(2 * 3600);

/// Together they fill a file of the log in three minutes, so that snapshots and purges happen many
/// times, and the API server leaves most of two cores to the members.
const WRITES_PER_SECOND: u64 = 100;
const OBJECT_BYTES: u64 = 4096;

const ROUND_S: u64 = 180;

/// How long a member is down or its disk hangs: longer than all timeouts of members and clients.
const FAULT_S: u64 = 40;

/// Time for anything that must follow a disturbance, on two busy cores.
const SOON: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disturbance {
    Kill,
    HungDisk,
    Replacement,
    RestoreTest,
}

const DISTURBANCES: [Disturbance; 4] =
    [Disturbance::Kill, Disturbance::HungDisk, Disturbance::Replacement, Disturbance::RestoreTest];

/// The resource versions of objects, by their names.
type Versions = BTreeMap<String, i64>;

#[test]
fn hours_of_churn_and_faults_lose_nothing_and_nothing_grows() {
    if !crate::has_tools("hours_of_churn_and_faults_lose_nothing_and_nothing_grows") {
        return;
    }
    let duration = std::env::var("QUORATE_SOAK_S").map_or(DURATION, |seconds| {
        Duration::from_secs(seconds.parse().expect("QUORATE_SOAK_S is a number of seconds"))
    });
    let dir = KeptOnFailure::new();
    let mut soak = Soak::start(dir.0.path());
    let began = Instant::now();
    let mut rounds = 0;
    while began.elapsed() < duration {
        soak.round(rounds);
        rounds += 1;
    }
    kubetest::figures::publish(&soak.report(rounds, began.elapsed()));
    // In a short run the logs and the backups have not reached their limits, and no scrub is due.
    if duration >= DURATION {
        assert_eq!(soak.history.grown(), Vec::<String>::new());
        soak.store.assert_scrubbed();
    }
}

/// The processes end in the order of the fields: clients first.
struct Soak {
    control: Control,
    backups: Backups,
    store: Store,
    /// The objects of the first round.
    kept: Versions,
    history: History,
    outcomes: BTreeMap<Disturbance, Outcome>,
}

/// What the client noticed in all rounds with one kind of disturbance.
#[derive(Debug, Default)]
struct Outcome {
    rounds: u64,
    acknowledged: u64,
    failed: u64,
    gap_ms_max: u64,
}

impl Soak {
    fn start(dir: &Path) -> Self {
        let store = Store::start(dir);
        let mut flags = store.api_server_flags();
        // A watch must be able to continue after a fault, and the leases of Events must expire.
        flags.extend(["--etcd-compaction-interval=1m", "--event-ttl=1m"].map(str::to_owned));
        let control_dir = dir.join("control");
        let mut control = Control::start_api_server(&control_dir, flags);
        control.start_controllers(&control_dir, "*");
        let backups = Backups::start(&store, dir);
        let history = History::default();
        Self { control, backups, store, kept: Versions::new(), history, outcomes: BTreeMap::new() }
    }

    fn round(&mut self, number: usize) {
        let namespace = &namespace_of(number);
        self.kubectl(&["create", "namespace", namespace]);
        let deployment = ["deployment", "web", "--image=web.invalid/web", "--replicas=20"];
        self.kubectl(&[&["-n", namespace, "create"], &deployment[..]].concat());
        let mut load = Command::new(control::program("kubeload"));
        load.arg("writes").arg(&self.control.kubeconfig);
        load.arg(format!("--namespace={namespace}")).arg(format!("--rate={WRITES_PER_SECOND}"));
        load.arg(format!("--bytes={OBJECT_BYTES}"));
        let mut writer = Writer::start(load);

        write_for(&mut writer, FAULT_S);
        let disturbance = DISTURBANCES[number % DISTURBANCES.len()];
        self.disturb(disturbance, number / DISTURBANCES.len(), &mut writer);
        while writer.acknowledged() < ROUND_S * WRITES_PER_SECOND {
            write_for(&mut writer, 1);
        }
        let result = writer.finish();
        eprintln!("round {number}, {disturbance:?}: {result}");
        self.outcomes.entry(disturbance).or_default().add(&result);

        self.check(number);
        let sample = [self.store.usage(), self.backups.usage()].concat();
        eprintln!("round {number}: {sample:?}");
        self.history.add(sample);
        if number > 0 {
            self.kubectl(&["delete", "namespace", namespace, "--wait=false"]);
        }
    }

    /// Successive turns hit a follower and the leader. The first member is never restarted, because
    /// a new process would hide a leak. It leads in the first turn, because the leader of a sick
    /// follower needs the most memory, and that peak must not come late.
    fn disturb(&mut self, disturbance: Disturbance, turn: usize, writer: &mut Writer) {
        let hits_leader = !turn.is_multiple_of(2);
        let victim = match disturbance {
            Disturbance::HungDisk if hits_leader => turn / 2 % 3,
            Disturbance::Replacement => 2 - turn / 2 % 2,
            _ => 1 + turn / 2 % 2,
        };
        self.store.make_leader(if hits_leader { victim } else { 0 });
        match disturbance {
            Disturbance::Kill => self.store.while_killed(victim, || write_for(writer, FAULT_S)),
            Disturbance::HungDisk => self.store.while_hung(victim, || write_for(writer, FAULT_S)),
            Disturbance::Replacement => self.store.replace(victim),
            Disturbance::RestoreTest => self.backups.test_restore(&self.store),
        }
    }

    fn check(&mut self, round: usize) {
        self.control.assert_running();
        self.store.assert_healthy();
        self.backups.assert_healthy();
        // The API server answers from its cache, which would hide a loss in the store.
        let namespace = namespace_of(round);
        let listed = self.listed(&namespace);
        assert!(listed.len() as u64 > ROUND_S, "{namespace} has only {} objects", listed.len());
        assert_same("the API server's list", &listed, &self.stored(&namespace));
        if round == 0 {
            self.kept = listed;
        }
        assert_same("the first round", &self.kept, &self.stored(&namespace_of(0)));
        self.store.assert_audited(&format!("/registry/configmaps/{namespace}/zz-last"));
        if round > 1 {
            let deleted = namespace_of(round - 1);
            eventually(&format!("the deletion of {deleted}"), SOON, || {
                let left = self.stored(&deleted).len();
                if left == 0 { Ok(()) } else { Err(format!("{left} objects are left")) }
            });
        }
    }

    /// The ConfigMaps of a namespace according to the API server.
    fn listed(&self, namespace: &str) -> Versions {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let list: Value =
            serde_json::from_str(&self.kubectl(&["get", "--raw", &path])).expect("JSON");
        let items = list["items"].as_array().expect("a list has items");
        let version_of = |item: &Value| {
            let field = |name| item["metadata"][name].as_str().expect("every object has it");
            (field("name").to_owned(), field("resourceVersion").parse().expect("a revision"))
        };
        items.iter().map(version_of).collect()
    }

    /// The same according to the store.
    fn stored(&self, namespace: &str) -> Versions {
        let prefix = format!("/registry/configmaps/{namespace}/");
        let revisions = self.store.revisions(&prefix).into_iter();
        revisions.map(|(key, revision)| (key[prefix.len()..].to_owned(), revision)).collect()
    }

    fn kubectl(&self, words: &[&str]) -> String {
        self.control.kubectl(words).unwrap_or_else(|error| panic!("{error}"))
    }

    fn report(&self, rounds: usize, took: Duration) -> String {
        let mut text = format!("soak: {rounds} rounds in {} min\n", took.as_secs() / 60);
        for (disturbance, outcome) in &self.outcomes {
            let Outcome { rounds, acknowledged, failed, gap_ms_max } = outcome;
            let _ = writeln!(
                text,
                "{disturbance:?}: {rounds} rounds, {acknowledged} writes, {failed} failed, at most \
                 {gap_ms_max} ms without a write"
            );
        }
        text + &self.history.report()
    }
}

impl Outcome {
    fn add(&mut self, result: &Value) {
        let number = |name| result[name].as_u64().expect("kubeload reports it");
        self.rounds += 1;
        self.acknowledged += number("acknowledged");
        self.failed += number("failed");
        self.gap_ms_max = self.gap_ms_max.max(number("gap_ms"));
    }
}

fn namespace_of(round: usize) -> String {
    format!("round-{round}")
}

fn write_for(writer: &mut Writer, seconds: u64) {
    writer.wait_for_writes(seconds * WRITES_PER_SECOND);
}

/// Reports the first difference, because the maps have thousands of entries.
fn assert_same<T: PartialEq + std::fmt::Debug>(
    source: &str,
    expected: &BTreeMap<String, T>,
    found: &BTreeMap<String, T>,
) {
    for key in expected.keys().chain(found.keys()) {
        assert_eq!(found.get(key), expected.get(key), "{key} differs from {source}");
    }
}

/// The directory of a run. A failure after hours must leave its logs and data behind.
struct KeptOnFailure(TempDir);

impl KeptOnFailure {
    fn new() -> Self {
        let dir = TempDir::with_prefix_in("soak-", env!("CARGO_TARGET_TMPDIR"));
        Self(dir.expect("the folder of the build is writable"))
    }
}

impl Drop for KeptOnFailure {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("the logs and the data are in {}", self.0.path().display());
        }
    }
}
