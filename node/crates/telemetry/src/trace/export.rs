//! Sends ended spans to the collector in batches, from a thread of its own.
//!
//! A serving thread only appends to a bounded queue, so the collector cannot delay a call. The SDK's
//! `BatchSpanProcessor` does not count the spans that it drops, has no timeout for an export, and
//! needs another thread for the runtime of the gRPC client.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use opentelemetry::Context;
use opentelemetry_otlp::WithExportConfig as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanExporter as _, SpanProcessor};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::{DROPPED, EXPORT_TIMEOUT, QUEUED_SPANS_MAX, SENT, SPANS_FLUSH_TIMEOUT};

/// Spans of one request to the collector. A full batch is sent at once.
const BATCH_SPANS_MAX: usize = 512;

/// How long a batch that is not full waits, and the pause after a failure.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// At most one log line about failed exports in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The thread that exports spans. Dropping it sends the remaining spans, and waits briefly for that.
#[derive(Debug)]
pub struct Exporter {
    queue: Arc<Queue>,
    /// Disconnected when the thread has ended.
    ended: mpsc::Receiver<()>,
}

/// Receives the ended spans from the SDK.
#[derive(Debug)]
pub(super) struct Processor(Arc<Queue>);

#[derive(Debug, Default)]
struct Queue {
    spans: Mutex<VecDeque<SpanData>>,
    closed: AtomicBool,
    /// Notified when a batch is full, and when the queue is closed.
    wake: Notify,
}

impl Exporter {
    pub(super) fn start(address: &str, resource: Resource) -> std::io::Result<(Self, Processor)> {
        let queue = Arc::new(Queue::default());
        let (running, ended) = mpsc::channel();
        let source = queue.clone();
        let address = address.to_owned();
        let thread = std::thread::Builder::new().name("span-exporter".to_owned());
        thread.spawn(move || {
            run(&source, &address, &resource);
            drop(running);
        })?;
        let processor = Processor(queue.clone());
        Ok((Self { queue, ended }, processor))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.queue.closed.store(true, Ordering::Release);
        self.queue.wake.notify_one();
        if self.ended.recv_timeout(SPANS_FLUSH_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!(
                timeout = ?SPANS_FLUSH_TIMEOUT,
                "the collector has not accepted the last spans in time; stopping without them"
            );
        }
    }
}

impl SpanProcessor for Processor {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        let mut spans = self.0.spans.lock();
        if spans.len() >= QUEUED_SPANS_MAX {
            DROPPED.fetch_add(1, Ordering::Relaxed);
            return;
        }
        spans.push_back(span);
        if spans.len() == BATCH_SPANS_MAX {
            self.0.wake.notify_one();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

impl Queue {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Waits for the next batch; `None` when the queue is closed and empty.
    async fn next_batch(&self) -> Option<Vec<SpanData>> {
        loop {
            if !self.is_closed() && self.spans.lock().len() < BATCH_SPANS_MAX {
                let _ = timeout(BATCH_DELAY, self.wake.notified()).await;
            }
            let is_closed = self.is_closed();
            let mut spans = self.spans.lock();
            let count = spans.len().min(BATCH_SPANS_MAX);
            if count > 0 {
                return Some(spans.drain(..count).collect());
            }
            if is_closed {
                return None;
            }
        }
    }
}

/// Exports until the queue is closed. After a failure it starts again with a new runtime, which
/// frees all that the gRPC client holds for a collector that does not read.
fn run(queue: &Queue, address: &str, resource: &Resource) {
    let mut logged: Option<Instant> = None;
    loop {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build();
        let result = runtime.map_err(|error| error.to_string()).and_then(|runtime| {
            let result = runtime.block_on(export(queue, address, resource));
            // The lookup of a name may still be running.
            runtime.shutdown_background();
            result
        });
        let Err(error) = result else {
            return;
        };
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged = Some(Instant::now());
            tracing::warn!(
                address,
                error,
                "spans were dropped because their export failed; check that an OpenTelemetry collector serves OTLP over gRPC without TLS at --distributed-tracing-address"
            );
        }
        if queue.is_closed() {
            return;
        }
        std::thread::sleep(BATCH_DELAY);
    }
}

/// Sends batches with one client, until one fails or the queue is closed.
async fn export(queue: &Queue, address: &str, resource: &Resource) -> Result<(), String> {
    let mut client = opentelemetry_otlp::SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint(address))
        .with_timeout(EXPORT_TIMEOUT)
        .build();
    if let Ok(client) = &mut client {
        client.set_resource(resource);
    }
    while let Some(batch) = queue.next_batch().await {
        let count = batch.len() as u64;
        let result = match &client {
            Err(error) => Err(error.to_string()),
            Ok(client) => match timeout(EXPORT_TIMEOUT, client.export(batch)).await {
                Ok(result) => result.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no response within {EXPORT_TIMEOUT:?}")),
            },
        };
        let counter = if result.is_ok() { &SENT } else { &DROPPED };
        counter.fetch_add(count, Ordering::Relaxed);
        result?;
    }
    Ok(())
}

/// Converts a target of grpc-go into an endpoint of tonic.
fn endpoint(address: &str) -> String {
    let mut resolvers = ["dns:///", "passthrough:///"].into_iter();
    let bare = resolvers.find_map(|resolver| address.strip_prefix(resolver));
    match bare.unwrap_or(address) {
        // A colon alone would also match a host with the name `unix`.
        socket if socket.starts_with("unix:/") && !socket.starts_with("unix://") => {
            socket.replacen("unix:", "unix://", 1)
        }
        url if url.contains("://") => url.to_owned(),
        port if port.starts_with(':') => format!("http://localhost{port}"),
        host_and_port => format!("http://{host_and_port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_a_target_of_grpc() {
        for (address, expected) in [
            ("localhost:4317", "http://localhost:4317"),
            ("[::1]:4317", "http://[::1]:4317"),
            (":4317", "http://localhost:4317"),
            ("dns:///collector:4317", "http://collector:4317"),
            ("http://collector:4317", "http://collector:4317"),
            ("unix:///run/otel.sock", "unix:///run/otel.sock"),
            ("unix:/run/otel.sock", "unix:///run/otel.sock"),
        ] {
            assert_eq!(endpoint(address), expected);
        }
    }
}
