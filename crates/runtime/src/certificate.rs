//! The parts of an X.509 certificate that authentication and reloading need.

use std::time::Duration;

use jiff::Timestamp;
use x509_cert::{
    Certificate as X509,
    der::{self, Decode},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

/// How soon a wait for the expiry notices that the clock was set.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The names in a certificate, and its expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub uris: Vec<String>,
    pub dns_names: Vec<String>,
    pub not_after: Timestamp,
}

impl Certificate {
    /// Parses a certificate. Returns `None` if it is invalid.
    pub fn read(der: &[u8]) -> Option<Self> {
        let read = Self::decode(der);
        if let Err(error) = &read {
            tracing::info!(%error, "a certificate cannot be read");
        }
        read.ok()
    }

    /// Waits until the certificate has expired.
    pub async fn expired(&self) {
        while let Ok(left) = Duration::try_from(self.not_after.duration_since(Timestamp::now())) {
            tokio::time::sleep(left.min(CLOCK_CHECK_INTERVAL)).await;
        }
    }

    fn decode(der: &[u8]) -> der::Result<Self> {
        let certificate = X509::from_der(der)?;
        let certificate = certificate.tbs_certificate();
        let mut uris = Vec::new();
        let mut dns_names = Vec::new();
        let names = certificate.get_extension::<SubjectAltName>()?;
        for name in names.map_or_else(Vec::new, |(_, names)| names.0) {
            match name {
                GeneralName::UniformResourceIdentifier(uri) => uris.push(uri.to_string()),
                // DNS names are case-insensitive.
                GeneralName::DnsName(name) => dns_names.push(name.as_str().to_ascii_lowercase()),
                _ => {}
            }
        }
        let not_after = certificate.validity().not_after.to_unix_duration().as_secs();
        // A date beyond the range of `Timestamp` is treated as no expiry.
        let not_after =
            i64::try_from(not_after).ok().and_then(|at| Timestamp::from_second(at).ok());
        Ok(Self { uris, dns_names, not_after: not_after.unwrap_or(Timestamp::MAX) })
    }
}
