//! An HTTP proxy between an operator and the API server. It records requests, and can close at a
//! given request, serve stale reads, drop events, and inject errors.
//!
//! The operator connects in plain text; the proxy uses TLS and the operator's own token, so that
//! the rights are those of the shipped ServiceAccount. A *change* is every request that is not a
//! read, except those for leases, for Events, and for the status of members (which count in whole
//! runs). With a member proxy (member_proxy.rs) calls of members are recorded here too.
//!
//! An operator that is killed anywhere between two changes leaves the same state. A proxy that
//! closes therefore counts only changes that took effect, not an apply that changes nothing.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use testkit::Rng;
use tokio::sync::watch;

/// When the proxy closes for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The change with this number (from 1) does not reach the API server or the member.
    Before(usize),
    /// The change with this number takes effect, but its response is lost.
    After(usize),
    /// The request with this number does not reach the API server or the member. Reads are counted
    /// too.
    Request(usize),
}

#[derive(Debug, Clone)]
pub(crate) struct ProxiedRequest {
    pub method: Method,
    /// Without the query, except `?dryRun`.
    pub path: String,
    pub is_watch: bool,
    pub body: Bytes,
    pub at: Instant,
    /// Status code of the response; 0 before there is one.
    pub status: u16,
}

impl ProxiedRequest {
    /// Whether the request went to the API server and not to a member.
    pub(crate) fn is_to_the_api_server(&self) -> bool {
        self.path.starts_with("/api/") || self.path.starts_with("/apis/")
    }

    /// See the module's documentation.
    pub(crate) fn is_change(&self) -> bool {
        is_change(&self.method, &self.path)
    }
}

fn is_change(method: &Method, path: &str) -> bool {
    let is_member_status = path.contains("/quoratemembers/") && path.ends_with("/status");
    let dry = path.ends_with("?dryRun");
    method != Method::GET
        && !is_member_status
        && !dry
        && !path.contains("/leases")
        && !path.contains("/events")
}

/// Whether a proxy that closes counts this request.
fn counts(method: &Method, path: &str) -> bool {
    let is_status = crate::world::whole() && method != Method::GET && path.ends_with("/status");
    is_status || is_change(method, path)
}

#[derive(Default)]
struct State {
    seen: Vec<ProxiedRequest>,
    requests: usize,
    changes: usize,
    cut: Option<Cut>,
    /// By URI, the body of the last read.
    kept: HashMap<String, Bytes>,
    /// Substrings of paths whose reads are stale.
    stale: &'static [&'static str],
    /// Paths whose watches must start again.
    expired: BTreeSet<String>,
    /// Paths of all watches.
    watches: BTreeSet<String>,
    fault: Option<Rng>,
}

/// A running proxy; it closes when dropped.
pub(crate) struct ApiProxy {
    /// The URL of the API server for the operator.
    pub url: String,
    gate: Arc<Gate>,
    task: tokio::task::JoinHandle<()>,
}

/// The shared state of a proxy. It decides which requests are forwarded.
pub(crate) struct Gate {
    client: Client,
    state: Mutex<State>,
    closed: watch::Sender<bool>,
    stale: watch::Sender<&'static [&'static str]>,
    dropping: watch::Sender<bool>,
}

type ProxyResponse = Response<UnsyncBoxBody<Bytes, kube::Error>>;

impl ApiProxy {
    /// Starts a proxy with the rights of a kubeconfig.
    pub(crate) async fn open(kubeconfig: &Path, cut: Option<Cut>) -> Self {
        let client = crate::world::client_of(kubeconfig).await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
        let gate = Arc::new(Gate {
            client,
            state: Mutex::new(State { cut, ..State::default() }),
            closed: watch::Sender::new(false),
            stale: watch::Sender::new(&[]),
            dropping: watch::Sender::new(false),
        });
        let task = tokio::spawn(serve(listener, Arc::clone(&gate)));
        Self { url, gate, task }
    }

    /// The shared state, for the member proxy, which records calls here and closes with this proxy.
    pub(crate) fn gate(&self) -> Arc<Gate> {
        Arc::clone(&self.gate)
    }

    /// Waits until the proxy has closed at its limit. Returns false on a timeout.
    pub(crate) async fn wait_closed(&self, timeout: Duration) -> bool {
        let mut closed = self.gate.closed.subscribe();
        tokio::time::timeout(timeout, closed.wait_for(|closed| *closed)).await.is_ok()
    }

    /// Number of changes that took effect.
    pub(crate) fn changes(&self) -> usize {
        self.gate.with(|state| state.changes)
    }

    pub(crate) fn seen(&self) -> Vec<ProxiedRequest> {
        self.gate.with(|state| state.seen.clone())
    }

    /// From now on watches of these paths deliver no events, and reads return the last response.
    /// Without paths, the proxy forwards everything again.
    pub(crate) fn serve_stale_reads(&self, paths: &'static [&'static str]) {
        self.gate.with(|state| state.stale = paths);
        self.gate.stale.send_replace(paths);
    }

    /// Drops the events of all watches. Afterwards the API server cannot replay them, as after more
    /// events than it keeps.
    pub(crate) fn drop_events(&self, dropping: bool) {
        if !dropping {
            self.gate.with(|state| state.expired.clone_from(&state.watches));
        }
        self.gate.dropping.send_replace(dropping);
    }

    /// From now on a third of the changes fails with a conflict or another error. Some of these
    /// take effect nevertheless.
    pub(crate) fn inject_faults(&self, rng: Option<Rng>) {
        self.gate.with(|state| state.fault = rng);
    }
}

impl Drop for ApiProxy {
    fn drop(&mut self) {
        self.task.abort();
        self.gate.close();
    }
}

async fn serve(listener: tokio::net::TcpListener, gate: Arc<Gate>) {
    while let Ok((stream, _)) = listener.accept().await {
        let gate = Arc::clone(&gate);
        tokio::spawn(async move {
            let service = service_fn(|request| {
                let gate = Arc::clone(&gate);
                async move { Ok::<_, Infallible>(gate.forward(request).await) }
            });
            let mut closed = gate.closed.subscribe();
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service);
            tokio::select! {
                _ = connection => {}
                _ = closed.wait_for(|closed| *closed) => {}
            }
        });
    }
}

/// An injected error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Conflict,
    Busy,
    Broken,
    /// The change takes effect, and the response is an error.
    Lost,
}

impl Gate {
    fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock().expect("the mutex is not poisoned"))
    }

    /// Forwards nothing from now on.
    pub(crate) fn close(&self) {
        self.closed.send_replace(true);
    }

    async fn forward(&self, request: Request<Incoming>) -> ProxyResponse {
        let (mut parts, body) = request.into_parts();
        let Ok(body) = body.collect().await else {
            return error_response(StatusCode::BAD_REQUEST);
        };
        let body = body.to_bytes();
        let uri = parts.uri.to_string();
        let dry = if uri.contains("dryRun=") { "?dryRun" } else { "" };
        let path = format!("{}{dry}", parts.uri.path());
        let counted = counts(&parts.method, &path);
        let Some(number) = self.record(&parts.method, &path, body.clone(), counted) else {
            return error_response(StatusCode::BAD_GATEWAY);
        };
        let is_read = parts.method == Method::GET;
        let is_watch = is_read && uri.contains("watch=");
        self.with(|state| state.seen[number].is_watch = is_watch);
        if let Some(response) = self.respond_early(&uri, &path, is_read, is_watch) {
            return response;
        }
        let fault = if is_change(&parts.method, &path) { self.next_fault() } else { None };
        if let Some(fault) = fault.filter(|fault| *fault != Fault::Lost) {
            return fault_response(fault);
        }
        parts.headers.remove(http::header::HOST);
        parts.headers.remove(http::header::AUTHORIZATION);
        let request = Request::from_parts(parts, Body::from(body));
        let response = match self.client.send(request).await {
            Ok(response) => response,
            Err(error) => {
                eprintln!("API proxy: {uri}: {error}");
                return error_response(StatusCode::BAD_GATEWAY);
            }
        };
        self.with(|state| state.seen[number].status = response.status().as_u16());
        if is_watch {
            return self.watched(response, path);
        }
        let (parts, body) = response.into_parts();
        let Ok(body) = body.collect().await else {
            return error_response(StatusCode::BAD_GATEWAY);
        };
        let body = body.to_bytes();
        if is_read {
            self.with(|state| state.kept.insert(uri, body.clone()));
        }
        if counted && parts.status.is_success() && took_effect(&path, &body) && self.finish_change()
        {
            return error_response(StatusCode::BAD_GATEWAY);
        }
        if let Some(fault) = fault {
            return fault_response(fault);
        }
        Response::from_parts(parts, full_body(body))
    }

    /// Records a request. Returns its number, or `None` if it is not forwarded.
    pub(crate) fn record(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        counted: bool,
    ) -> Option<usize> {
        let is_forwarded = self.with(|state| {
            let number = state.seen.len();
            state.seen.push(ProxiedRequest {
                method: method.clone(),
                path: path.to_owned(),
                is_watch: false,
                body,
                at: Instant::now(),
                status: 0,
            });
            if !path.contains("/leases") {
                state.requests += 1;
            }
            let is_closed = *self.closed.borrow()
                || match state.cut {
                    Some(Cut::Before(at)) => counted && state.changes + 1 >= at,
                    Some(Cut::After(at)) => counted && state.changes >= at,
                    Some(Cut::Request(at)) => state.requests >= at,
                    None => false,
                };
            (!is_closed).then_some(number)
        });
        if is_forwarded.is_none() {
            self.close();
        }
        is_forwarded
    }

    /// Counts a change that took effect. Returns whether its response must not be forwarded.
    pub(crate) fn finish_change(&self) -> bool {
        let last = self.with(|state| {
            state.changes += 1;
            matches!(state.cut, Some(Cut::After(at)) if state.changes >= at)
        });
        if last {
            self.close();
        }
        last
    }

    /// Returns a response that needs no request to the API server, if there is one.
    fn respond_early(
        &self,
        uri: &str,
        path: &str,
        is_read: bool,
        is_watch: bool,
    ) -> Option<ProxyResponse> {
        self.with(|state| {
            if is_watch {
                state.watches.insert(path.to_owned());
                return state.expired.remove(path).then(expired);
            }
            if is_read && is_stale(state.stale, path) {
                return state.kept.get(uri).cloned().map(stale_response);
            }
            None
        })
    }

    fn next_fault(&self) -> Option<Fault> {
        self.with(|state| {
            let rng = state.fault.as_mut()?;
            match rng.below(12) {
                0 => Some(Fault::Conflict),
                1 => Some(Fault::Busy),
                2 => Some(Fault::Broken),
                3 => Some(Fault::Lost),
                _ => None,
            }
        })
    }

    /// Forwards a watch. Its events are delayed while reads are stale, and discarded while events
    /// are dropped.
    fn watched(&self, response: Response<Body>, path: String) -> ProxyResponse {
        let stale = self.stale.subscribe();
        let dropping = self.dropping.subscribe();
        let (parts, body) = response.into_parts();
        let state = (body, stale, dropping, path);
        let frames = futures::stream::unfold(
            state,
            |(mut body, mut stale, mut dropping, path)| async move {
                let frame = tokio::select! {
                    frame = body.frame() => Some(frame),
                    () = wait_dropping(&mut dropping, true) => None,
                };
                let Some(frame) = frame else {
                    return discard_events(body, dropping).await;
                };
                let frame = frame?;
                wait_until_fresh(&mut stale, &path).await;
                let connected = !*dropping.borrow();
                if connected {
                    Some((frame, (body, stale, dropping, path)))
                } else {
                    discard_events(body, dropping).await
                }
            },
        );
        Response::from_parts(parts, StreamBody::new(frames).boxed_unsync())
    }
}

/// Reads and discards events until events are no longer dropped.
async fn discard_events<T>(mut body: Body, mut dropping: watch::Receiver<bool>) -> Option<T> {
    let mut open = true;
    while open {
        tokio::select! {
            frame = body.frame() => open = frame.is_some(),
            () = wait_dropping(&mut dropping, false) => return None,
        }
    }
    wait_dropping(&mut dropping, false).await;
    None
}

async fn wait_dropping(dropping: &mut watch::Receiver<bool>, expected: bool) {
    // An error means that the proxy was dropped.
    let _ = dropping.wait_for(|dropping| *dropping == expected).await;
}

async fn wait_until_fresh(stale: &mut watch::Receiver<&'static [&'static str]>, path: &str) {
    let _ = stale.wait_for(|words| !is_stale(words, path)).await;
}

fn is_stale(words: &[&str], path: &str) -> bool {
    words.iter().any(|word| path.contains(word))
}

/// Whether a successful request changed the object, by its resource version.
fn took_effect(path: &str, body: &[u8]) -> bool {
    static VERSIONS: Mutex<Option<HashMap<String, String>>> = Mutex::new(None);
    let response: Value = serde_json::from_slice(body).unwrap_or_default();
    let Some(version) = response["metadata"]["resourceVersion"].as_str() else {
        return true;
    };
    let path = path.trim_end_matches("/status").to_owned();
    let mut versions = VERSIONS.lock().expect("the mutex is not poisoned");
    let before = versions.get_or_insert_default().insert(path, version.to_owned());
    before.as_deref() != Some(version)
}

fn full_body(bytes: Bytes) -> UnsyncBoxBody<Bytes, kube::Error> {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

fn error_response(status: StatusCode) -> ProxyResponse {
    let mut response = Response::new(full_body(Bytes::from_static(b"the proxy is closed")));
    *response.status_mut() = status;
    response
}

fn stale_response(body: Bytes) -> ProxyResponse {
    json_response(StatusCode::OK, body)
}

fn json_response(status: StatusCode, body: Bytes) -> ProxyResponse {
    let mut response = Response::new(full_body(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    response
}

/// The API server's response to a watch from a resource version that it no longer has.
fn expired() -> ProxyResponse {
    let event = json!({"type": "ERROR", "object": status_object(410, "Expired", "too old resource version")});
    json_response(StatusCode::OK, format!("{event}\n").into())
}

fn status_object(code: u16, reason: &str, message: &str) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "code": code, "reason": reason, "message": message})
}

fn fault_response(fault: Fault) -> ProxyResponse {
    let (code, reason) = match fault {
        Fault::Conflict => (StatusCode::CONFLICT, "Conflict"),
        Fault::Busy => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        Fault::Broken => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        Fault::Lost => (StatusCode::GATEWAY_TIMEOUT, "Timeout"),
    };
    let body = status_object(code.as_u16(), reason, "injected by the test");
    json_response(code, body.to_string().into())
}
