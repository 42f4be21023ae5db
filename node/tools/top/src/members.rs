//! Collects the usage of a cluster: the load of all members, and the space of one.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use api::etcdserverpb as pb;
use client::Error;
use connect::{Failure, Session, summarize};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use usage::{Order, Report, Request, Watchers};

/// A small database is scanned within this time, and needs no second request.
const SCAN_WAIT_MS: u32 = 500;

/// How long the other members may take after the first, so that one that hangs does not hide them.
const LATER_MAX: Duration = Duration::from_secs(2);

/// The usage of a cluster. It has no load if no member counts it, as in a cluster of etcd.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub report: Report,
    /// The endpoints whose load is included.
    pub members: Vec<String>,
    /// Why that of other endpoints is not.
    pub missing: Vec<Failure>,
}

impl Observed {
    /// Sorts the load.
    pub(crate) fn sort(&mut self, order: Order) {
        if let Some(load) = &mut self.report.load {
            load.sort(order);
        }
    }

    /// The JSON of `docs/on-call/top.md`.
    pub fn to_json(&self) -> Value {
        let mut value = json!(self.report);
        value["members"] = json!(self.members);
        value["missing"] = self.missing.iter().map(Failure::to_string).collect();
        value
    }
}

/// Asks all members for their usage.
///
/// # Errors
/// No member answers, or the user lacks the role `root`.
pub async fn observe(session: &Session, window_seconds: u32) -> Result<Observed> {
    session.discover().await?;
    let mut observed = Observed::default();
    let mut seen = BTreeSet::new();
    let mut can_scan = false;
    for result in loads(session, window_seconds).await? {
        match result {
            // Two endpoints can belong to one member.
            (_, Ok((member, _))) if !seen.insert(member) => {}
            (endpoint, Ok((_, report))) => {
                let load = observed.report.load.get_or_insert_default();
                load.add(report.load.unwrap_or_default());
                observed.report.watchers.extend(report.watchers);
                observed.members.push(endpoint);
            }
            (endpoint, Err(error)) => {
                let is = |wanted: api::Code| matches!(error, Error::Status { code, .. } if code == wanted as u32);
                let is_etcd = is(api::Code::Unimplemented);
                can_scan |= is_etcd || is(api::Code::FailedPrecondition);
                let etcd = Error::Broken("only Quorate counts requests".to_owned());
                let error = if is_etcd { &etcd } else { &error };
                observed.missing.push(Failure::new(&endpoint, error));
            }
        }
    }
    Watchers::merge(&mut observed.report.watchers);
    match observed.members.first() {
        None if can_scan => {}
        None => bail!("{}", summarize(&observed.missing).join("; ")),
        Some(endpoint) => {
            let request = Request { window_seconds: 0, wants_space: true, wait_ms: SCAN_WAIT_MS };
            match session.call(endpoint, usage::METHOD, &request).await {
                Ok(Report { space, scan_percent, .. }) => {
                    observed.report.space = space;
                    observed.report.scan_percent = scan_percent;
                }
                Err(error) => observed.missing.push(Failure::new(endpoint, &error)),
            }
        }
    }
    Ok(observed)
}

/// The ID of a member, and its load.
type Load = Result<(u64, Report), Error>;

/// The load of each endpoint, in their order.
async fn loads(session: &Session, window_seconds: u32) -> Result<Vec<(String, Load)>> {
    let ask = |(index, endpoint): (usize, String)| {
        let session = session.clone();
        // A late call continues until its own time limit, at which its connection is replaced.
        tokio::spawn(async move { (index, load_of(&session, &endpoint, window_seconds).await) })
    };
    let endpoints = session.endpoints();
    let mut calls: FuturesUnordered<_> = endpoints.iter().cloned().enumerate().map(ask).collect();
    let late = || {
        Error::Broken(format!(
            "no answer {LATER_MAX:?} after another member's; `quorate explain` shows its state"
        ))
    };
    let mut loads: Vec<_> = endpoints.into_iter().map(|endpoint| (endpoint, Err(late()))).collect();
    let mut deadline = None;
    while let Some(call) = match deadline {
        Some(deadline) => timeout_at(deadline, calls.next()).await.ok().flatten(),
        None => calls.next().await,
    } {
        let (index, load) = call?;
        if !load.as_ref().is_err_and(Error::is_broken) {
            deadline.get_or_insert(Instant::now() + LATER_MAX);
        }
        loads[index].1 = load;
    }
    Ok(loads)
}

async fn load_of(session: &Session, endpoint: &str, window_seconds: u32) -> Load {
    let request = Request { window_seconds, ..Request::default() };
    let report = session.call(endpoint, usage::METHOD, &request).await?;
    let path = "/etcdserverpb.Maintenance/Status";
    let request = pb::StatusRequest {};
    let status: pb::StatusResponse = session.call(endpoint, path, &request).await?;
    Ok((status.header.unwrap_or_default().member_id, report))
}
