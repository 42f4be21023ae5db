//! `cleanup`: starts `show`, interrupts it like Ctrl-C, and verifies that nothing remains.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use crate::cgroups;
use crate::command::clusters;
use crate::process::{run, until};

/// The kernel may need a moment to remove namespaces.
const TIMEOUT: Duration = Duration::from_secs(20);

/// `kube-cluster cleanup`.
pub(crate) fn command(words: &[&str]) -> Result<()> {
    let links = links()?;
    let mut show = Command::new(std::env::current_exe()?)
        .arg("show")
        .args(words)
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start a cluster")?;
    let pid = show.id();
    let stdout = show.stdout.take().context("the process has no pipe")?;
    let up = BufReader::new(stdout)
        .lines()
        .map_while(Result::ok)
        .any(|line| line.contains("Ctrl-C ends the cluster"));
    let dir = clusters().join(pid.to_string());
    let group = cgroups::name(pid);
    let running = resources(&dir, &group)?;
    if up {
        // The signal that a terminal sends on Ctrl-C.
        run(Command::new("kill").args(["-INT", &pid.to_string()]))?;
    }
    let status = show.wait()?;
    ensure!(up, "the cluster did not start: {status}");
    ensure!(status.success(), "it exited with {status}");
    // First prove that the search finds the resources of a running cluster.
    for kind in ["directory", "process", "mount", "control group"] {
        ensure!(
            running.iter().any(|container| container.starts_with(kind)),
            "found no {kind} of the running cluster"
        );
    }
    until("complete cleanup", TIMEOUT, || {
        let remaining = resources(&dir, &group)?;
        ensure!(remaining.is_empty(), "still there: {remaining:?}");
        let now = self::links()?;
        ensure!(now == links, "the network links were {links:?} and are {now:?}");
        Ok(())
    })?;
    println!("ok   Ctrl-C removed {} processes, mounts and directories", running.len());
    Ok(())
}

/// The resources of a cluster: its directory, processes with that directory on their command line
/// or in its control group, mounts below the directory, and control groups.
fn resources(dir: &Path, group: &str) -> Result<Vec<String>> {
    let name = dir.to_str().context("the path is not valid UTF-8")?;
    let mut found = Vec::new();
    if dir.exists() {
        found.push(format!("directory {name}"));
    }
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let process = entry.path();
        let number = entry.file_name().to_string_lossy().into_owned();
        if !number.chars().all(|c| c.is_ascii_digit()) {
            continue;
        }
        // A process that exits meanwhile is ignored.
        let text = |file: &str| std::fs::read(process.join(file)).unwrap_or_default();
        let has =
            |file: &str, pattern: &str| String::from_utf8_lossy(&text(file)).contains(pattern);
        if has("cmdline", name) || has("cgroup", group) {
            found.push(format!("process {number}"));
        }
        if has("mountinfo", name) {
            found.push(format!("mount in the namespace of {number}"));
        }
    }
    for tree in cgroups::of(group)? {
        found.push(format!("control group {}", tree.display()));
    }
    Ok(found)
}

/// The network links of the machine.
fn links() -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in std::fs::read_dir("/sys/class/net")? {
        names.insert(entry?.file_name().to_string_lossy().into_owned());
    }
    if names.is_empty() {
        bail!("found no network links on this machine");
    }
    Ok(names)
}
