//! Sends spans to their collector, and reports when that fails: lost spans would go unnoticed.

use std::{
    borrow::Cow,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use axum::http::Uri;
use opentelemetry_otlp::{
    ExporterBuildError, SpanExporter, WithExportConfig, WithTonicConfig,
    tonic_types::transport::ClientTlsConfig,
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{SpanData, SpanExporter as Export},
};

/// Checks the form of a collector's address.
///
/// # Errors
/// A description of the problem.
pub fn check_endpoint(endpoint: &str) -> Result<(), String> {
    let uri: Uri = address(endpoint).parse().map_err(|error| format!("no address: {error}"))?;
    match uri.scheme_str() {
        Some("http" | "https") => Ok(()),
        _ => Err("expected http:// or https://".to_owned()),
    }
}

/// `host:port` alone means http here; the exporter would take it for https.
fn address(endpoint: &str) -> Cow<'_, str> {
    if endpoint.contains("://") { endpoint.into() } else { format!("http://{endpoint}").into() }
}

/// An exporter to an OTLP gRPC endpoint. Over https it trusts the authorities that the system trusts, or those in the file
/// that `SSL_CERT_FILE` names.
pub(super) fn exporter(
    endpoint: &str,
    deadline: Duration,
) -> Result<Watched<SpanExporter>, ExporterBuildError> {
    let endpoint = address(endpoint);
    let mut exporter =
        SpanExporter::builder().with_tonic().with_endpoint(&*endpoint).with_timeout(deadline);
    if endpoint.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:")) {
        exporter = exporter.with_tls_config(ClientTlsConfig::new().with_enabled_roots());
    }
    Ok(Watched { exporter: exporter.build()?, lost: AtomicBool::new(false) })
}

/// The last spans did not arrive.
static LOST: AtomicBool = AtomicBool::new(false);

/// Whether the collector took no spans when it was last sent some: for commands, which have no log.
pub fn spans_are_lost() -> bool {
    LOST.load(Ordering::Relaxed)
}

/// Logs once that spans are lost, and once that they arrive again.
#[derive(Debug)]
pub(super) struct Watched<E> {
    exporter: E,
    lost: AtomicBool,
}

impl<E> Watched<E> {
    /// Whether this outcome is other than the last one.
    fn is_news(&self, outcome: &OTelSdkResult) -> bool {
        self.lost.swap(outcome.is_err(), Ordering::Relaxed) != outcome.is_err()
    }
}

impl<E: Export> Export for Watched<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let outcome = self.exporter.export(batch).await;
        if self.is_news(&outcome) {
            LOST.store(outcome.is_err(), Ordering::Relaxed);
            match &outcome {
                Err(error) => {
                    tracing::warn!(%error, "cannot export spans to the collector: they are lost")
                }
                Ok(()) => tracing::info!("span export to the collector works again"),
            }
        }
        Ok(()) // it was logged; the SDK would log it for every batch
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_sdk::error::OTelSdkError;

    use super::*;

    #[test]
    fn a_lost_collector_is_news_once_and_so_is_its_return() {
        let watched = Watched { exporter: (), lost: AtomicBool::new(false) };
        let lost = || Err(OTelSdkError::InternalFailure("gone".to_owned()));
        let outcomes = [Ok(()), lost(), lost(), lost(), Ok(()), Ok(()), lost()];
        let news = outcomes.map(|outcome| watched.is_news(&outcome));
        assert_eq!(news, [false, true, false, false, true, false, true]);
    }
}
