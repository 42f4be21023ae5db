//! Samples the cluster every second: the report of `explain`, and the points of the plots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use connect::Session;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

const INTERVAL: Duration = Duration::from_secs(1);

/// Short, so that the picture shows a member that hangs within three seconds.
const TIMEOUT: Duration = Duration::from_millis(900);

/// The interval of reading the member list, which also renews the login.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// With more points every second one is dropped, so the plots always begin at the start.
const POINTS_MAX: usize = 600;

/// Requests, then the sum and the count of their durations, then those of syncs. etcd 3.5 and 3.6 do
/// not have the durations of requests.
const COUNTERS: [&str; 5] = [
    "grpc_server_handled_total",
    "etcd_server_request_duration_seconds_sum",
    "etcd_server_request_duration_seconds_count",
    "etcd_disk_wal_fsync_duration_seconds_sum",
    "etcd_disk_wal_fsync_duration_seconds_count",
];

type Counters = [f64; COUNTERS.len()];

/// The latest report, and all points.
#[derive(Default)]
pub(crate) struct Sampled {
    report: Value,
    /// Why the member list cannot be read.
    error: Option<String>,
    points: Vec<Point>,
    /// How often the points were halved.
    halvings: u32,
}

struct Point {
    unix_seconds: f64,
    /// Since the start of the console, over all members.
    totals: Counters,
    database_bytes: Option<u64>,
}

impl Sampled {
    pub(crate) fn to_json(&self) -> Value {
        let points = self.points.iter().zip(self.points.iter().skip(1));
        let points = points.map(|(before, point)| {
            let grown = |index: usize| point.totals[index] - before.totals[index];
            // A division by zero becomes null.
            json!({
                "time": point.unix_seconds,
                "requests": grown(0) / (point.unix_seconds - before.unix_seconds),
                "latency": grown(1) / grown(2),
                "sync": grown(3) / grown(4),
                "database": point.database_bytes,
            })
        });
        json!({ "report": self.report, "error": self.error, "points": points.collect::<Value>() })
    }

    fn add(&mut self, number: u64, point: Point) {
        if number.is_multiple_of(1 << self.halvings) {
            self.points.push(point);
        }
        if self.points.len() > POINTS_MAX {
            self.points = self.points.drain(..).step_by(2).collect();
            self.halvings += 1;
        }
    }
}

/// Starts the tasks that keep the result up to date.
pub(crate) fn sample(session: Session) -> Arc<Mutex<Sampled>> {
    let sampled = Arc::<Mutex<Sampled>>::default();
    tokio::spawn(discover(session.clone(), sampled.clone()));
    tokio::spawn(poll(session, sampled.clone()));
    sampled
}

async fn discover(session: Session, sampled: Arc<Mutex<Sampled>>) {
    loop {
        let error = session.discover().await.err();
        sampled.lock().error = error.map(|error| format!("{error:#}"));
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
}

async fn poll(session: Session, sampled: Arc<Mutex<Sampled>>) {
    let mut tick = tokio::time::interval_at(Instant::now() + INTERVAL / 5, INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before = BTreeMap::<String, Counters>::new();
    let mut totals = Counters::default();
    let mut answering = Vec::new();
    for number in 0.. {
        tick.tick().await;
        let report = explain::observe(&session, TIMEOUT);
        let (report, now) = tokio::join!(report, counters(&session, answering));
        for (endpoint, counters) in &now {
            let earlier = before.get(endpoint).unwrap_or(counters);
            for ((total, new), old) in totals.iter_mut().zip(counters).zip(earlier) {
                // A restart resets the counters.
                *total += (new - old).max(0.0);
            }
        }
        before = now;
        let members = report["clusters"][0]["members"].as_array();
        let members = members.into_iter().flatten();
        let endpoint = |member: &Value| Some(member["endpoint"].as_str()?.to_owned());
        answering = members.clone().filter_map(endpoint).collect();
        let point = Point {
            unix_seconds: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64(),
            totals,
            database_bytes: members
                .filter_map(|member| member["answer"]["database_bytes"].as_u64())
                .max(),
        };
        let mut sampled = sampled.lock();
        sampled.report = report;
        sampled.add(number, point);
    }
}

async fn counters(session: &Session, endpoints: Vec<String>) -> BTreeMap<String, Counters> {
    let mut reads = JoinSet::new();
    for endpoint in endpoints {
        let security = session.target.security.clone();
        reads.spawn(async move {
            let page = tokio::time::timeout(TIMEOUT, client::metrics(&endpoint, &security)).await;
            let page = page.ok()?.ok()?;
            Some((endpoint, COUNTERS.map(|name| sum(&page.body, name))))
        });
    }
    reads.join_all().await.into_iter().flatten().collect()
}

/// The sum of all series of a metric.
fn sum(metrics: &str, name: &str) -> f64 {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name));
    series
        .filter(|rest| rest.starts_with(['{', ' ']))
        .filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok())
        .filter(|value| value.is_finite())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_points_is_bounded_and_keeps_its_start_and_its_rates() {
        let mut sampled = Sampled::default();
        for number in 0..86_400 {
            let point = Point {
                unix_seconds: number as f64,
                totals: [7.0 * number as f64, 0.0, 0.0, 0.0, 0.0],
                database_bytes: None,
            };
            sampled.add(number, point);
        }
        assert!((POINTS_MAX / 2..=POINTS_MAX).contains(&sampled.points.len()));
        assert_eq!(sampled.points[0].unix_seconds, 0.0);
        let point = &sampled.to_json()["points"][200];
        assert_eq!((&point["requests"], &point["sync"]), (&json!(7.0), &Value::Null));
    }
}
