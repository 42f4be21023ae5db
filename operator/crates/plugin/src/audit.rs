//! `kubectl quorate audit`: runs `quorate audit` in the Pod of each member, and joins the results.

use std::time::Duration;

use anyhow::{Result, ensure};
use audit_search::{Query, Report};
use clap::Args;

use crate::flags::{KubectlFlags, Output};
use crate::kubectl::{Kubectl, Member};
use crate::print;

/// A Pod reads some gigabytes in this time. `kubectl exec` waits without end on a node that hangs.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    name: String,
    #[command(flatten)]
    query: Query,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// Prints what the members have, and fails if the log of one is missing in it.
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster = kubectl.cluster(&flags.name)?;
    let members = cluster.own(&kubectl.members(false)?);
    ensure!(
        !members.is_empty(),
        "{0} has no members, expected at least one with an audit log; run `kubectl quorate status {0}` for the reason",
        flags.name
    );
    let (report, failures) = search(&kubectl, &members, &flags.query);
    if failures.len() < members.len() {
        print(&report.finish(flags.output.is_json()))?;
    }
    ensure!(
        failures.is_empty(),
        "the calls that these members have served are missing; they need a running Pod and spec.options.audit\n{}",
        failures.join("\n")
    );
    Ok(())
}

/// The lines of all members, and an indented line for each member whose log is missing.
pub(crate) fn search<'a>(
    kubectl: &Kubectl,
    members: &[Member],
    query: &'a Query,
) -> (Report<'a>, Vec<String>) {
    let arguments = query.arguments();
    let mut report = Report::new(query);
    let mut failures = Vec::new();
    for pod in members.iter().map(|member| member.metadata.name.as_str()) {
        let mut words = vec!["exec", pod, "-c", manifests::CONTAINER, "--"];
        words.extend(["quorate", "audit", "--json", manifests::AUDIT_LOG_PATH]);
        words.extend(arguments.iter().map(String::as_str));
        match kubectl.output_within(&words, None, SEARCH_TIMEOUT) {
            Ok(output) => report.join(&output),
            Err(error) => failures.push(format!("  {pod}: {}", format!("{error:#}").trim())),
        }
    }
    (report, failures)
}
