//! TLS with clients.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use approval_api::text_file;
use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{PrivateKeyDer, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
};
use serde::Deserialize;

use super::pem::CertificateError;
use crate::pem::{certificates, roots};

/// The protocols to offer in a TLS handshake, in order of preference.
const ALPN_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// PEM files, as in `[server.tls]`. They are reloaded when they change.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The server's certificate, followed by its chain.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The CAs for client certificates. `None` if callers are not asked for one.
    pub client_ca: Option<PathBuf>,
}

impl TlsConfig {
    /// Resolves the paths relative to `dir`.
    pub fn resolve_paths(self, dir: &Path) -> Self {
        Self {
            cert: dir.join(self.cert),
            key: dir.join(self.key),
            client_ca: self.client_ca.map(|client_ca| dir.join(client_ca)),
        }
    }
}

/// The cryptography provider. It is always passed explicitly, so that no dependency can change it.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// The server's TLS configuration, from PEM: its certificate with the chain, its key, and the CAs
/// for client certificates. Client certificates are optional, but always verified.
///
/// # Errors
///
/// If an input is invalid, or the key is not the certificate's. The message names the input.
pub fn server(
    chain: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
) -> Result<ServerConfig, CertificateError> {
    let chain =
        certificates(chain).map_err(|why| format!("cert {why}")).map_err(CertificateError)?;
    let key = PrivateKeyDer::from_pem_slice(text_file::decode_pem(key).as_bytes())
        .map_err(|_| CertificateError("key contains no private key".to_owned()))?;

    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())
        .map_err(CertificateError)?;
    let config = match client_authorities {
        None => config.with_no_client_auth(),
        Some(authorities) => {
            let roots = Arc::new(
                roots(authorities)
                    .map_err(|why| format!("client_ca {why}"))
                    .map_err(CertificateError)?,
            );
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
                .allow_unauthenticated()
                .build()
                .map_err(|error| format!("client_ca: {error}"))
                .map_err(CertificateError)?;
            config.with_client_cert_verifier(verifier)
        }
    };

    let mut config = config
        .with_single_cert(chain, key)
        .map_err(|error| format!("cert and key do not match: {error}"))
        .map_err(CertificateError)?;

    config.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    // A resumed session would keep a client certificate that was verified long ago, perhaps by an
    // authority that is no longer trusted.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
