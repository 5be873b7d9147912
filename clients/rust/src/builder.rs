//! The configuration of a gate.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use http::{Uri, uri::InvalidUri};
use rustls::pki_types::ServerName;
use tonic::transport::Endpoint;

use super::{
    ConfigError, Gate,
    servers::{Server, Servers},
    tls::{CONNECT_TIMEOUT, Connector, Pem, Tls, TlsSettings},
    token::{Token, is_misplaced_token},
};

/// The time without data after which a connection is pinged, and the time to answer the ping. Idle
/// connections are pinged too, so that the next call does not hit a dead one.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The flow-control window of a call. It holds the largest response that gRPC accepts, so the
/// server never waits a round trip for more.
const CALL_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// Unread responses must not fill the connection's window, or they would block all other calls.
const CONNECTION_WINDOW_BYTES: u32 = 256 * CALL_WINDOW_BYTES;

const EXPECTED_URL: &str =
    "must be a URL with a scheme: https://HOST:PORT, or http://HOST:PORT on this machine";

/// Longer than any call to the gate needs, and small enough for arithmetic on times.
pub(super) const MAX_DEADLINE: Duration = Duration::from_secs(3_600);

/// The longest `wait` that the API accepts.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(60);

/// The configuration of a gate, from [`Gate::builder`].
pub struct Builder {
    endpoints: Vec<String>,
    keep_order: bool,
    token_file: Option<PathBuf>,
    token: Option<Token>,
    tls: TlsSettings,
    server_name: Option<String>,
    allow_plaintext: bool,
    deadline: Duration,
    wait: Duration,
}

impl Builder {
    pub(super) fn new(endpoint: String) -> Self {
        Self {
            endpoints: vec![endpoint],
            keep_order: false,
            token_file: None,
            token: None,
            tls: TlsSettings::default(),
            server_name: None,
            allow_plaintext: false,
            deadline: Duration::from_secs(10),
            wait: Duration::ZERO,
        }
    }

    /// Adds a server of the same authority. The gate uses one server until it fails, and then the
    /// next.
    pub fn endpoint(mut self, url: impl Into<String>) -> Self {
        self.endpoints.push(url.into());
        self
    }

    /// Tries the servers in the order in which they were added. By default the gate shuffles them
    /// once, so that gates spread their load.
    pub fn keep_order(mut self) -> Self {
        self.keep_order = true;
        self
    }

    /// Reads the bearer token from a file, for each call. To renew the token, replace the file.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token_file = Some(path.into());
        self
    }

    /// Uses a token from a string or a function.
    pub fn token(mut self, token: Token) -> Self {
        self.token = Some(token);
        self
    }

    /// The CA certificates that verify the server, in PEM. Default: the operating
    /// system's.
    pub fn ca_certificates(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.tls.ca_certificates = Some(Pem::Fixed(pem.as_ref().to_vec()));
        self
    }

    /// Like [`Self::ca_certificates`], from a file that is read for each new connection.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.ca_certificates = Some(Pem::File(path.into()));
        self
    }

    /// A client certificate with its chain, and its key, in PEM.
    pub fn identity(mut self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        self.tls.identity =
            Some((Pem::Fixed(chain.as_ref().to_vec()), Pem::Fixed(key.as_ref().to_vec())));
        self
    }

    /// Like [`Self::identity`], from files that are read for each new connection. To renew the
    /// certificate, replace them. While they are invalid or don't match, the last valid ones apply.
    pub fn identity_files(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.tls.identity = Some((Pem::File(chain.into()), Pem::File(key.into())));
        self
    }

    /// The name in the server's certificate. Default: the URL's host.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Allows a URL without TLS to another host, for a service mesh that encrypts the connection.
    pub fn allow_plaintext(mut self) -> Self {
        self.allow_plaintext = true;
        self
    }

    /// The maximum duration of a call, including retries and `wait`. At most an hour. Default: 10
    /// s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// How long the authority waits for a decision before it answers that the approval is pending.
    /// At most a minute, and less than the deadline. It ends after four fifths of the deadline at
    /// the latest. Default: no wait.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Builds the gate. It connects on the first call, so the authority may start later.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or a file is unreadable or invalid.
    pub async fn connect(self) -> Result<Gate, ConfigError> {
        if self.deadline > MAX_DEADLINE {
            return Err(ConfigError::Invalid("deadline: must be at most an hour".into()));
        }
        if self.wait >= self.deadline || self.wait > MAX_WAIT {
            return Err(ConfigError::Invalid(
                "wait: must be less than the deadline, and at most 60 s".into(),
            ));
        }

        let endpoints: Result<Vec<_>, _> =
            self.endpoints.iter().map(|url| self.build_endpoint(url)).collect();
        let endpoints = endpoints?;
        let tls = if endpoints.iter().any(|(_, name)| name.is_some()) {
            Some(Tls::new(self.tls).await?)
        } else {
            None
        };

        let servers = self.endpoints.into_iter().zip(endpoints).map(|(url, (endpoint, name))| {
            let connector =
                tls.clone().zip(name).map(|(tls, server_name)| Connector { tls, server_name });
            Server { url, endpoint, connector }
        });
        let mut servers: Vec<_> = servers.collect();
        if !self.keep_order {
            fastrand::shuffle(&mut servers);
        }

        let token = match self.token_file {
            Some(path) => Some(
                Token::open(path).await.map_err(|error| ConfigError::Invalid(error.to_string()))?,
            ),
            None => self.token,
        };

        let servers = Arc::new(Servers::new(servers, token, self.deadline, self.wait));
        Ok(Gate { servers, fake: None })
    }

    /// The endpoint of a URL, and the name in the server's certificate if it has TLS.
    fn build_endpoint(
        &self,
        url: &str,
    ) -> Result<(Endpoint, Option<ServerName<'static>>), ConfigError> {
        if is_misplaced_token(Path::new(url)) {
            return Err(ConfigError::Invalid(
                "the URL looks like a token: pass the server's URL".into(),
            ));
        }

        let uri = parse_url(url).map_err(|_| invalid_url(url, EXPECTED_URL))?;
        let address = address(&uri).map_err(|_| invalid_url(url, EXPECTED_URL))?;
        let endpoint = Endpoint::from(address)
            .origin(uri.clone())
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(CALL_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);

        match (uri.scheme_str(), uri.host()) {
            (Some("https"), Some(host)) => {
                let name = self.server_name.as_deref().unwrap_or(host).trim_matches(['[', ']']);
                let name = ServerName::try_from(name.to_owned());
                Ok((
                    endpoint,
                    Some(name.map_err(|_| invalid_url(url, "the server's name is invalid"))?),
                ))
            }
            (Some("http"), Some(host)) if !self.allow_plaintext && !is_loopback(host) => {
                Err(ConfigError::Plaintext { url: url.to_owned() })
            }
            (Some("http"), Some(_)) if self.tls.is_set() => {
                Err(invalid_url(url, "is not an https URL"))
            }
            (Some("http"), Some(_)) => Ok((endpoint.connect_timeout(CONNECT_TIMEOUT), None)),
            _ => Err(invalid_url(url, EXPECTED_URL)),
        }
    }
}

/// An address on this machine needs no scheme, because `approval-authority dev` exports none.
fn parse_url(url: &str) -> Result<Uri, InvalidUri> {
    match format!("http://{url}").parse::<Uri>() {
        Ok(local) if !url.contains("://") && local.host().is_some_and(is_loopback) => Ok(local),
        _ => url.parse(),
    }
}

fn invalid_url(url: &str, why: &str) -> ConfigError {
    ConfigError::Invalid(format!("{url}: {why}"))
}

/// The TCP address of a URL. Its scheme is always `http`, or tonic would add its own TLS.
///
/// `localhost` becomes 127.0.0.1: many systems try `::1` first, where another user of the machine
/// could listen.
fn address(url: &Uri) -> Result<Uri, InvalidUri> {
    let host = url.host().unwrap_or_default();
    let host = if host.eq_ignore_ascii_case("localhost") { "127.0.0.1" } else { host };
    let default_port = if url.scheme_str() == Some("https") { 443 } else { 80 };
    format!("http://{host}:{}", url.port_u16().unwrap_or(default_port)).parse()
}

/// Whether a URL's host is this machine: `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_address_without_a_scheme_gets_advice() {
        for address in ["10.0.0.1:50051", "localhost:1@example.com", "example.com/"] {
            let error = Gate::builder(address).build_endpoint(address).unwrap_err();
            assert!(error.to_string().contains("with a scheme: https://HOST:PORT"), "{error}");
        }
    }

    #[test]
    fn localhost_resolves_to_ipv4_loopback_only() {
        for (url, expected) in [
            ("http://localhost:50051", "http://127.0.0.1:50051/"),
            ("localhost:50051", "http://127.0.0.1:50051/"),
            ("127.0.0.1:50051", "http://127.0.0.1:50051/"),
            ("[::1]:50051", "http://[::1]:50051/"),
            ("https://LocalHost", "http://127.0.0.1:443/"),
            ("http://[::1]:50051", "http://[::1]:50051/"),
            ("https://localhost.example.com:1", "http://localhost.example.com:1/"),
        ] {
            let (connected, _) = Gate::builder(url).build_endpoint(url).unwrap();
            assert_eq!(connected.uri().to_string(), expected);
        }
    }

    #[tokio::test]
    async fn invalid_configuration_is_rejected_by_connect() {
        let seconds = Duration::from_secs;
        let refused = [
            Gate::builder("approvals:50051"),
            Gate::builder("ftp://approvals"),
            Gate::builder("http://approvals:50051"),
            Gate::builder("http://10.0.0.1:50051"),
            Gate::builder("http://localhost.example.com:50051"),
            Gate::builder("https://a:1").endpoint("http://b:1"),
            Gate::builder("http://127.0.0.1:1").ca_certificates("no PEM"),
            Gate::builder("https://a:1").identity("no PEM", "no PEM"),
            Gate::builder("https://a:1").identity_files("/nowhere/chain", "/nowhere/key"),
            Gate::builder("https://a:1").ca_file("/dev/null"),
            Gate::builder("https://a:1").token_file("/nowhere/token"),
            Gate::builder("https://a:1").wait(seconds(10)),
            Gate::builder("https://a:1").wait(seconds(61)).deadline(seconds(90)),
            Gate::builder("https://a:1").wait(Duration::MAX),
            Gate::builder("https://a:1").wait(Duration::MAX).deadline(Duration::MAX),
            Gate::builder("https://a:1").deadline(seconds(3_601)),
            Gate::builder("https://a:1").deadline(Duration::MAX),
        ];

        for (index, builder) in refused.into_iter().enumerate() {
            assert!(builder.connect().await.is_err(), "case {index}");
        }

        let good = [
            Gate::builder("http://localhost:1"),
            Gate::builder("http://[::1]:1").endpoint("http://127.0.0.1:2"),
            Gate::builder("http://approvals:1").allow_plaintext(),
            Gate::builder("https://a:1").wait(seconds(60)).deadline(seconds(61)),
            Gate::builder("https://a:1").deadline(seconds(3_600)),
        ];
        for builder in good {
            builder.connect().await.unwrap();
        }
    }
}
