//! TLS to the servers. tonic's own keeps its first certificates for the life of a channel.

use std::{
    error::Error,
    io,
    path::PathBuf,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use approval_api::text_file;
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tower_service::Service;

use crate::ConfigError;

/// The timeout of a TCP connection, without its TLS handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// As long as the server's own limit. A busy load balancer finishes handshakes late, and each one
/// that a client abandons adds to its work.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

const HTTP2: &[u8] = b"h2";

/// Certificates or a key. It has no `Debug`, because keys are secret.
pub(super) enum Pem {
    Fixed(Vec<u8>),
    File(PathBuf),
}

impl Pem {
    async fn read(&self) -> Result<Vec<u8>, ConfigError> {
        let bytes = match self {
            Self::Fixed(pem) => pem,
            Self::File(path) => &tokio::fs::read(path).await.map_err(|error| self.error(error))?,
        };
        Ok(text_file::decode_pem(bytes).into_bytes())
    }

    async fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.read().await?).collect();
        all.ok()
            .filter(|all| !all.is_empty())
            .ok_or_else(|| self.error("expected certificates in PEM"))
    }

    async fn key(&self) -> Result<PrivateKeyDer<'static>, ConfigError> {
        // The parser's error can quote the key.
        PrivateKeyDer::from_pem_slice(&self.read().await?)
            .map_err(|_| self.error("expected a private key in PEM"))
    }

    fn error(&self, why: impl std::fmt::Display) -> ConfigError {
        match self {
            Self::Fixed(_) => ConfigError::Invalid(format!("TLS: {why}")),
            // It may be a private key.
            Self::File(path) if path.to_string_lossy().contains("-----BEGIN") => {
                ConfigError::Invalid(
                    "TLS: expected the path of a file, but got its contents in PEM".into(),
                )
            }
            Self::File(path) => ConfigError::Invalid(format!("{}: {why}", path.display())),
        }
    }
}

#[derive(Default)]
pub(super) struct TlsSettings {
    /// `None`: the operating system's.
    pub(super) ca_certificates: Option<Pem>,
    /// The client's certificate with its chain, and its key.
    pub(super) identity: Option<(Pem, Pem)>,
}

impl TlsSettings {
    pub(super) fn is_set(&self) -> bool {
        self.ca_certificates.is_some() || self.identity.is_some()
    }

    async fn load(
        &self,
        system_roots: &Arc<RootCertStore>,
    ) -> Result<Arc<ClientConfig>, ConfigError> {
        let roots = match &self.ca_certificates {
            Some(pem) => Arc::new(root_store(pem.certificates().await?)),
            None => system_roots.clone(),
        };
        if roots.is_empty() {
            return Err(ConfigError::Invalid("TLS: found no usable CA certificate".into()));
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| ConfigError::Invalid(format!("TLS: {error}")))?
            .with_root_certificates(roots);
        let mut config = match &self.identity {
            Some((chain, key)) => builder
                .with_client_auth_cert(chain.certificates().await?, key.key().await?)
                .map_err(|error| {
                    key.error(format!("the key does not work with its certificate: {error}"))
                })?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![HTTP2.to_vec()];
        Ok(Arc::new(config))
    }
}

fn root_store(certificates: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

/// The TLS configuration that all connections of a gate share.
pub(super) struct Tls {
    settings: TlsSettings,
    /// Empty if the settings have CA certificates.
    system_roots: Arc<RootCertStore>,
    last_valid: Mutex<Arc<ClientConfig>>,
}

impl Tls {
    pub(super) async fn new(settings: TlsSettings) -> Result<Arc<Self>, ConfigError> {
        let system_roots = Arc::new(root_store(match settings.ca_certificates {
            Some(_) => Vec::new(),
            None => rustls_native_certs::load_native_certs().certs,
        }));
        let last_valid = Mutex::new(settings.load(&system_roots).await?);
        Ok(Arc::new(Self { settings, system_roots, last_valid }))
    }

    /// Reads the files again. A renewal replaces them one by one, so they may not match.
    async fn current(&self) -> Arc<ClientConfig> {
        match self.settings.load(&self.system_roots).await {
            Ok(config) => *self.last_valid.lock() = config,
            Err(error) => tracing::warn!(%error, "keeping the previous certificates"),
        }
        self.last_valid.lock().clone()
    }
}

/// Connects to one server.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) tls: Arc<Tls>,
    pub(super) server_name: ServerName<'static>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let Self { tls, server_name } = self.clone();
        Box::pin(async move {
            let mut tcp = HttpConnector::new();
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
            let socket = tcp.call(address).await?.into_inner();
            let handshake = TlsConnector::from(tls.current().await).connect(server_name, socket);
            let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| {
                io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out")
            })??;
            if stream.get_ref().1.alpn_protocol() != Some(HTTP2) {
                return Err("the server does not offer HTTP/2".into());
            }
            Ok(TokioIo::new(stream))
        })
    }
}
