//! The disk of a member hangs, and the API server of its node has no other member.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use super::Test;
use super::machine::{DATA, Machine};
use super::procedures::{is_leader, until_healthy};
use super::traffic::{self, Round, Traffic, Watch};

/// The kubelet restarts a container after 8 failed liveness probes, each of which takes up to 15 s.
const HANG: Duration = Duration::from_secs(130);

/// No round may fail that begins this long after the freeze. It is twice the member's goal, because
/// one machine runs all nodes.
const GRACE: Duration = Duration::from_secs(10);

/// The longest time from the begin of such a round to its event.
const EVENT_DELAY_MAX: Duration = Duration::from_secs(10);

/// The containers that the kubelet must not restart.
const CONTAINERS: [&str; 2] = ["etcd", "kube-apiserver"];

/// These exit if they hold their lease and cannot renew it for 10 s. The stage only reports that.
const CONTROLLERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// Freezes the data directory of a member.
///
/// A process that waits for a frozen file system cannot be killed. So a shell outside of the
/// cluster's PID namespace thaws it when its standard input ends, which also happens if this process
/// is killed.
#[derive(Debug, Default)]
pub(super) struct Freezer {
    shell: Mutex<Option<Child>>,
}

/// The kubelet's counts of probes, by container, kind of probe and result.
type Probes = BTreeMap<[&'static str; 3], u64>;

pub(super) fn hang_follower(test: &Test) -> Result<String> {
    hang(test, false)
}

pub(super) fn hang_leader(test: &Test) -> Result<String> {
    hang(test, true)
}

fn hang(test: &Test, leads: bool) -> Result<String> {
    until_healthy(test)?;
    let has_role = |machine: &&Machine| is_leader(machine).is_ok_and(|leader| leader == leads);
    let sick = test.machines.iter().find(has_role).context("no member has that role")?;
    let servers =
        sick.sh("grep -e --etcd-servers /etc/kubernetes/manifests/kube-apiserver.yaml")?;
    ensure!(servers.trim().ends_with("=https://127.0.0.1:2379"), "the API server has {servers}");
    let containers = || CONTAINERS.iter().map(|name| sick.container(name)).collect::<Result<_>>();
    let containers_before: Vec<String> = containers()?;
    let controllers = || CONTROLLERS.map(|name| sick.container(name).ok());
    let controllers_before = controllers();
    let mut watch = Watch::start(sick)?;
    watch.arrival(&traffic::round(sick).name, EVENT_DELAY_MAX)?;
    let probes_before = probes(sick)?;

    let traffic = Traffic::start(sick);
    test.freezer.freeze(sick)?;
    let frozen = Instant::now();
    std::thread::sleep(HANG);
    // Before the thaw, which would answer the calls that wait.
    let rounds = traffic.finish();
    let probes_after = probes(sick);
    let readiness = sick.sh("curl --silent --max-time 15 http://127.0.0.1:2381/readyz || true");
    test.freezer.thaw()?;

    let rounds = rounds?;
    let probes = subtract(probes_after?, &probes_before);
    let summary = format!("{}; failed probes: {}", sick.name, describe(&probes));
    let served = check_rounds(&rounds, frozen, &mut watch).context(summary.clone())?;
    let readiness = readiness?;
    ensure!(readiness.contains("DiskHangs"), "the member has not noticed the fault: {readiness}");
    for container in CONTAINERS {
        let count = |result| probes[&[container, "Liveness", result]];
        // One may fall into the first seconds.
        ensure!(count("failed") <= 1 && count("successful") >= 8, "{summary}");
    }
    until_healthy(test)?;
    ensure!(containers()? == containers_before, "a container was restarted on {summary}");
    let after = traffic::round(sick);
    watch.arrival(&after.name, EVENT_DELAY_MAX).context("after the thaw")?;
    let counts = traffic::check_writes(&rounds, &test.machines)?;
    let have_restarted = controllers() != controllers_before;
    Ok(format!("{counts}; {served}; {summary}; a controller has restarted: {have_restarted}"))
}

/// Fails if a round after the grace period has failed, or if the watch has missed or delayed an event.
fn check_rounds(rounds: &[Round], frozen: Instant, watch: &mut Watch) -> Result<String> {
    let late: Vec<&Round> = rounds.iter().filter(|round| round.began >= frozen + GRACE).collect();
    let failed = late.iter().filter(|round| round.error.is_some()).count();
    let mut delay_max = Duration::ZERO;
    for round in &late {
        let into = round.began - frozen;
        if let Some(error) = &round.error {
            bail!("{failed} of {} rounds failed, the first after {into:.1?}: {error}", late.len());
        }
        let delay = watch.arrival(&round.name, EVENT_DELAY_MAX)? - round.began;
        ensure!(delay <= EVENT_DELAY_MAX, "after {into:.1?}, an event took {delay:.1?}");
        delay_max = delay_max.max(delay);
    }
    let mut acknowledged = rounds.iter().filter(|round| round.is_acknowledged);
    acknowledged.try_for_each(|round| watch.arrival(&round.name, EVENT_DELAY_MAX).map(drop))?;
    let first = rounds.iter().find(|round| round.began >= frozen && round.error.is_none());
    let first = first.context("no round has succeeded")?.ended - frozen;
    Ok(format!("the first success after {first:.1?}, later events within {delay_max:.1?}"))
}

/// Reads the counters of the sick node's kubelet, directly, because its API server may not answer.
fn probes(sick: &Machine) -> Result<Probes> {
    let certificate = "/etc/kubernetes/pki/apiserver-kubelet-client";
    let metrics = sick.sh(&format!(
        "curl --silent --fail --max-time 30 --cacert /var/lib/kubelet/pki/kubelet.crt \
         --cert {certificate}.crt --key {certificate}.key https://$(hostname):10250/metrics/probes |
         grep ^prober_probe_total"
    ))?;
    let mut probes = Probes::new();
    for container in CONTAINERS {
        for kind in ["Liveness", "Readiness"] {
            for result in ["successful", "failed"] {
                let labels = [container, kind, result];
                let has_labels =
                    |line: &&str| labels.iter().all(|label| line.contains(&format!("\"{label}\"")));
                let lines = metrics.lines().filter(has_labels);
                let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
                probes.insert(labels, values.sum());
            }
        }
    }
    Ok(probes)
}

fn subtract(mut after: Probes, before: &Probes) -> Probes {
    for (labels, count) in &mut after {
        *count = count.saturating_sub(before[labels]);
    }
    after
}

fn describe(probes: &Probes) -> String {
    let failures = probes.iter().filter(|([_, _, result], _)| *result == "failed");
    let parts = failures.map(|(&[container, kind, _], failed)| {
        let all = failed + probes[&[container, kind, "successful"]];
        format!("{container} {kind} {failed} of {all}")
    });
    parts.collect::<Vec<_>>().join(", ")
}

impl Freezer {
    fn freeze(&self, machine: &Machine) -> Result<()> {
        let script = format!(
            "trap '' HUP INT TERM PIPE
            fsfreeze --freeze {DATA} || exit
            echo frozen
            read -r _
            fsfreeze --unfreeze {DATA}"
        );
        let mut shell = self.shell.lock().unwrap_or_else(PoisonError::into_inner);
        let mut command = machine.enter(&["mount"], "sh")?;
        command.args(["-c", &script]).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let output = shell.insert(command.spawn()?).stdout.take();
        let mut line = String::new();
        BufReader::new(output.context("the process has no pipe")?).read_line(&mut line)?;
        ensure!(line == "frozen\n", "cannot freeze {DATA} on {}", machine.name);
        Ok(())
    }

    /// Does nothing if no disk is frozen.
    pub(super) fn thaw(&self) -> Result<()> {
        let mut shell = self.shell.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(mut shell) = shell.take() {
            // `wait` closes the standard input first.
            ensure!(shell.wait()?.success(), "cannot thaw {DATA}");
        }
        Ok(())
    }
}
