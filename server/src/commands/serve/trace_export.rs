//! Exports spans to a collector over OTLP, in batches, from a separate thread. OpenTelemetry's own
//! environment variables set sampling, headers and resource names.

use std::time::Duration;

use anyhow::{Context, Result};
use approval_runtime::telemetry::{outage::Outage, traces};
use opentelemetry::{KeyValue, trace::TracerProvider};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    resource::{EnvResourceDetector, TelemetryResourceDetector},
    trace::{SdkTracerProvider, SpanData},
};
use tonic::transport::ClientTlsConfig;

use crate::config::TelemetryConfig;

/// The longest time that a collector can delay a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct TraceExporter(SdkTracerProvider);

impl TraceExporter {
    pub(super) fn start(endpoint: &str) -> Result<Self> {
        let mut exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
        if endpoint.starts_with("https:") {
            exporter = exporter.with_tls_config(ClientTlsConfig::new().with_native_roots());
        }
        let exporter = exporter.build().context("telemetry.otlp_endpoint")?;

        let service_name =
            TelemetryConfig::service_name().map(|name| KeyValue::new("service.name", name));
        let resource = Resource::builder_empty()
            .with_attributes([
                KeyValue::new("service.name", "approval-authority"),
                KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            ])
            .with_detectors(&[
                Box::new(TelemetryResourceDetector),
                Box::new(EnvResourceDetector::new()),
            ])
            // Last, because it takes precedence over OTEL_RESOURCE_ATTRIBUTES.
            .with_attributes(service_name)
            .build();

        let provider = SdkTracerProvider::builder()
            .with_resource(resource)
            .with_batch_exporter(LoggingExporter {
                exporter,
                outage: Outage::of("trace_collector", "the collector of traces".into()),
            })
            .build();
        traces::begin(provider.tracer("approval-authority"));
        Ok(Self(provider))
    }

    /// Sends the remaining spans.
    pub(super) async fn shutdown(self, timeout: Duration) {
        let timeout = timeout.min(FLUSH_TIMEOUT);
        let ended = tokio::task::spawn_blocking(move || self.0.shutdown_with_timeout(timeout));
        if let Ok(Err(error)) = ended.await {
            tracing::warn!(%error, "cannot export the last spans");
        }
    }
}

/// Logs outages of the collector instead of each lost span.
#[derive(Debug)]
struct LoggingExporter {
    exporter: SpanExporter,
    outage: Outage,
}

impl opentelemetry_sdk::trace::SpanExporter for LoggingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let done = self.exporter.export(batch).await;
        match &done {
            Ok(()) => self.outage.record_success(),
            Err(error) => self.outage.record_failure(error),
        }
        done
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
