//! The sections of the configuration file that are too small for a module of their own.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use approval_core::duration;
use approval_runtime::{logs::LogFormat, tls::TlsConfig};
use jiff::SignedDuration;
use serde::{Deserialize, Deserializer, de::Error};

/// `[server]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ServerConfig {
    /// The address. Port 0: any free port.
    pub listen: SocketAddr,
    /// Allows plaintext on addresses other than loopback, for example if a mesh terminates TLS.
    pub allow_plaintext: bool,
    /// The certificate. `None`: plaintext.
    pub tls: Option<TlsConfig>,
    /// Whether the server offers gRPC reflection.
    pub reflection: bool,
    /// How long calls get to finish after a shutdown has begun.
    #[serde(deserialize_with = "duration::deserialize")]
    pub drain_grace: SignedDuration,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 50051)),
            allow_plaintext: false,
            tls: None,
            reflection: true,
            drain_grace: SignedDuration::from_secs(10),
        }
    }
}

/// `[admin]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdminConfig {
    /// The address for `/metrics`, `/livez`, `/readyz` and `/reload`. An empty string in the file
    /// means `None`, which disables the listener.
    #[serde(deserialize_with = "address_or_none")]
    pub listen: Option<SocketAddr>,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self { listen: Some(SocketAddr::from(([127, 0, 0, 1], 9464))) }
    }
}

/// `[log]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    pub format: LogFormat,
}

/// `[telemetry]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TelemetryConfig {
    /// The collector for traces, over OTLP on gRPC. `None`: no traces.
    pub otlp_endpoint: Option<String>,
}

impl TelemetryConfig {
    /// The collector, unless `OTEL_SDK_DISABLED` is `true`.
    pub fn active_endpoint(&self) -> Option<&str> {
        if env::var("OTEL_SDK_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true")) {
            return None;
        }
        self.otlp_endpoint.as_deref()
    }

    /// `OTEL_SERVICE_NAME`, unless it is empty.
    pub fn service_name() -> Option<String> {
        env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty())
    }

    pub(super) fn check(&self) -> Result<(), String> {
        match &self.otlp_endpoint {
            Some(url) if !url.starts_with("http://") && !url.starts_with("https://") => {
                Err("telemetry.otlp_endpoint must begin with http:// or https://".to_owned())
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn address_or_none<'de, D: Deserializer<'de>>(value: D) -> Result<Option<SocketAddr>, D::Error> {
    let text = String::deserialize(value)?;
    match text.as_str() {
        "" => Ok(None),
        text => {
            text.parse().map(Some).map_err(|_| Error::custom("admin.listen is not a valid address"))
        }
    }
}

/// `[policy]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PolicyConfig {
    /// `policy.toml`. [`super::Config::load`] fails if it is not set.
    pub file: PathBuf,
}

impl PolicyConfig {
    pub(super) fn resolve_path(&self, dir: &Path) -> Result<PathBuf, String> {
        if self.file.as_os_str().is_empty() {
            return Err("no policy is configured: set policy.file".to_owned());
        }
        Ok(dir.join(&self.file))
    }
}

/// `[stop]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StopConfig {
    /// How long ungated operations are allowed while the stops cannot be read from the database.
    #[serde(deserialize_with = "duration::deserialize")]
    pub max_staleness: SignedDuration,
}

impl Default for StopConfig {
    fn default() -> Self {
        Self { max_staleness: SignedDuration::from_secs(60) }
    }
}

impl StopConfig {
    const MIN_STALENESS: std::time::Duration = std::time::Duration::from_secs(2);

    /// How long a server that cannot read the stops still allows operations that need no approval.
    ///
    /// # Errors
    ///
    /// Fails if it is below 2 s: it must be well above the 250 ms between two reads of the stops.
    pub fn max_staleness(&self) -> anyhow::Result<std::time::Duration> {
        let max_staleness = self.max_staleness.try_into().unwrap_or_default();
        anyhow::ensure!(
            max_staleness >= Self::MIN_STALENESS,
            "stop.max_staleness must be at least 2s"
        );
        Ok(max_staleness)
    }
}

/// `[limits]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// The maximum number of concurrent connections.
    pub connections: usize,
    /// The maximum number of concurrent calls, including those that wait for a decision.
    pub calls: usize,
    /// The maximum number of concurrent calls per principal.
    pub calls_per_principal: usize,
    /// The maximum number of `WatchApprovals` streams.
    pub streams: usize,
    /// The maximum number of streams per principal.
    pub streams_per_principal: usize,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            connections: 30_000,
            calls: 10_000,
            calls_per_principal: 1_000,
            streams: 30_000,
            streams_per_principal: 10_000,
        }
    }
}

impl LimitsConfig {
    pub(super) fn check(&self) -> Result<(), String> {
        let Self { connections, calls, calls_per_principal, streams, streams_per_principal } =
            *self;
        for (key, limit) in [
            ("connections", connections),
            ("calls", calls),
            ("calls_per_principal", calls_per_principal),
            ("streams", streams),
            ("streams_per_principal", streams_per_principal),
        ] {
            if limit == 0 {
                return Err(format!("limits.{key} must be at least 1"));
            }
        }
        Ok(())
    }
}

/// `[retention]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RetentionConfig {
    events: Option<duration::HumanDuration>,
}

impl RetentionConfig {
    /// How long to keep events, and approvals whose events are all older. `None`: for ever.
    pub fn events(&self) -> Option<SignedDuration> {
        self.events.map(|age| age.0)
    }
}
