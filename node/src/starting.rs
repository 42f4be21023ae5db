//! Answers on the metrics ports during a long start: 503, with the progress as JSON.

use std::io;
use std::time::Duration;

use rpc::Serves;
use server::bootstrap::progress;
use tls::{Listener, Remote, Serving, Socket};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Until there is a progress, connections wait for the end of the start, as in etcd.
const POLL: Duration = Duration::from_millis(250);

/// A request with more bytes gets its response early, and a slower one gets none.
const REQUEST_BYTES_MAX: u64 = 32 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Each port serves this many connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 8;

/// Answers until it is dropped.
pub(crate) struct Starting {
    running: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Starting {
    pub(crate) fn answer(ports: &[(Serves, Listener)]) -> io::Result<Starting> {
        let metrics = ports.iter().filter(|(serves, _)| matches!(serves, Serves::Metrics));
        let listeners =
            metrics.map(|(_, listener)| listener.try_clone()).collect::<io::Result<Vec<_>>>()?;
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
        let response = async move { respond(&listener, socket, remote).await };
        connections.spawn(tokio::time::timeout(REQUEST_TIMEOUT, response));
    }
}

async fn respond(listener: &Serving, socket: Socket, remote: Remote) -> Option<()> {
    let mut stream = listener.port.open(socket, remote, |socket| socket).await?.stream;
    let mut lines = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)).lines();
    let is_livez = lines.next_line().await.ok()??.starts_with("GET /livez");
    while lines.next_line().await.ok()?.is_some_and(|line| !line.is_empty()) {}
    let body = serde_json::json!({"health": "false", "message": progress()}).to_string();
    // The kubelet has not seen this start, so it would kill the member in the middle of its repair.
    let is_alive = is_livez && crate::exit::has_started_again();
    let status = if is_alive { "200 OK" } else { "503 Service Unavailable" };
    let head = format!("HTTP/1.0 {status}\r\nContent-Type: application/json");
    let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.shutdown().await.ok()
}
