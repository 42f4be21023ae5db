//! The HTTP server and its routes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use connect::Session;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::search::{self, Searches};
use crate::store::{Denied, Keys, Store};
use crate::undo::Undo;
use crate::{changes, cluster, folder, guard, key, space, value};

/// Further connections wait; hyper closes one that sends no request for 30 s.
const CONNECTIONS_MAX: usize = 256;

/// The pause after a failed `accept`, which usually lacks a file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// They contain nothing about the cluster, and so need no token.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html", include_str!("../page/index.html")),
    ("/style.css", "text/css", include_str!("../page/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("../page/icon.svg")),
    ("/cluster.js", SCRIPT, include_str!("../page/cluster.js")),
    ("/dom.js", SCRIPT, include_str!("../page/dom.js")),
    ("/folder.js", SCRIPT, include_str!("../page/folder.js")),
    ("/key.js", SCRIPT, include_str!("../page/key.js")),
    ("/main.js", SCRIPT, include_str!("../page/main.js")),
    ("/past.js", SCRIPT, include_str!("../page/past.js")),
    ("/place.js", SCRIPT, include_str!("../page/place.js")),
    ("/plots.js", SCRIPT, include_str!("../page/plots.js")),
    ("/poll.js", SCRIPT, include_str!("../page/poll.js")),
    ("/text.js", SCRIPT, include_str!("../page/text.js")),
    ("/usage.js", SCRIPT, include_str!("../page/usage.js")),
];
const SCRIPT: &str = "text/javascript";

/// What all requests share.
pub(crate) struct Console {
    pub token: String,
    pub session: Session,
    pub cluster: Arc<Mutex<cluster::Sampled>>,
    pub space: Arc<Mutex<space::Scanned>>,
    pub searches: Searches,
    pub undo: Undo,
}

pub(crate) async fn serve(listener: TcpListener, console: Arc<Console>) -> Result<()> {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = room.clone().acquire_owned().await?;
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let console = console.clone();
        let service = service_fn(move |request: Request<_>| {
            let console = console.clone();
            let request = request.map(drop);
            async move { Ok::<_, Infallible>(answer(&console, &request).await) }
        });
        tokio::spawn(async move {
            let mut builder = http1::Builder::new();
            let builder = builder.timer(TokioTimer::new());
            let _ = builder.serve_connection(TokioIo::new(socket), service).await;
            drop(permit);
        });
    }
}

async fn answer(console: &Console, request: &Request<()>) -> Response<Full<Bytes>> {
    let headers = request.headers();
    let uri = request.uri();
    if let Err(text) = guard::check_origin(headers) {
        return error(StatusCode::FORBIDDEN, text);
    }
    if request.method() != Method::GET {
        let text = "the console is read-only and accepts only GET";
        return error(StatusCode::METHOD_NOT_ALLOWED, text);
    }
    if let Some((_, kind, text)) = FILES.iter().find(|file| file.0 == uri.path()) {
        return response(StatusCode::OK, kind, text.as_bytes().into());
    }
    if let Err(text) = guard::check_token(headers, &console.token) {
        return error(StatusCode::UNAUTHORIZED, text);
    }
    match route(console, uri).await {
        Ok(Some(value)) => of_json(StatusCode::OK, &value),
        Ok(None) => error(StatusCode::NOT_FOUND, "no such page; open /"),
        Err(failure) => error(StatusCode::BAD_GATEWAY, &format!("{failure:#}")),
    }
}

async fn route(console: &Console, uri: &Uri) -> Result<Option<Value>> {
    let Console { session, searches, undo, .. } = console;
    let is_set = |name| parameter(uri, name) == b"true";
    let text = |name| String::from_utf8_lossy(&parameter(uri, name)).into_owned();
    // Zero stands for a missing number, as in etcd's requests.
    let number = |name| text(name).parse::<i64>().unwrap_or(0).max(0);
    let name = match uri.path() {
        "/api/cluster" => return Ok(Some(console.cluster.lock().to_json())),
        "/api/plots" => return Ok(Some(console.cluster.lock().history.to_json(is_set("all")))),
        "/api/usage" => {
            return space::usage(session, &console.space, number("window")).await.map(Some);
        }
        "/api/lease" => return key::lease(session, &text("id")).await.map(Some),
        "/api/keys" | "/api/deleted" | "/api/changes" => parameter(uri, "prefix"),
        "/api/key" | "/api/history" | "/api/value" => parameter(uri, "key"),
        _ => return Ok(None),
    };
    let store = Store::open(session, &name).await.inspect_err(|error| {
        if !error.is::<Denied>() {
            searches.forget();
        }
    })?;
    let mut value = match uri.path() {
        "/api/keys" => folder::list(&store, &name, &parameter(uri, "from"), number("at")).await?,
        "/api/deleted" => {
            let found = searches.find(&store, &Keys::Prefix(name), number("depth")).await?;
            search::deleted(&store, found, undo).await?
        }
        "/api/changes" => changes::since(&store, &name, number("after")).await?,
        "/api/key" => key::state(&store, &name).await?,
        "/api/history" => {
            key::history(&store, searches, &name, number("until"), number("depth")).await?
        }
        _ => {
            let view = value::View {
                format: text("format"),
                is_whole: is_set("whole"),
                reveals: is_set("reveal"),
            };
            let wanted = key::Wanted { revision: number("revision"), base: number("base"), view };
            key::value(&store, &name, wanted, undo).await?
        }
    };
    value["store"] = store.to_json();
    Ok(Some(value))
}

/// A parameter of the query, which is a key as [`readable::escape`] writes it.
fn parameter(uri: &Uri, name: &str) -> Vec<u8> {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let decoded = readable::unescape(&value.unwrap_or_default().replace('%', "\\x"));
    readable::unescape(&String::from_utf8_lossy(&decoded))
}

fn error(status: StatusCode, text: &str) -> Response<Full<Bytes>> {
    of_json(status, &json!({ "error": text }))
}

fn of_json(status: StatusCode, value: &Value) -> Response<Full<Bytes>> {
    response(status, "application/json", value.to_string().into())
}

fn response(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    for (name, value) in [
        ("content-type", kind),
        ("content-security-policy", guard::POLICY),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cross-origin-opener-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
        ("cache-control", "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
