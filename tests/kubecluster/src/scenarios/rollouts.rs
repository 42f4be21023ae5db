//! A rollout halts after its first member, and the user approves or reverts it.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use super::writes::Writer;
use super::{NAMESPACE, TIMEOUT, TestCluster, VERSION, is_ready, items, next_version};
use crate::process::{throughout, until};

const HALTED: &str = "RolloutHalted";

/// How long a rollout must stand still. Without a halt, the next member would follow after 2 s.
const OBSERVED: Duration = Duration::from_secs(8);

/// While the rollout is halted, a deleted Pod returns with its old revision.
pub(super) fn halt_and_approve_a_rollout(test: &TestCluster) -> Result<String> {
    let writer = Writer::start(test, &[])?;
    let halted = Halted::by(test, json!({ "options": { "snapshotCount": 20_000 } }))?;

    let (member, uid, _) = &halted.others[0];
    test.kube.kubectl(&["delete", "pod", "-n", NAMESPACE, member])?;
    let pod = until("new Pod", TIMEOUT, || {
        let pod = test.pod(member)?;
        ensure!(pod["metadata"]["uid"] != *uid && is_ready(&pod), "{member} is not back");
        Ok(pod)
    })?;
    let revision = &pod["metadata"]["labels"]["quorate.dev/revision"];
    ensure!(
        *revision == halted.old_revision && !pod["spec"].to_string().contains("20000"),
        "{member} has returned with the revision {revision}: {}",
        pod["spec"]["containers"][0]["args"]
    );
    test.until_waiting(HALTED)?;
    throughout(OBSERVED, || halted.must_have_one_new_member(test))?;

    test.steer("approve", &[])?;
    until_all_have(test, &halted.new_revision)?;
    for member in test.members()? {
        let spec = test.pod(&member)?["spec"].to_string();
        ensure!(spec.contains("20000"), "{member} does not have the new option: {spec}");
    }
    stop_halting(test)?;
    writer.finish()
}

/// The first member returns to the old revision without an approval, and no other one restarts.
pub(super) fn revert_a_halted_rollout(test: &TestCluster) -> Result<String> {
    let writer = Writer::start(test, &[])?;
    let halted = Halted::by(test, json!({ "options": { "logLevel": "warn" } }))?;
    test.patch(&json!({ "spec": { "options": { "logLevel": null } } }))?;
    until_all_have(test, &halted.old_revision)?;
    stop_halting(test)?;
    halted.others_must_stay(test)?;
    writer.finish()
}

/// The first member has run the next version, so it keeps it. No other member gets it, although the
/// halt is lifted together with the revert.
pub(super) fn revert_a_halted_upgrade(test: &TestCluster) -> Result<String> {
    let writer = Writer::start(test, &[])?;
    let next = next_version();
    let halted = Halted::by(test, json!({ "version": next }))?;
    test.must_run(&halted.first, &next)?;
    test.patch(&json!({ "spec": { "version": VERSION, "rollout": null } }))?;
    throughout(2 * OBSERVED, || halted.others_must_stay(test))?;
    test.must_run(&halted.first, &next)?;
    for (member, ..) in &halted.others {
        test.must_run(member, VERSION)?;
    }
    let status = test.status()?;
    ensure!(status["readyReplicas"] == 3, "the operator waits for {}", status["waiting"]);
    writer.finish()
}

/// A rollout that has halted.
struct Halted {
    old_revision: Value,
    new_revision: Value,
    /// The member with the new revision.
    first: String,
    /// The Pods of the other members before the rollout.
    others: Vec<(String, Value, Value)>,
}

impl Halted {
    /// Applies this change of the spec together with the halt, and waits for the halt.
    fn by(test: &TestCluster, mut change: Value) -> Result<Self> {
        test.until_ready(3)?;
        let old_revision = test.status()?["target"]["revision"].take();
        let mut others = test.pods()?;
        change["rollout"] = json!({ "haltAfterFirst": true });
        test.patch(&json!({ "spec": change }))?;
        let status = until("halt with three healthy members", TIMEOUT, || {
            test.must_wait(HALTED)?;
            let status = test.status()?;
            ensure!(status["readyReplicas"] == 3, "the members are {}", status["members"]);
            Ok(status)
        })?;
        let members = &status["members"];
        let new: Vec<&Value> =
            items(members).filter(|member| member["revision"] != old_revision).collect();
        let [first] = new[..] else {
            bail!("expected one member with another revision than {old_revision}: {members}");
        };
        let new_revision = first["revision"].clone();
        let first = first["name"].as_str().context("the member has no name")?.to_owned();
        others.retain(|(name, ..)| *name != first);
        let halted = Self { old_revision, new_revision, first, others };
        halted.others_must_stay(test)?;
        Ok(halted)
    }

    fn must_have_one_new_member(&self, test: &TestCluster) -> Result<()> {
        let members = test.status()?["members"].take();
        for member in items(&members) {
            let is_first = member["name"] == self.first.as_str();
            let expected = if is_first { &self.new_revision } else { &self.old_revision };
            ensure!(member["revision"] == *expected, "expected the revision {expected}: {member}");
        }
        Ok(())
    }

    fn others_must_stay(&self, test: &TestCluster) -> Result<()> {
        for (member, uid, _) in &self.others {
            ensure!(*uid == test.uid_of(member)?, "{member} was restarted");
        }
        Ok(())
    }
}

fn until_all_have(test: &TestCluster, revision: &Value) -> Result<()> {
    until(&format!("revision {revision} on all members"), TIMEOUT, || {
        let status = test.status()?;
        ensure!(
            items(&status["members"]).all(|member| member["revision"] == *revision),
            "the members are {}, and the operator waits for {}",
            status["members"],
            status["waiting"]
        );
        Ok(())
    })?;
    test.until_ready(3)
}

fn stop_halting(test: &TestCluster) -> Result<()> {
    test.patch(&json!({ "spec": { "rollout": null } }))?;
    test.until_ready(3)
}
