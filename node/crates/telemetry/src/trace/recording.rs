//! Samples and records spans with the SDK of OpenTelemetry.

use std::sync::OnceLock;

use http::HeaderMap;
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider};

pub use super::export::Exporter;
use super::{Attribute, SPAN_TEXT_BYTES_MAX, Settings, Value};

/// The instrumentation scope of all spans; etcd's own spans have it.
const SCOPE: &str = "go.etcd.io/etcd";

static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// A span that was sampled.
#[derive(Debug, Clone)]
pub(super) struct Recording(Context);

/// Switches tracing on for the rest of the process. It does not wait for the collector.
///
/// # Errors
/// The thread of the exporter cannot be started.
pub fn start(settings: &Settings) -> std::io::Result<Exporter> {
    let (exporter, processor) = Exporter::start(&settings.address, resource(settings))?;
    let ratio = f64::from(settings.samples_per_million) / 1e6;
    let provider = SdkTracerProvider::builder()
        .with_sampler(Sampler::parent_based(Sampler::TraceIdRatioBased(ratio)))
        .with_span_processor(processor)
        .build();
    TRACER.get_or_init(|| provider.tracer(SCOPE));
    tracing::info!(
        address = settings.address,
        service_name = settings.service_name,
        service_instance_id = settings.instance_id,
        sampling_rate = settings.samples_per_million,
        "distributed tracing setup enabled"
    );
    Ok(exporter)
}

#[inline]
pub(super) fn is_on() -> bool {
    TRACER.get().is_some()
}

/// As in etcd, the flags take precedence over `OTEL_RESOURCE_ATTRIBUTES`.
fn resource(settings: &Settings) -> Resource {
    let instance = (!settings.instance_id.is_empty())
        .then(|| KeyValue::new("service.instance.id", settings.instance_id.clone()));
    Resource::builder_empty()
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_service_name(settings.service_name.clone())
        .with_attributes(instance)
        .build()
}

impl Recording {
    #[inline(never)]
    pub(super) fn of_call(
        headers: &HeaderMap,
        describe: impl FnOnce() -> (String, Vec<Attribute>),
    ) -> Option<Self> {
        let parent =
            TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        // The sampler does not use the name, and most calls are not sampled.
        let mut span = SpanBuilder::from_name("")
            .with_kind(SpanKind::Server)
            .start_with_context(TRACER.get()?, &parent);
        if !span.is_recording() {
            return None;
        }
        let (name, attributes) = describe();
        span.update_name(name);
        span.set_attributes(attributes.into_iter().map(key_value));
        Some(Self(parent.with_span(span)))
    }

    pub(super) fn child(&self, name: &'static str, attributes: Vec<Attribute>) -> Option<Self> {
        let span = SpanBuilder::from_name(name)
            .with_attributes(attributes.into_iter().map(key_value))
            .start_with_context(TRACER.get()?, &self.0);
        Some(Self(self.0.with_span(span)))
    }

    pub(super) fn set_error(&self, description: String) {
        self.0.span().set_status(Status::error(description));
    }

    pub(super) fn end(&self, last: Attribute) {
        let span = self.0.span();
        span.set_attribute(key_value(last));
        span.end();
    }
}

fn key_value((name, value): Attribute) -> KeyValue {
    match value {
        Value::Text(text) => KeyValue::new(name, text),
        Value::Int(number) => KeyValue::new(name, number),
        Value::Bool(flag) => KeyValue::new(name, flag),
    }
}

/// The headers of a call, without long ones: each span has a copy of `tracestate`.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name)?.to_str().ok()?;
        (value.len() <= SPAN_TEXT_BYTES_MAX).then_some(value)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(|name| name.as_str()).collect()
    }
}
