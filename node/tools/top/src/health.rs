//! The health of a cluster over time: the report of `explain`, the activity of each member, and events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use connect::Session;
use explain::{Diagnosis, Observation, Silence};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::activity::{Activity, Reading};
use crate::events::{Events, list, text};

/// The time between the two readings of a first look at a cluster.
const FIRST_SPAN: Duration = Duration::from_millis(500);

/// What has been observed so far.
#[derive(Clone, Debug, Default)]
pub struct HealthHistory {
    /// Of [`explain::observe`].
    report: Value,
    /// By ID, from the last report that had a member list.
    names: BTreeMap<String, String>,
    /// The last reading of each member.
    readings: BTreeMap<u64, (Instant, Reading)>,
    /// Of the members in the last readings.
    activities: BTreeMap<u64, Activity>,
    events: Events,
    /// The members that were frozen in the last observation.
    frozen: BTreeSet<u64>,
}

/// The metrics of the members that have answered.
#[derive(Debug)]
pub struct Readings(BTreeMap<u64, (Instant, Reading)>);

impl Readings {
    /// Reads the metrics of all endpoints at the same time.
    pub async fn take(session: &Session, timeout: Duration) -> Readings {
        let read = async |endpoint: String| {
            let page = client::metrics(&endpoint, &session.target.security);
            let page = tokio::time::timeout(timeout, page).await.ok()?.ok()?;
            let now = Instant::now();
            Reading::of(&page.body).map(|reading| (reading.member, (now, reading)))
        };
        let readings = join_all(session.endpoints().into_iter().map(read)).await;
        Readings(readings.into_iter().flatten().collect())
    }
}

impl HealthHistory {
    /// Takes a report and readings; the first time two of those, since rates need a span of time.
    pub(crate) async fn refresh(&mut self, session: &Session) {
        let timeout = session.target.dial_timeout;
        let delays: &[Duration] = if self.readings.is_empty() {
            &[Duration::ZERO, FIRST_SPAN]
        } else {
            &[Duration::ZERO]
        };
        let readings = join_all(delays.iter().map(async |delay| {
            tokio::time::sleep(*delay).await;
            Readings::take(session, timeout).await
        }));
        let (report, readings) = tokio::join!(explain::observe(session, timeout), readings);
        self.set_report(report);
        for readings in readings {
            self.add_readings(readings);
        }
    }

    /// Sets the result of [`explain::observe`], unless a frozen member has continued meanwhile: its
    /// evidence is then from both before and after that, and suggests causes that never existed.
    pub fn set_report(&mut self, Observation { report, findings }: Observation) {
        let frozen = findings
            .iter()
            .filter(|finding| matches!(finding.cause, Some(Diagnosis::Silent(Silence::Frozen))))
            .filter_map(|finding| finding.member);
        let before = std::mem::replace(&mut self.frozen, frozen.collect());
        if !before.is_subset(&self.frozen) {
            return;
        }
        let members = list(&report["clusters"][0]["members"]);
        if !members.is_empty() {
            self.names =
                members.iter().map(|member| (text(&member["id"]).into(), name(member))).collect();
        }
        self.events.update(&report, &findings, &self.names, unix_ms());
        self.report = report;
    }

    /// Returns the activity of each member since its previous reading.
    pub fn add_readings(&mut self, Readings(mut readings): Readings) -> &BTreeMap<u64, Activity> {
        // An endpoint can belong to another cluster, and a member can have been removed.
        let is_listed = |id: &u64| self.names.contains_key(&format!("{id:x}"));
        readings.retain(|id, _| is_listed(id));
        self.readings.retain(|id, _| is_listed(id));
        let mut before = std::mem::take(&mut self.activities);
        for (id, (now, reading)) in readings {
            if let Some((then, earlier)) = self.readings.get(&id) {
                let seconds = now.duration_since(*then).as_secs_f64();
                let before = before.remove(&id).unwrap_or_default();
                self.activities.insert(id, reading.since(earlier, seconds, &before));
            }
            self.readings.insert(id, (now, reading));
        }
        &self.activities
    }

    /// The last report; null before the first.
    pub fn report(&self) -> &Value {
        &self.report
    }

    /// The JSON of `docs/on-call/top.md`.
    pub fn to_json(&self) -> Value {
        let cluster = &self.report["clusters"][0];
        let member = |(id, name): (&String, &String)| {
            let listed = list(&cluster["members"]).iter().find(|member| member["id"] == **id);
            let listed = listed.unwrap_or(&Value::Null);
            let activity = u64::from_str_radix(id, 16).ok().and_then(|id| self.activities.get(&id));
            json!({
                "id": id,
                "name": name,
                "is_leader": cluster["leader"] == **id && listed["answer"].is_object(),
                "verdict": listed["health"],
                "activity": activity.map(Activity::to_json),
            })
        };
        let mut members: Vec<_> = self.names.iter().collect();
        members.sort_by_key(|(_, name)| (name.len(), *name));
        json!({
            "members": members.into_iter().map(member).collect::<Value>(),
            "findings": self.report["findings"],
            "events": self.events.to_json(),
        })
    }
}

/// A member that has not started has only its ID.
fn name(member: &Value) -> String {
    match text(&member["name"]) {
        "" => text(&member["id"]).to_owned(),
        name => readable::printable(name),
    }
}

/// The clock of this machine.
pub fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use explain::{ClusterFinding, Severity};

    use super::*;

    /// The texts of the events after reports with these causes of one member, in alphabetical order.
    fn events(causes: &[Option<Silence>]) -> Vec<String> {
        let mut health = HealthHistory::default();
        for cause in causes {
            let finding = cause.map(|silence| ClusterFinding {
                severity: Severity::Warning,
                code: "member_unreachable",
                cause: Some(Diagnosis::Silent(silence)),
                member: Some(0xa),
                message: format!("{silence:?}"),
                remedy: String::new(),
            });
            let report = json!({"clusters": [{}]});
            health.set_report(Observation { report, findings: Vec::from_iter(finding) });
        }
        let health = health.to_json();
        let texts = list(&health["events"]).iter().map(|event| text(&event["text"]).to_owned());
        Vec::from_iter(texts.collect::<BTreeSet<_>>())
    }

    #[test]
    fn a_member_that_continues_during_an_observation_gets_no_other_cause() {
        let [frozen, slow] = [Silence::Frozen, Silence::Unresponsive].map(Some);
        assert_eq!(events(&[None, frozen, slow, None]), ["Frozen", "resolved: Frozen"]);
        assert_eq!(events(&[None, frozen, slow, slow]), ["Frozen", "Unresponsive"]);
    }
}
