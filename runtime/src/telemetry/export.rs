//! Exports this process's spans to an OTLP collector. A slow or unreachable collector loses spans, not messages.

use std::{sync::OnceLock, time::Duration};

use opentelemetry::{KeyValue, global::BoxedTracer, trace::TracerProvider as _};
use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SdkTracerProvider},
};

use super::{
    collector,
    spans::{RECORDER, Recorder},
};

/// Time for one export, and for the last one when the process ends.
const EXPORT_DEADLINE: Duration = Duration::from_secs(5);

/// The settings of span export.
#[derive(Clone, Debug)]
pub struct SpanExport {
    /// The collector's OTLP gRPC endpoint, such as `http://127.0.0.1:4317`; over https the system's authorities are trusted.
    pub endpoint: String,
    /// `service.name`, such as `geminga-broker`.
    pub service: &'static str,
    /// `service.instance.id`: the node's id in the cluster.
    pub instance: String,
    /// The share of recorded traces that this process takes part in, 0 to 1: the same traces in every process.
    pub ratio: f64,
}

/// Kept so that the spans that are left can be sent at the end.
static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// Starts to export, once a process; a second call does nothing. Needs a tokio runtime. The collector need not be there.
///
/// # Errors
/// When the endpoint is no URL.
pub fn init_spans(export: SpanExport) -> Result<(), String> {
    let exporter = collector::exporter(&export.endpoint, EXPORT_DEADLINE)
        .map_err(|error| error.to_string())?;
    let resource = Resource::builder()
        .with_service_name(export.service)
        .with_attribute(KeyValue::new("service.instance.id", export.instance))
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .build();
    // Whether a trace is recorded was decided where it began.
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_sampler(Sampler::AlwaysOn)
        .with_resource(resource)
        .build();
    let tracer = BoxedTracer::new(Box::new(provider.tracer("geminga")));
    let ids_below = (export.ratio.clamp(0.0, 1.0) * u64::MAX as f64) as u64;
    if RECORDER.set(Recorder { tracer, ids_below }).is_ok() {
        let _only_one = PROVIDER.set(provider);
    }
    Ok(())
}

/// Sends the spans that are left, at the end of a process. Waits up to 5 s for the collector.
pub fn flush_spans() {
    if let Some(provider) = PROVIDER.get() {
        let _a_collector_that_is_gone = provider.shutdown_with_timeout(EXPORT_DEADLINE);
    }
}
