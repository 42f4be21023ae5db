//! A user steers single members with the plugin. Each command returns when its work is done, so the
//! checks after it do not wait.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;

use super::writes::Writer;
use super::{CLUSTER, NAMESPACE, STEADY, TestCluster, is_ready};
use crate::process::throughout;

/// `replaceFailedAfter` while a member is stopped.
const REPLACE_AFTER: Duration = Duration::from_secs(10);

const ARITHMETIC: &str = "1 of 3 voters would be healthy, and a quorum needs 2";

/// Restarts the leader, and then all members.
pub(super) fn restart_members(test: &TestCluster) -> Result<String> {
    let writer = Writer::start(test, &[])?;
    let leader = test.leader()?;
    must_restart(test, &[&leader], std::slice::from_ref(&leader))?;
    must_restart(test, &[], &test.members()?)?;
    writer.finish()
}

/// Runs `restart`, which must give exactly the expected members a new Pod, and only once.
fn must_restart(test: &TestCluster, arguments: &[&str], expected: &[String]) -> Result<()> {
    let before = test.pods()?;
    test.steer("restart", arguments)?;
    let after = test.pods()?;
    let restarted = after.iter().filter(|pod| !before.contains(pod));
    let restarted: Vec<String> = restarted.map(|(name, ..)| name.clone()).collect();
    ensure!(restarted == expected, "{restarted:?} have new Pods, expected {expected:?}");
    test.until_ready(3)?;
    let now = test.pods()?;
    ensure!(now == after, "the Pods were {after:?} when the command returned, and are {now:?}");
    Ok(())
}

/// While the former leader is stopped, the quorum needs both other members.
pub(super) fn stop_and_start_a_member(test: &TestCluster) -> Result<String> {
    let soon = format!("{}s", REPLACE_AFTER.as_secs());
    test.patch(&json!({ "spec": { "membership": { "replaceFailedAfter": soon } } }))?;
    let writer = Writer::start(test, &[])?;
    let members = test.members()?;
    let stopped = test.leader()?;
    let mut others = test.pods()?;
    others.retain(|(name, ..)| *name != stopped);
    let others_stay = || {
        let now = test.members()?;
        ensure!(now == members, "the members were {members:?} and are {now:?}");
        for (name, uid, _) in &others {
            let pod = test.pod(name)?;
            let is_same = pod["metadata"]["uid"] == *uid;
            ensure!(is_same && pod["metadata"]["deletionTimestamp"].is_null(), "{name} restarts");
        }
        Ok(())
    };
    let has_no_pod = || {
        let words = ["get", "pod", "-n", NAMESPACE, &stopped, "--ignore-not-found"];
        let pod = test.kube.kubectl(&words)?;
        ensure!(pod.is_empty(), "the stopped member has a Pod: {pod}");
        Ok(())
    };

    test.steer("stop", &[&stopped])?;
    has_no_pod()?;
    let (other, ..) = others.first().context("there is no other member")?;
    let refusal = must_refuse(test, "stop", &[other], ARITHMETIC)?;
    must_refuse(test, "restart", &[other], ARITHMETIC)?;
    must_refuse(test, "restart", &[], &format!("{stopped} is stopped"))?;
    must_refuse(test, "move-leader", &[&stopped], "is refused")?;
    test.must_not_evict(NAMESPACE, other)?;
    // A stopped member has not failed.
    throughout(REPLACE_AFTER + STEADY, || has_no_pod().and_then(|()| others_stay()))?;

    test.steer("start", &[&stopped])?;
    ensure!(is_ready(&test.pod(&stopped)?), "{stopped} is not Ready after `start`");
    test.patch(&json!({ "spec": { "membership": { "replaceFailedAfter": null } } }))?;
    test.until_ready(3)?;
    // A refused request that was not withdrawn would be executed now.
    throughout(STEADY, others_stay)?;
    ensure!(test.leader()? != stopped, "the refused move of the leader has taken place");
    Ok(format!("{}; {refusal}", writer.finish()?))
}

/// Runs a command that must exit with 1 and print this reason. Returns its output.
fn must_refuse(
    test: &TestCluster,
    command: &str,
    arguments: &[&str],
    reason: &str,
) -> Result<String> {
    let words = [&[command, "-n", NAMESPACE, CLUSTER], arguments].concat();
    let output = test.kube.plugin_command(&words)?.output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.code() != Some(1) || !text.contains(reason) {
        bail!("{words:?} ended with {}, expected 1 and {reason:?}: {text}", output.status);
    }
    Ok(text.trim().replace('\n', " "))
}

/// Each follower becomes the leader, without a restart.
pub(super) fn move_the_leader(test: &TestCluster) -> Result<String> {
    let writer = Writer::start(test, &[])?;
    let pods = test.pods()?;
    let first = test.leader()?;
    for member in test.members()?.iter().filter(|member| **member != first) {
        test.steer("move-leader", &[member])?;
        let leader = test.leader()?;
        ensure!(leader == *member, "the leader is {leader}, expected {member}");
        let object = test.kube.get(&["qm", "-n", NAMESPACE, member])?;
        let request = &object["metadata"]["annotations"]["quorate.dev/lead"];
        ensure!(request.is_null(), "{member} still has the request {request}");
    }
    let now = test.pods()?;
    ensure!(now == pods, "the Pods were {pods:?} and are {now:?}");
    writer.finish()
}
