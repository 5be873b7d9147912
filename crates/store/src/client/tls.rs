//! TLS with the database.

use std::{error::Error as _, fs, io, path::Path, sync::Arc};

use approval_runtime::pem;
use rustls::{CertificateError, ClientConfig, RootCertStore, crypto::aws_lc_rs};
use tokio_postgres_rustls_improved::MakeRustlsConnect;

/// The name of PostgreSQL's protocol in a TLS handshake.
const ALPN_PROTOCOL: &[u8] = b"postgresql";

/// Creates a TLS connector. `ca` is the file of `database.ca`, if it is set.
pub(crate) fn connector(ca: Option<&Path>) -> Result<MakeRustlsConnect, String> {
    let Some(path) = ca else {
        let roots = pem::system_roots().map_err(|why| format!("needs database.ca: {why}"))?;
        return Ok(MakeRustlsConnect::new(client(roots)?));
    };
    fs::read(path)
        .map_err(|error| format!("cannot be read: {error}"))
        .and_then(|pem| connector_for(&pem))
        .map_err(|why| format!("needs its CAs, but {} {why}", path.display()))
}

/// Creates a TLS connector from the content of a CA file.
pub(super) fn connector_for(pem: &[u8]) -> Result<MakeRustlsConnect, String> {
    let roots = pem::roots(pem).map_err(|why| why.to_string())?;
    Ok(MakeRustlsConnect::new(client(roots)?))
}

/// The configuration for connections to the database. Its certificate must come from one of these
/// CAs and name the host that we connect to.
fn client(roots: RootCertStore) -> Result<ClientConfig, String> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
    Ok(config)
}

/// The problem and its remedy, if a connection failed because of the database's certificate.
pub(crate) fn explain_rejected_certificate(error: &tokio_postgres::Error) -> Option<String> {
    let cause = error.source()?.downcast_ref::<io::Error>()?.get_ref()?;
    let rustls::Error::InvalidCertificate(problem) = cause.downcast_ref()? else { return None };
    let advice = match problem {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "no trusted CA has signed it; set database.ca to the provider's current CA bundle"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { .. } => format!(
            "{problem}; set host to one of its subject alternative names, and add hostaddr if that \
             name does not resolve"
        ),
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            format!("{problem}; check this machine's clock, or renew the certificate")
        }
        // rustls has no variant for this problem.
        CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
            "it is a CA certificate; give the database one with basicConstraints=CA:FALSE"
                .to_owned()
        }
        other => format!(
            "{other}; give the database an X.509 version 3 server certificate with its host name \
             as a subject alternative name"
        ),
    };
    Some(format!("the database's certificate was rejected: {advice}"))
}
