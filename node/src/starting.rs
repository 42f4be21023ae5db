//! Answers on the metrics ports during a long start: 503, with the progress as JSON.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use server::bootstrap::progress;
use tls::{Listener, Remote, Serving, Socket};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Until there is a progress, connections wait for the end of the start, as in etcd.
const POLL: Duration = Duration::from_millis(250);

/// A request with more bytes gets the status 431, and a slower one gets no response.
const REQUEST_BYTES_MAX: usize = 32 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Each port serves this many connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 8;

/// Answers until it is dropped.
pub(crate) struct Starting {
    running: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Starting {
    pub(crate) fn answer(listeners: Vec<Listener>) -> io::Result<Starting> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (running, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().spawn(move || {
            for listener in listeners {
                runtime.spawn(serve(listener));
            }
            let _ = runtime.block_on(ended);
        })?;
        Ok(Starting { running: Some(running), thread: Some(thread) })
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.running = None;
        self.thread.take().map(std::thread::JoinHandle::join);
    }
}

async fn serve(listener: Listener) -> io::Result<()> {
    while progress().is_none() {
        tokio::time::sleep(POLL).await;
    }
    let listener = std::sync::Arc::new(listener.serve()?);
    let mut connections = JoinSet::new();
    loop {
        if connections.len() == CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let (socket, remote) = listener.accept().await?;
        let listener = listener.clone();
        let connection = async move { serve_connection(&listener, socket, remote).await };
        connections.spawn(tokio::time::timeout(REQUEST_TIMEOUT, connection));
    }
}

async fn serve_connection(listener: &Serving, socket: Socket, remote: Remote) -> Option<()> {
    let stream = listener.port.open(socket, remote, |socket| socket).await?.stream;
    let service = service_fn(|_| std::future::ready(Ok::<_, Infallible>(respond())));
    let connection = http1::Builder::new()
        // The next request needs a new connection, which reaches the member after its start.
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(REQUEST_BYTES_MAX)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.ok()
}

fn respond() -> Response<String> {
    let body = serde_json::json!({"health": "false", "message": progress()});
    let mut response = Response::new(body.to_string());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}
