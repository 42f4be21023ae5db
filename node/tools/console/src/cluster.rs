//! Samples the cluster every second: the report of `explain`, and the metrics for the plots.
//!
//! Each has its own task, since a report takes seconds during an outage, when the plots matter most.

use std::sync::Arc;
use std::time::Duration;

use connect::Session;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use top::{HealthHistory, Readings};

use crate::history::{History, Point};

const INTERVAL: Duration = Duration::from_secs(1);

/// Short, so that the picture shows a member that hangs within three seconds.
const TIMEOUT: Duration = Duration::from_millis(900);

/// The interval of reading the member list, which also renews the login.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// The latest state, and all points.
#[derive(Default)]
pub(crate) struct Sampled {
    health: HealthHistory,
    /// When the observation of the report began.
    observed: Option<Instant>,
    /// Why the member list cannot be read.
    error: Option<String>,
    pub(crate) history: History,
}

impl Sampled {
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "report": self.health.report(),
            "health": self.health.to_json(),
            "error": self.error,
            "age_ms": self.observed.map(|began| began.elapsed().as_millis() as u64),
        })
    }
}

/// Starts the tasks that keep the result up to date.
pub(crate) fn sample(session: Session) -> Arc<Mutex<Sampled>> {
    let sampled = Arc::<Mutex<Sampled>>::default();
    tokio::spawn(discover(session.clone(), sampled.clone()));
    tokio::spawn(diagnose(session.clone(), sampled.clone()));
    tokio::spawn(measure(session, sampled.clone()));
    sampled
}

async fn discover(session: Session, sampled: Arc<Mutex<Sampled>>) {
    loop {
        let error = session.discover().await.err();
        sampled.lock().error = error.map(|error| format!("{error:#}"));
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
}

async fn diagnose(session: Session, sampled: Arc<Mutex<Sampled>>) {
    let mut ticks = ticks(INTERVAL / 5);
    loop {
        ticks.tick().await;
        let began = Instant::now();
        let report = explain::observe(&session, TIMEOUT).await;
        let mut sampled = sampled.lock();
        sampled.health.set_report(report);
        sampled.observed = Some(began);
    }
}

async fn measure(session: Session, sampled: Arc<Mutex<Sampled>>) {
    let mut ticks = ticks(INTERVAL * 4 / 5);
    loop {
        ticks.tick().await;
        let unix_ms = top::unix_ms();
        let readings = Readings::take(&session, TIMEOUT).await;
        let mut sampled = sampled.lock();
        let members = sampled.health.add_readings(readings).clone();
        sampled.history.add(Point { unix_ms, members });
    }
}

fn ticks(first_after: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(Instant::now() + first_after, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
