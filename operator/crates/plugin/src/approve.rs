//! `kubectl quorate approve`: lets a halted rollout go on to all members.

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use crd::APPROVE_ANNOTATION;
use serde_json::json;

use crate::flags::KubectlFlags;
use crate::kubectl::{CLUSTERS, Kubectl};
use crate::print;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    name: String,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// `kubectl quorate approve NAME`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let kubectl = Kubectl::with(flags.kubectl.given());
    let name = &flags.name;
    let cluster = kubectl.cluster(name)?;
    let status = cluster.status.unwrap_or_default();
    // Otherwise a revision could be approved that no member has tried.
    ensure!(
        status.waiting.iter().any(|wait| wait.reason == "RolloutHalted"),
        "no rollout of {name} is halted; it halts when its first member is healthy, if \
         spec.rollout.haltAfterFirst is set; see `kubectl quorate status {name}`"
    );
    let revision = status.target.context("the status has no target")?.revision;
    let patch = json!({"metadata": {"annotations": {APPROVE_ANNOTATION: revision}}}).to_string();
    kubectl.output(&["patch", CLUSTERS, "--type=merge", "-p", &patch, "--", name])?;
    let revision = readable::printable(&revision);
    print(&format!("Revision {revision} is approved; the other members restart one by one.\n"))
}
