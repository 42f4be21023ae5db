//! Collects the usage of a cluster: the load of all members, and the space of one.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use api::etcdserverpb as pb;
use client::Error;
use serde_json::{Value, json};
use usage::{Report, Request, Watchers};

use crate::session::{Session, describe};

/// A small database is scanned within this time, and needs no second request.
const SCAN_WAIT_MS: u32 = 500;

/// The usage of a cluster. It has no load if no member counts it, as in a cluster of etcd.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub report: Report,
    /// The endpoints whose load is included.
    pub members: Vec<String>,
    /// Why that of other endpoints is not.
    pub missing: Vec<String>,
}

impl Observed {
    /// The JSON of `docs/usage.md`.
    pub fn to_json(&self) -> Value {
        let mut value = json!(self.report);
        value["members"] = json!(self.members);
        value["missing"] = json!(self.missing);
        value
    }
}

/// Asks all members for their usage.
///
/// # Errors
/// No member answers, or the user lacks the role `root`.
pub async fn observe(session: &Session, window_seconds: u32) -> Result<Observed> {
    session.discover().await?;
    let ask = |endpoint: String| {
        let session = session.clone();
        tokio::spawn(async move {
            let result = load_of(&session, &endpoint, window_seconds).await;
            (endpoint, result)
        })
    };
    let calls: Vec<_> = session.endpoints().into_iter().map(ask).collect();
    let (mut observed, mut seen) = (Observed::default(), BTreeSet::new());
    let mut can_scan = false;
    for call in calls {
        match call.await? {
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
                observed.missing.push(describe(&endpoint, error));
            }
        }
    }
    Watchers::merge(&mut observed.report.watchers);
    match observed.members.first() {
        None if can_scan => {}
        None => bail!("{}", observed.missing.join("; ")),
        Some(endpoint) => {
            let request = Request {
                window_seconds: 0,
                wants_space: true,
                wait_ms: SCAN_WAIT_MS,
            };
            match session.call(endpoint, usage::METHOD, &request).await {
                Ok(Report {
                    space,
                    scan_percent,
                    ..
                }) => (observed.report.space, observed.report.scan_percent) = (space, scan_percent),
                Err(error) => observed.missing.push(describe(endpoint, &error)),
            }
        }
    }
    Ok(observed)
}

/// The ID of the member, and its load.
async fn load_of(
    session: &Session,
    endpoint: &str,
    window_seconds: u32,
) -> Result<(u64, Report), Error> {
    let request = Request {
        window_seconds,
        ..Request::default()
    };
    let report = session.call(endpoint, usage::METHOD, &request).await?;
    let (path, request) = ("/etcdserverpb.Maintenance/Status", pb::StatusRequest {});
    let status: pb::StatusResponse = session.call(endpoint, path, &request).await?;
    Ok((status.header.unwrap_or_default().member_id, report))
}
