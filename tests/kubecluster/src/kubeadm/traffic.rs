//! A client of one API server, which writes, reads and watches ConfigMaps in the background.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::{Value, json};

use super::machine::Machine;

/// The pause between two rounds, each of which starts kubectl three times.
const PAUSE: Duration = Duration::from_millis(500);

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// One write of a new object, and two reads of it.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) name: String,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) is_acknowledged: bool,
    pub(super) error: Option<anyhow::Error>,
}

/// Rounds that continue until this value is finished or dropped.
pub(super) struct Traffic {
    stop: Sender<()>,
    rounds: JoinHandle<Vec<Round>>,
}

/// One watch, which is not resumed if it ends.
pub(super) struct Watch {
    kubectl: Child,
    events: mpsc::Receiver<(String, Instant)>,
    seen: BTreeMap<String, Instant>,
}

impl Traffic {
    pub(super) fn start(machine: &Machine) -> Self {
        let machine = machine.clone();
        let (stop, stopped) = mpsc::channel();
        let rounds = std::thread::spawn(move || {
            let mut rounds = Vec::new();
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                rounds.push(round(&machine));
            }
            rounds
        });
        Self { stop, rounds }
    }

    pub(super) fn finish(self) -> Result<Vec<Round>> {
        drop(self.stop);
        self.rounds.join().map_err(|_| anyhow!("the client panicked"))
    }
}

impl Watch {
    pub(super) fn start(machine: &Machine) -> Result<Self> {
        let mut kubectl =
            machine.kubectl(&["get", "--raw", &format!("{CONFIG_MAPS}?watch=true")])?;
        let mut kubectl = kubectl.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(kubectl.stdout.take().context("the process has no pipe")?);
        let (sender, events) = mpsc::channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let event: Value = serde_json::from_str(&line).unwrap_or_default();
                let name = event["object"]["metadata"]["name"].as_str().unwrap_or_default();
                // Closing the pipe ends kubectl with its next event.
                if sender.send((name.to_owned(), Instant::now())).is_err() {
                    return;
                }
            }
        });
        Ok(Self { kubectl, events, seen: BTreeMap::new() })
    }

    /// Waits for the event of an object, and returns when it has arrived.
    pub(super) fn arrival(&mut self, name: &str, timeout: Duration) -> Result<Instant> {
        while !self.seen.contains_key(name) {
            let event = self.events.recv_timeout(timeout);
            let (other, time) = event.with_context(|| format!("the watch has missed {name}"))?;
            self.seen.insert(other, time);
        }
        Ok(self.seen[name])
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.kubectl.kill();
        let _ = self.kubectl.wait();
    }
}

/// Writes an object. Reads it with a get, which the store serves, and with a list, for which the
/// API server waits until the watch of its cache has reached the store's revision.
pub(super) fn round(machine: &Machine) -> Round {
    let name = format!("{}-{}", machine.name, jiff::Timestamp::now().as_microsecond());
    let began = Instant::now();
    let written = create(machine, &name);
    let is_acknowledged = written.is_ok();
    let result = written.and_then(|()| {
        machine.get(&format!("{CONFIG_MAPS}/{name}"))?;
        ensure!(names(machine)?.contains(&name), "the list lacks {name}");
        Ok(())
    });
    Round { name, began, ended: Instant::now(), is_acknowledged, error: result.err() }
}

fn create(machine: &Machine, name: &str) -> Result<()> {
    let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } });
    let create = ["create", "--raw", CONFIG_MAPS, "--filename=-"];
    machine.request(&create, &object.to_string()).map(drop)
}

/// The names of all objects.
pub(super) fn names(machine: &Machine) -> Result<BTreeSet<String>> {
    let list = machine.get_json(CONFIG_MAPS)?;
    let items = list["items"].as_array().into_iter().flatten();
    Ok(items.filter_map(|item| item["metadata"]["name"].as_str()).map(str::to_owned).collect())
}

/// Fails unless every API server has every acknowledged write. Returns the counts.
pub(super) fn check_writes(rounds: &[Round], machines: &[Machine]) -> Result<String> {
    let acknowledged: Vec<&Round> = rounds.iter().filter(|round| round.is_acknowledged).collect();
    ensure!(!acknowledged.is_empty(), "no write was acknowledged: {:?}", rounds.last());
    for machine in machines {
        let names = names(machine)?;
        let lost = acknowledged.iter().find(|round| !names.contains(&round.name));
        ensure!(lost.is_none(), "{} lacks an acknowledged write: {lost:?}", machine.name);
    }
    let failed = rounds.iter().filter(|round| round.error.is_some()).count();
    let successes = rounds.iter().filter(|round| round.error.is_none()).map(|round| round.ended);
    let mut times: Vec<Instant> = successes.collect();
    times.extend(rounds.first().map(|round| round.began));
    times.extend(rounds.last().map(|round| round.ended));
    times.sort();
    let gap = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    Ok(format!("{failed} of {} rounds failed, at most {gap:.1?} without a success", rounds.len()))
}
