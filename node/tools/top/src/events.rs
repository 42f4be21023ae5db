//! The events of a cluster: those that its members report, and the changes between two reports of
//! `explain`, which also cover etcd and members that do not answer.

use std::collections::{BTreeMap, BTreeSet};

use explain::{Cause, ClusterFinding, Diagnosis, Severity};
use serde_json::{Value, json};

/// Older events are dropped.
const EVENTS_MAX: usize = 300;

/// The same event at several members within this time is listed once.
const TOGETHER_MS: u64 = 2000;

/// The member and the name of a finding's cause, or else its code.
type Key = (String, String);

/// A finding that has begun and not ended.
#[derive(Clone, Debug)]
struct Open {
    message: String,
    /// It is about a member that does not answer.
    is_silence: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Events {
    /// Time, text and member. A member returns its events with every report, and loses them at a restart.
    all: BTreeSet<(u64, String, String)>,
    /// The findings of the last report by member and cause; `None` before the first.
    findings: Option<BTreeMap<Key, Open>>,
    leader: Option<String>,
}

impl Events {
    /// Adds what is new in a report. `names` has the members by their IDs.
    pub(crate) fn update(
        &mut self,
        report: &Value,
        found: &[ClusterFinding],
        names: &BTreeMap<String, String>,
        unix_ms: u64,
    ) {
        let name = |id: &Value| names.get(text(id)).map_or(text(id), String::as_str).to_owned();
        let cluster = &report["clusters"][0];
        let mut is_reported = false;
        for member in list(&cluster["members"]) {
            for event in list(&member["answer"]["events"]) {
                let time = event["unix_ms"].as_u64().unwrap_or(unix_ms);
                self.all.insert((time, text(&event["text"]).to_owned(), name(&member["id"])));
                is_reported = true;
            }
        }
        if cluster["leader"].is_string() {
            let leader = name(&cluster["leader"]);
            let old = self.leader.replace(leader.clone());
            if !is_reported && old.is_some_and(|old| old != leader) {
                self.all.insert((unix_ms, format!("the leader is {leader}"), String::new()));
            }
        }

        let mut findings = BTreeMap::new();
        for finding in found.iter().filter(|finding| is_event(finding)) {
            let member = finding.member.map(|id| name(&format!("{id:x}").into()));
            let cause = finding.cause.as_ref().map_or(finding.code, Diagnosis::name);
            let is_silence = matches!(finding.cause, Some(Diagnosis::Silent(_)))
                || cause == "member_unreachable";
            let open = Open { message: finding.message.clone(), is_silence };
            findings.entry((member.unwrap_or_default(), cause.to_owned())).or_insert(open);
        }
        self.compare(findings, cluster.is_object(), unix_ms);
        while self.all.len() > EVENTS_MAX {
            self.all.pop_first();
        }
    }

    fn compare(&mut self, mut findings: BTreeMap<Key, Open>, is_complete: bool, unix_ms: u64) {
        // The findings of the first report have begun at an unknown time.
        let old = self.findings.take().unwrap_or_else(|| findings.clone());
        for (key, open) in findings.iter().filter(|(key, _)| !old.contains_key(key)) {
            self.all.insert((unix_ms, open.message.clone(), key.0.clone()));
        }
        for (key, open) in old {
            if !is_complete {
                // Without any answer, nothing is known to have ended.
                findings.entry(key).or_insert(open);
            } else if !findings.contains_key(&key) && !is_replaced(&key, &open, &findings) {
                self.all.insert((unix_ms, format!("resolved: {}", open.message), key.0));
            }
        }
        self.findings = Some(findings);
    }

    /// The newest first.
    pub(crate) fn to_json(&self) -> Value {
        let mut groups: Vec<(u64, &str, BTreeSet<&str>)> = Vec::new();
        for (time, text, member) in &self.all {
            let recent = groups.iter_mut().rev();
            let mut recent = recent.take_while(|(first, ..)| time - first <= TOGETHER_MS);
            match recent.find(|(_, same, members)| same == text && !members.contains(&**member)) {
                Some((.., members)) => members.extend([&**member]),
                None => groups.push((*time, text, [&**member].into())),
            }
        }
        let event = |(time, text, mut members): (u64, &str, BTreeSet<&str>)| {
            members.remove("");
            json!({ "unix_ms": time, "members": members, "text": text })
        };
        groups.into_iter().rev().map(event).collect()
    }
}

/// Whether a member is still silent, and only the cause has another name.
fn is_replaced(key: &Key, open: &Open, findings: &BTreeMap<Key, Open>) -> bool {
    open.is_silence && findings.iter().any(|(other, open)| other.0 == key.0 && open.is_silence)
}

/// The begin and the end of a cause in a verdict are among the events of the members. `explain`
/// finds a lost quorum by itself, also that of etcd.
fn is_event(finding: &ClusterFinding) -> bool {
    let is_verdict =
        matches!(finding.cause, Some(Diagnosis::Reported(cause, _)) if cause != Cause::NoQuorum);
    finding.severity != Severity::Note && !is_verdict
}

/// The elements of an array; none for another value.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The content of a string; empty for another value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use explain::Silence;

    use super::*;

    /// The lines of the events after these reports, which are ten seconds apart; the oldest first.
    fn lines(reports: &[(Value, Option<ClusterFinding>)]) -> Vec<String> {
        let names = [("a", "m1"), ("b", "m2")].map(|(id, name)| (id.to_owned(), name.to_owned()));
        let mut events = Events::default();
        for (number, (report, finding)) in (1..).zip(reports) {
            events.update(report, finding.as_slice(), &names.clone().into(), 10_000 * number);
        }
        let line = |event: &Value| {
            let members: Vec<&str> = list(&event["members"]).iter().map(text).collect();
            format!("{} {}: {}", event["unix_ms"], members.join(","), text(&event["text"]))
        };
        list(&events.to_json()).iter().rev().map(line).collect()
    }

    #[test]
    fn an_event_of_several_members_is_listed_once_and_outlasts_them() {
        let member = |id, time| json!({"id": id, "answer": {"events": [{"unix_ms": time, "text": "the leader is m2"}]}});
        let report = json!({"clusters": [{"members": [member("a", 500), member("b", 510)]}]});
        let reports = [report.clone(), report, json!({})].map(|report| (report, None));
        assert_eq!(lines(&reports), ["500 m1,m2: the leader is m2"]);
    }

    fn finding(cause: Diagnosis, message: &str) -> Option<ClusterFinding> {
        Some(ClusterFinding {
            severity: Severity::Warning,
            code: "member_error",
            cause: Some(cause),
            member: Some(0xa),
            message: message.to_owned(),
            remedy: String::new(),
        })
    }

    #[test]
    fn a_cause_in_a_verdict_is_left_to_the_events_of_its_member() {
        let after = |cause: Cause| {
            let reported = finding(Diagnosis::Reported(cause, cause.name().to_owned()), "seen");
            lines(&[None, reported].map(|finding| (json!({"clusters": [{}]}), finding)))
        };
        assert_eq!(after(Cause::DiskHangs), [""; 0]);
        assert_eq!(after(Cause::NoQuorum), ["20000 m1: seen"]);
    }

    #[test]
    fn the_outage_of_a_member_of_etcd_follows_from_the_reports() {
        let led_by = |leader| json!({"clusters": [{"leader": leader}]});
        let reports = [
            (led_by("a"), None),
            (led_by("b"), finding(Diagnosis::Silent(Silence::Frozen), "no answer")),
            (led_by("b"), finding(Diagnosis::Silent(Silence::Down), "refused")),
            (json!({"clusters": []}), None),
            (led_by("b"), None),
        ];
        let expected = [
            "20000 m1: no answer",
            "20000 : the leader is m2",
            "30000 m1: refused",
            "50000 m1: resolved: refused",
        ];
        assert_eq!(lines(&reports), expected);
    }
}
