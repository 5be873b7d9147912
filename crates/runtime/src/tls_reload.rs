//! The server's certificate, its key, and the authorities for client certificates. They are
//! reloaded when the files change, because tools that renew certificates cannot always send a
//! signal.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::anyhow;
use jiff::Timestamp;
use tokio::{
    fs,
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    certificate::Certificate,
    expiry,
    listener::Tls,
    pem::certificates,
    restart::restart_on_panic,
    telemetry::outage::failing,
    tls::{self, TlsConfig},
};

/// The interval between two checks of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The server's TLS configuration. New connections use new files as soon as all files are valid and
/// match. Until then, nothing changes. An expired certificate does not replace one that expires
/// later.
///
/// `setting` names the files in errors and in the log.
///
/// # Errors
///
/// If the files are unreadable or invalid at the start.
pub async fn watched(files: TlsConfig, setting: &'static str) -> anyhow::Result<Tls> {
    let seen = PemFiles::read(&files).await;
    let first = seen.parse(Timestamp::MIN).map_err(|why| anyhow!("{setting}: {why}"))?;
    let (config, end) = first;
    let (sender, tls) = watch::channel(Arc::new(config));

    tokio::spawn(async move {
        restart_on_panic("reloading certificates", || {
            follow(&files, setting, &sender, seen.clone(), end)
        })
        .await;
    });
    Ok(tls)
}

/// Polls the files for ever. `seen` is their last content, and `end` the certificate's expiry.
async fn follow(
    files: &TlsConfig,
    setting: &str,
    sender: &watch::Sender<Arc<rustls::ServerConfig>>,
    mut seen: PemFiles,
    mut end: Timestamp,
) {
    report_expiry(setting, end);
    let mut last_report = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        if last_report.elapsed() >= expiry::REMINDER_INTERVAL {
            report_expiry(setting, end);
            last_report = Instant::now();
        }

        let contents = PemFiles::read(files).await;
        if contents == seen {
            continue;
        }

        let parsed = contents.parse(end);
        failing("certificate_reload").set(parsed.is_err().into());
        match parsed {
            Ok((config, its_end)) => {
                sender.send_replace(Arc::new(config));
                tracing::info!("reloaded the certificates");
                end = its_end;
                report_expiry(setting, end);
                last_report = Instant::now();
            }
            Err(why) => tracing::error!("{setting}: {why}; kept the old certificates"),
        }
        seen = contents;
    }
}

fn report_expiry(setting: &str, end: Timestamp) {
    expiry::report("certificate", [(format!("{setting}.cert").as_str(), end)].into_iter());
}

/// The content of each file, or why it cannot be read.
#[derive(Clone, PartialEq)]
struct PemFiles {
    cert: Result<Vec<u8>, String>,
    key: Result<Vec<u8>, String>,
    client_ca: Option<Result<Vec<u8>, String>>,
}

impl PemFiles {
    async fn read(files: &TlsConfig) -> Self {
        Self {
            cert: read(&files.cert).await,
            key: read(&files.key).await,
            client_ca: match &files.client_ca {
                Some(path) => Some(read(path).await),
                None => None,
            },
        }
    }

    /// Returns the TLS configuration and the expiry of its certificate. `before` is the expiry of
    /// the certificate in use.
    fn parse(&self, before: Timestamp) -> Result<(rustls::ServerConfig, Timestamp), String> {
        let client_ca = self.client_ca.as_ref().map(Result::as_ref).transpose();
        let cert = self.cert.as_ref()?;
        let config = tls::server(cert, self.key.as_ref()?, client_ca?.map(Vec::as_slice))
            .map_err(|error| error.to_string())?;
        let first = certificates(cert).map_err(|error| error.to_string())?.into_iter().next();
        let end = first.and_then(|first| Certificate::read(&first)).map(|read| read.not_after);
        let end = end.ok_or("cert cannot be read")?;
        if end < before && end <= Timestamp::now() {
            return Err(format!("cert expired at {end}"));
        }
        Ok((config, end))
    }
}

async fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).await.map_err(|error| format!("{} cannot be read: {error}", path.display()))
}
