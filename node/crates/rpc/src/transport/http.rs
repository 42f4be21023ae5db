//! Plain HTTP: the check of the Host header, CORS, and the routes.
//!
//! A route of the client port is an arm of [`route`]. One that `--listen-metrics-urls` serves too is an
//! arm of [`metrics_or_health`].

mod debug;
mod exposition;
mod health;
pub(crate) mod over_http2;
pub(crate) mod response;
pub(crate) mod scrape;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use servemux::Found;

use self::health::{LIVEZ, READYZ};
use self::response::{JSON, error, method_not_allowed, plain};
use crate::call::context::Context;
use crate::config::{Config, Serves};
use crate::limits::connections::Connection;
use crate::methods;

/// The prefix of the paths of profiles.
const PROFILES: &str = "/debug/pprof/";

/// The response to a request whose Host header is not allowed (etcd `accessController`). With TLS, the
/// certificate protects against DNS rebinding.
pub(crate) fn refusal<B>(
    config: &Config,
    connection: &Connection,
    request: &Request<B>,
) -> Option<Response<Bytes>> {
    if connection.origin.is_tls || is_listed(&config.host_whitelist, "*") {
        return None;
    }
    let host = host_name(request);
    if host.is_empty() || is_listed(&config.host_whitelist, &host) {
        return None;
    }
    tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    Some(error(StatusCode::MISDIRECTED_REQUEST, &unknown_host(&host)))
}

/// The origin whose pages may read the response to this request, for [`allow_origin`].
pub(crate) fn allowed_origin<B>(
    config: &Config,
    serves: Serves,
    request: &Request<B>,
) -> Option<HeaderValue> {
    // A browser asks with OPTIONS whether a web page may send a request. If it may send gRPC, it can
    // read and write every key; `--cors` is meant for the HTTP API.
    let asks_for_grpc = serves != Serves::Http
        && request.method() == Method::OPTIONS
        && methods::names(request.uri().path())
            .is_some_and(|(service, _)| methods::is_service(service));
    if asks_for_grpc {
        return None;
    }
    if is_listed(&config.cors, "*") {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = request.headers().get(header::ORIGIN)?;
    is_listed(&config.cors, origin.to_str().unwrap_or_default()).then(|| origin.clone())
}

/// Writes the headers of CORS.
pub(crate) fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue) {
    let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    let allowed = HeaderValue::from_static("accept, content-type, authorization");
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
}

fn is_listed(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|listed| listed == "*" || listed == name)
}

/// The routes of the client port, or with [`Serves::Metrics`] those of a metrics port.
pub(crate) async fn route(
    context: &Context,
    serves: Serves,
    request: Request<()>,
) -> Response<Bytes> {
    let path = match servemux::find(&request) {
        Found::Path(path) => path,
        Found::Moved(redirect) => return redirect,
    };
    if serves == Serves::Metrics {
        return metrics_or_health(context, &path, &request).await;
    }
    let has_profiles = context.config.has_profiles;
    match path.as_str() {
        "/version" => version(context, &request),
        "/debug/vars" => debug::vars(context, request.method()),
        "/debug/pprof" if has_profiles => {
            servemux::redirect(request.method(), request.uri(), PROFILES)
        }
        path => match path.strip_prefix(PROFILES).filter(|_| has_profiles) {
            Some(name) => debug::pprof(context, name, request.uri().query().unwrap_or("")).await,
            None => metrics_or_health(context, path, &request).await,
        },
    }
}

/// Whether a request ends within the request timeout and changes nothing, so that it need not be
/// cancelled when its client leaves.
pub(crate) fn is_brief(path: &str) -> bool {
    let path = servemux::percent_decode(path);
    !path.starts_with("/v3") && !path.starts_with(PROFILES)
}

/// The routes that every listener for HTTP has.
async fn metrics_or_health(
    context: &Context,
    path: &str,
    request: &Request<()>,
) -> Response<Bytes> {
    let query = request.uri().query().unwrap_or("");
    let get = request.method() == Method::GET;
    match path {
        "/health" | "/livez" | "/readyz" if !get => method_not_allowed(),
        "/health" => health::health(context, query).await,
        "/metrics" => exposition::response(request.headers(), scrape::text(context)).await,
        "/livez" => health::checks(context, "livez", LIVEZ, query).await,
        "/readyz" => health::checks(context, "readyz", READYZ, query).await,
        _ => match health::single_check(path) {
            Some(_) if !get => method_not_allowed(),
            Some((root, check)) => health::checks(context, root, &[check], query).await,
            None => error(StatusCode::NOT_FOUND, "404 page not found"),
        },
    }
}

/// `/version` (etcd `etcdhttp/version.go`)
fn version<B>(context: &Context, request: &Request<B>) -> Response<Bytes> {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let mut response = plain(StatusCode::OK, context.member.version_json());
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

/// The Host header without a port.
fn host_name<B>(request: &Request<B>) -> String {
    let header = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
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

    /// etcd's text has three lines (docs/reference/known-differences-api.md).
    #[test]
    fn the_error_for_an_unknown_host_names_the_flag() {
        let text = unknown_host("evil.example");
        assert!(text.contains("\"evil.example\""), "{text}");
        assert!(text.contains("--host-whitelist"), "{text}");
    }
}
