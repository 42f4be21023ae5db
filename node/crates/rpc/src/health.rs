//! Plain HTTP: `/health`, `/livez`, `/readyz`, `/metrics`, and on the client port `/version`. The
//! responses equal etcd's byte for byte (etcd `etcdhttp/health.go`, `version.go`).

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};

use crate::grpc::ReplyBody;
use crate::grpc::headers;
use crate::handlers::kv;
use crate::router::{Connection, Router};
use crate::serve::Serves;
use crate::{connections, memory, stats, unread};

const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
/// The text format of Prometheus, with the parameters that its Go library sends.
const METRICS: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// A check of `/livez` and `/readyz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, router: &Router) -> Result<(), String> {
        match self {
            Self::DataCorruption => {
                if router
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
            Self::SerializableRead => read(router, true).await.map_err(|error| error.to_string()),
            Self::LinearizableRead => linearizable_read(router)
                .await
                .map_err(|error| error.to_string()),
            Self::NonLearner => {
                if router.member.state.get().is_learner() {
                    return Err("not supported for learner".into());
                }
                Ok(())
            }
        }
    }
}

/// Answers a request that is not gRPC, after checking its Host header (etcd `accessController`).
/// With TLS, the certificate protects against DNS rebinding.
pub(crate) async fn answer<B>(
    router: &Router,
    serves: Serves,
    connection: &Connection,
    request: Request<B>,
) -> Response<ReplyBody> {
    let listed = |list: &[String], name: &str| {
        list.is_empty() || list.iter().any(|listed| listed == "*" || listed == name)
    };
    let host = host_name(&request);
    if !connection.is_tls && !host.is_empty() && !listed(&router.config.host_whitelist, &host) {
        tracing::warn!(
            host,
            "rejecting HTTP request to prevent DNS rebinding attacks"
        );
        return error(StatusCode::MISDIRECTED_REQUEST, &unknown_host(&host));
    }
    let origin = request.headers().get(header::ORIGIN).cloned();
    let allowed = if listed(&router.config.cors, "*") {
        Some(HeaderValue::from_static("*"))
    } else {
        origin.filter(|origin| listed(&router.config.cors, origin.to_str().unwrap_or_default()))
    };
    // A browser asks with OPTIONS whether a web page may send a request. If it may send gRPC, it can
    // read and write every key; `--cors` is meant for the HTTP API.
    let asks_for_grpc = serves != Serves::Http
        && request.method() == Method::OPTIONS
        && headers::names(request.uri().path())
            .is_some_and(|(service, _)| stats::is_service(service));
    let allowed = allowed.filter(|_| !asks_for_grpc);
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(ReplyBody::Full(Some(Bytes::new())))
    } else if request.uri().path() == "/version" {
        version(router, &request)
    } else {
        route(router, request).await
    };
    if let Some(origin) = allowed {
        let headers = response.headers_mut();
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let allowed = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    response
}

/// Answers a request on a metrics port, where the Host header is not checked (etcd `serveMetrics`).
pub(crate) async fn answer_metrics<B>(router: &Router, request: Request<B>) -> Response<ReplyBody> {
    route(router, request).await
}

/// The Host header without a port.
fn host_name<B>(request: &Request<B>) -> String {
    let header = request
        .headers()
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let authority = header.or_else(|| request.uri().authority().map(|host| host.as_str()));
    let authority = authority.unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    host.trim_matches(['[', ']']).to_owned()
}

fn unknown_host(host: &str) -> String {
    format!(
        "the Host header {host:?} is not one of --host-whitelist; call this member by a listed \
         name, add the name to the list, or use TLS (this protects against DNS rebinding, \
         CVE-2018-5702)"
    )
}

fn version<B>(router: &Router, request: &Request<B>) -> Response<ReplyBody> {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let mut response = plain(StatusCode::OK, router.member.version_json());
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

/// Answers a request for metrics or health.
async fn route<B>(router: &Router, request: Request<B>) -> Response<ReplyBody> {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or("");
    let get = request.method() == Method::GET;
    match path {
        "/health" | "/livez" | "/readyz" if !get => method_not_allowed(),
        "/health" => health(router, query).await,
        "/metrics" => {
            let mut text = metrics::Text::default();
            stats::write(&mut text);
            connections::write(&mut text);
            crate::limits::write(&mut text);
            text.gauge(
                "quorate_auth_passwords_waiting",
                "Passwords of logins and of new users that wait for their hash.",
                router.member.passwords_waiting(),
            );
            memory::write(&mut text);
            unread::write(&mut text);
            if router.config.extensive_metrics {
                stats::write_took(&mut text);
            }
            let text = router.member.metrics_text() + &text.finish();
            let mut response = plain(StatusCode::OK, text);
            response.headers_mut().insert(header::CONTENT_TYPE, METRICS);
            response
        }
        "/livez" => checks(router, "livez", LIVEZ, query).await,
        "/readyz" => checks(router, "readyz", READYZ, query).await,
        _ => {
            let single = [("livez", LIVEZ), ("readyz", READYZ)]
                .iter()
                .find_map(|(root, all)| {
                    let name = path
                        .strip_prefix('/')?
                        .strip_prefix(root)?
                        .strip_prefix('/')?;
                    Some((*root, all.iter().find(|check| check.name() == name)?))
                });
            match single {
                Some(_) if !get => method_not_allowed(),
                Some((root, check)) => checks(router, root, &[*check], query).await,
                None => error(StatusCode::NOT_FOUND, "404 page not found"),
            }
        }
    }
}

fn values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    query.split('&').filter_map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (key == name).then_some(value)
    })
}

async fn health(router: &Router, query: &str) -> Response<ReplyBody> {
    let serializable = values(query, "serializable").next() == Some("true");
    let excluded: Vec<&str> = values(query, "exclude").filter(|v| !v.is_empty()).collect();
    let reason = health_failure(router, serializable, &excluded).await;
    let healthy = reason.is_none();
    router.member.stats.count_health(healthy);
    let body = serde_json::json!({
        "health": if healthy { "true" } else { "false" },
        "reason": reason.unwrap_or_default(),
    })
    .to_string();
    if healthy {
        plain(StatusCode::OK, body)
    } else {
        tracing::warn!(output = body, "/health error");
        error(StatusCode::SERVICE_UNAVAILABLE, &body)
    }
}

async fn health_failure(router: &Router, serializable: bool, excluded: &[&str]) -> Option<String> {
    for alarm in router.member.state.get().alarms.get(0) {
        let name = alarm.alarm().as_str_name();
        if !excluded.contains(&name) {
            return Some(match name {
                "NOSPACE" | "CORRUPT" => format!("ALARM {name}"),
                _ => "ALARM UNKNOWN".to_owned(),
            });
        }
    }
    if !serializable {
        if router.member.progress.leader() == 0 {
            return Some("RAFT NO LEADER".to_owned());
        }
        // A read through a member that cannot apply entries would time out.
        if let Some(failure) = router.member.apply_failure() {
            return Some(format!("APPLY ERROR:{failure}"));
        }
        if let Err(error) = linearizable_read(router).await {
            return Some(format!("RANGE ERROR:{error}"));
        }
    }
    None
}

/// A member is healthy only once it serves clients and the cluster version is decided, so that
/// requests which need it, such as the check before a downgrade, succeed after the first successful
/// health check.
async fn linearizable_read(router: &Router) -> Result<(), api::Error> {
    read(router, false).await?;
    router.member.wait_published().await?;
    router.member.wait_version_decided().await
}

/// The range request of etcd's health checks. It finds no key, and is counted like a client's.
async fn read(router: &Router, serializable: bool) -> Result<(), api::Error> {
    let request = api::etcdserverpb::RangeRequest {
        limit: 1,
        keys_only: true,
        serializable,
        ..Default::default()
    };
    kv::read_range(router, None, &request).await.map(drop)
}

async fn checks(
    router: &Router,
    root: &'static str,
    all: &[Check],
    query: &str,
) -> Response<ReplyBody> {
    let excluded: Vec<&str> = values(query, "exclude").collect();
    let verbose = values(query, "verbose").next().is_some();
    let mut lines = String::new();
    let mut failed = false;
    for check in all.iter().filter(|check| !excluded.contains(&check.name())) {
        let result = check.run(router).await;
        router
            .member
            .stats
            .count_check(root, check.name(), result.is_ok());
        match result {
            Ok(()) => lines.push_str(&format!("[+]{} ok\n", check.name())),
            Err(why) => {
                failed = true;
                lines.push_str(&format!("[-]{} failed: {why}\n", check.name()));
            }
        }
    }
    if failed {
        tracing::error!(reason = lines, "health check error");
        return error(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    let body = if verbose {
        format!("{lines}ok\n")
    } else {
        "ok\n".to_owned()
    };
    let mut response = plain(StatusCode::OK, body);
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}

fn plain(status: StatusCode, body: String) -> Response<ReplyBody> {
    let mut response = Response::new(ReplyBody::Full(Some(Bytes::from(body))));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, PLAIN);
    response
}

/// Go's `http.Error`: the text, a newline, and `nosniff`.
pub(crate) fn error(status: StatusCode, text: &str) -> Response<ReplyBody> {
    let mut response = plain(status, format!("{text}\n"));
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}

fn method_not_allowed() -> Response<ReplyBody> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static("GET"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_name_has_no_port() {
        let of = |host: &str| {
            let request = Request::builder().header("host", host).body(());
            host_name(&request.expect("a request"))
        };
        assert_eq!(of("example.com:2379"), "example.com");
        assert_eq!(of("example.com"), "example.com");
        assert_eq!(of("[::1]:2379"), "::1");
        assert_eq!(of(""), "");
    }

    /// etcd's text has three lines (docs/known-differences.md).
    #[test]
    fn the_error_for_an_unknown_host_names_the_flag() {
        let text = unknown_host("evil.example");
        assert!(text.contains("\"evil.example\""), "{text}");
        assert!(text.contains("--host-whitelist"), "{text}");
    }
}
