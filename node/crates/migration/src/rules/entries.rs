//! Rules for the entries that a release of etcd applies differently from Quorate.

use crate::cluster::Cluster;
use crate::differences::{self, DIFFERENCES, Reach};
use crate::finding::{Code, Findings};
use crate::observed::{Access, Observed};
use crate::version::Version;

/// Runs after the rules for the versions and for the data, whose findings it uses. `future` is the
/// release of members that do not run yet.
pub(super) fn check(
    observed: &Observed,
    cluster: &Cluster,
    future: Option<Version>,
    findings: &mut Findings,
) {
    if findings.has(Code::VersionTooOld) || findings.has(Code::VersionUnsupported) {
        return;
    }
    let has_auth = matches!(observed.access, Access::Granted(_));
    let has_alarm = cluster.statuses().any(|status| !status.alarms.is_empty());
    let state = State { has_auth, expects_alarm: has_alarm || findings.has(Code::SpaceLow) };
    for status in cluster.old_statuses() {
        let Some(version) = Version::parse(&status.version) else { continue };
        for (code, message, next_step) in of_release(version, state) {
            findings.add(code, Some(status.member), message, next_step);
        }
    }
    if let Some(version) = future {
        let next_step = format!("use etcd {} or newer", differences::advised(version));
        // Another release does not help against those requests.
        let found = of_release(version, state).into_iter();
        for (code, message, _) in found.filter(|(code, ..)| *code != Code::RequestsCanDiverge) {
            findings.add(code, None, message, &next_step);
        }
    }
    // Which releases have written the log, and whether the leader still has its start, cannot be
    // observed.
    if has_auth {
        let ends = [5, 6].map(|minor| Version::new(3, minor, 0));
        let [of_3_5, of_3_6] =
            ends.map(|series| differences::first_without(&[Reach::Auth], series));
        findings.add(
            Code::LogReplayed,
            None,
            format!(
                "a new member may replay the log from its start, and then drops writes that only etcd before {of_3_5} or {of_3_6} has permitted, also from before an upgrade"
            ),
            "run `quorate migrate verify` before each promotion; it has the next step for a learner that differs",
        );
    }
}

#[derive(Clone, Copy)]
struct State {
    has_auth: bool,
    /// An alarm is active, or a database is close to its quota.
    expects_alarm: bool,
}

/// The code, the message and the next step of each finding.
fn of_release(version: Version, state: State) -> Vec<(Code, String, String)> {
    let always: &[Reach] = if state.has_auth { &[Reach::Auth] } else { &[] };
    let in_alarm: &[Reach] = &[Reach::Alarm];
    let both = [always, in_alarm].concat();
    let reachable = if state.expects_alarm { &both[..] } else { always };
    let advised = differences::first_without(&both, version);
    let upgrade = |to| format!("upgrade one member after the other to etcd {to} or newer first");
    let differs =
        |entries| format!("etcd {version} and Quorate would store different data after {entries}");

    let mut found = Vec::new();
    let needs_alarm = entries(always, version).is_none();
    if let Some(entries) = entries(reachable, version) {
        let needed = differences::first_without(reachable, version);
        let mut next_step = upgrade(needed);
        if needs_alarm {
            next_step += ", or make room below the quota and clear any alarm";
        } else if advised > needed {
            next_step += &format!("; from {advised} on, it also agrees during an alarm");
        }
        found.push((Code::VersionAppliesDifferently, differs(entries), next_step));
    } else if let Some(entries) = entries(in_alarm, version) {
        let next_step = format!(
            "{}, or run `quorate migrate verify` after any alarm during the move",
            upgrade(advised)
        );
        found.push((Code::VersionDiffersInAlarm, differs(entries), next_step));
    }
    if let Some(entries) = entries(&[Reach::Request], version) {
        let mut next_step = "send no such request to an etcd member during the move".to_owned();
        if !state.has_auth && differences::first_without(&[Reach::Auth], version) > version {
            next_step += ", and do not enable auth";
        }
        found.push((Code::RequestsCanDiverge, differs(entries), next_step));
    }
    found
}

/// The entries with one of these reaches that the release applies differently, if there are any.
fn entries(reaches: &[Reach], version: Version) -> Option<String> {
    let entries: Vec<&str> = DIFFERENCES
        .iter()
        .filter(|difference| reaches.contains(&difference.reach) && difference.affects(version))
        .map(|difference| difference.entry)
        .collect();
    (!entries.is_empty()).then(|| entries.join(", or "))
}
