//! Counts a call in the metrics and in the usage, traces it, and logs it if it is unary and slow.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use api::Code;
use bytes::Bytes;
use telemetry::trace::Span;
use tls::Remote;

use crate::call::context::{CallInfo, Context};
use crate::method::Method;
use crate::observation::call_metrics::CountedCall;
use crate::observation::client_usage::Chosen;
use crate::observation::{request_log, spans};
use crate::transport::metadata::Metadata;

/// A call until its response begins. If it is dropped before, the client has cancelled it.
pub(crate) struct CallObserver<'a> {
    remote: Remote,
    /// `--warning-unary-request-duration`
    slow: Duration,
    /// Receives the encoded message of a call that has only one, for the log and the usage.
    pub request: OnceLock<Bytes>,
    /// Set if the call counts in the usage.
    chosen: OnceLock<Chosen<'a>>,
    began: Instant,
    /// `None` once the call is counted, or once its stream counts it.
    call: Option<CountedCall<'a>>,
}

impl<'a> CallObserver<'a> {
    /// Counts the start of a call that has arrived at `began`.
    pub(crate) fn start(
        context: &'a Context,
        method: &'static Method,
        metadata: &Metadata,
        remote: Remote,
        began: Instant,
    ) -> Self {
        let config = &context.config;
        let metrics = &context.shared.call_metrics;
        let version = metadata.client_version(&metrics.versions);
        Self {
            remote,
            slow: config.warning_unary_request_duration,
            request: OnceLock::new(),
            chosen: OnceLock::new(),
            began,
            call: Some(metrics.start(method, version, config.extensive_metrics, began)),
        }
    }

    /// Sets the client for which the call counts.
    pub(crate) fn identify(&self, context: &'a Context, call: &CallInfo) {
        if let Some(chosen) = context.choose_for_usage(call, self.began) {
            let _ = self.chosen.set(chosen);
        }
    }

    /// Starts the span of the call, which has arrived at the address `local`.
    pub(crate) fn trace(&mut self, metadata: &Metadata, local: Option<SocketAddr>) -> Span {
        match &mut self.call {
            Some(call) if telemetry::trace::is_on() => {
                let method = call.method();
                call.span = spans::of_call(method.service, method.name, metadata.rare(), local);
                call.span.clone()
            }
            _ => Span::default(),
        }
    }

    /// Passes the counters to a streaming response.
    pub(crate) fn into_stream(mut self) -> Option<CountedCall<'a>> {
        let call = self.call.take()?;
        self.count_usage(call.method(), 0, call.elapsed());
        Some(call)
    }

    /// Counts the end of a call without a streaming response. `response` is its message as protobuf.
    pub(crate) fn end(&mut self, code: Code, response: Option<&[u8]>) {
        let Some(mut call) = self.call.take() else {
            return;
        };
        let method = call.method();
        if method.is_unary() {
            // As in etcd, an error is a sent message too.
            call.send(response.map_or(0, <[u8]>::len));
        }
        call.end(code);
        let took = call.elapsed();
        self.count_usage(method, response.map_or(0, <[u8]>::len), took);
        if method.is_unary() {
            let ended = request_log::Ended {
                method,
                remote: self.remote,
                took,
                request: self.request.get(),
                response,
            };
            ended.log(self.slow);
        }
    }

    fn count_usage(&self, method: &Method, response_bytes: usize, took: Duration) {
        if let Some(chosen) = self.chosen.get() {
            let request = self.request.get().map_or(&[][..], |request| request);
            let key = usage::wire::key_of_request(method.name, request);
            let bytes = request.len() + response_bytes;
            chosen.count(method.name, key, bytes, took);
        }
    }
}

impl Drop for CallObserver<'_> {
    fn drop(&mut self) {
        self.end(Code::Canceled, None);
    }
}
