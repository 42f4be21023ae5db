//! The health checks `/health`, `/livez` and `/readyz` (etcd `etcdhttp/health.go`). While the member's
//! verdict has no finding, the responses equal etcd's byte for byte. `/livez` ignores the verdict: a
//! restart repairs none of its causes.

use bytes::Bytes;
use health::{Cause, Level};
use http::{Response, StatusCode, header};
use servemux::values;

use super::response::{NO_SNIFF, error, plain};
use crate::call::context::Context;
use crate::handlers::kv;

/// A check of `/livez` and `/readyz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

pub(super) const LIVEZ: &[Check] = &[Check::SerializableRead];
pub(super) const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// `exclude` in the query may also name a cause, which then does not fail the check by itself.
    async fn run(self, context: &Context, query: &str) -> Result<(), String> {
        match self {
            Self::DataCorruption => {
                if context
                    .member
                    .state
                    .get()
                    .alarms
                    .is_raised(api::etcdserverpb::AlarmType::Corrupt)
                {
                    return Err("alarm activated: CORRUPT".into());
                }
                Ok(())
            }
            Self::SerializableRead => read(context, true).await.map_err(|error| error.to_string()),
            Self::LinearizableRead => {
                let verdict = context.member.verdict();
                let fails = |cause: Cause| {
                    cause.level() >= Level::Unavailable
                        && !values(query, "exclude").any(|name| name == cause.name())
                };
                if verdict.findings().iter().any(|finding| fails(finding.cause)) {
                    return Err(verdict.to_string());
                }
                linearizable_read(context).await.map_err(|error| error.to_string())
            }
            Self::NonLearner => {
                if context.member.state.get().is_learner() {
                    return Err("not supported for learner".into());
                }
                Ok(())
            }
        }
    }
}

/// The check of a path such as `/readyz/non_learner`, and the first part of that path.
pub(super) fn single_check(path: &str) -> Option<(&'static str, Check)> {
    let roots = [("livez", LIVEZ), ("readyz", READYZ)];
    roots.into_iter().find_map(|(root, all)| {
        let name = path.strip_prefix('/')?.strip_prefix(root)?.strip_prefix('/')?;
        Some((root, *all.iter().find(|check| check.name() == name)?))
    })
}

/// `/health`
pub(super) async fn health(context: &Context, query: &str) -> Response<Bytes> {
    let serializable = values(query, "serializable").next().as_deref() == Some("true");
    let excluded: Vec<String> = values(query, "exclude").collect();
    let reason = health_failure(context, serializable, &excluded).await;
    let healthy = reason.is_none();
    context.member.stats.count_health(healthy);
    let body = serde_json::json!({
        "health": if healthy { "true" } else { "false" },
        "reason": reason.unwrap_or_else(|| context.member.verdict().to_string()),
    })
    .to_string();
    if healthy {
        plain(StatusCode::OK, body)
    } else {
        tracing::warn!(output = body, "/health error");
        error(StatusCode::SERVICE_UNAVAILABLE, &body)
    }
}

async fn health_failure(
    context: &Context,
    serializable: bool,
    excluded: &[String],
) -> Option<String> {
    for alarm in context.member.state.get().alarms.get(0) {
        let name = alarm.alarm().as_str_name();
        if !excluded.iter().any(|other| other == name) {
            return Some(match name {
                "NOSPACE" | "CORRUPT" => format!("ALARM {name}"),
                _ => "ALARM UNKNOWN".to_owned(),
            });
        }
    }
    let result = if serializable {
        read(context, true).await
    } else {
        let verdict = context.member.verdict();
        if verdict.has(Cause::CutOff) {
            return Some(format!("RAFT NO LEADER:{verdict}"));
        }
        if context.member.progress.leader() == 0 {
            return Some("RAFT NO LEADER".to_owned());
        }
        if verdict.reaches(Level::Degraded) {
            return Some(format!("APPLY ERROR:{verdict}"));
        }
        linearizable_read(context).await
    };
    result.err().map(|error| format!("RANGE ERROR:{error}"))
}

/// A member is healthy only once it serves clients and the cluster version is decided, so that
/// requests which need it, such as the check before a downgrade, succeed after the first successful
/// health check.
async fn linearizable_read(context: &Context) -> Result<(), api::Error> {
    read(context, false).await?;
    context.member.wait_published().await?;
    context.member.wait_version_decided().await
}

/// The range request of etcd's health checks. It finds no key, and is counted like a client's.
async fn read(context: &Context, serializable: bool) -> Result<(), api::Error> {
    let request = api::etcdserverpb::RangeRequest {
        limit: 1,
        keys_only: true,
        serializable,
        ..Default::default()
    };
    kv::read_range(context, None, &request).await.map(drop)
}

/// `/livez`, `/readyz`, or one of their checks.
pub(super) async fn checks(
    context: &Context,
    root: &'static str,
    all: &[Check],
    query: &str,
) -> Response<Bytes> {
    let is_excluded = |check: &Check| values(query, "exclude").any(|name| name == check.name());
    let verbose = values(query, "verbose").next().is_some();
    let mut lines = String::new();
    let mut failed = false;
    for check in all {
        if is_excluded(check) {
            continue;
        }
        let result = check.run(context, query).await;
        context.member.stats.count_check(root, check.name(), result.is_ok());
        match result {
            Ok(()) => lines.push_str(&format!("[+]{} ok\n", check.name())),
            Err(why) => {
                failed = true;
                lines.push_str(&format!("[-]{} failed: {why}\n", check.name()));
            }
        }
    }
    if root == "readyz" && !failed {
        for finding in context.member.verdict().findings() {
            lines.push_str(&format!("[!]{finding}\n"));
        }
    }
    if failed {
        tracing::error!(reason = lines, "health check error");
        return error(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    let body = if verbose { format!("{lines}ok\n") } else { "ok\n".to_owned() };
    let mut response = plain(StatusCode::OK, body);
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}
