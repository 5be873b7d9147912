//! The connections to the backend: HTTP/1.1 or HTTP/2, with or without TLS.

use std::{
    fs,
    path::Path,
    sync::{Arc, Once},
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use approval_runtime::{pem, telemetry::outage::Outage};
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, Version,
    header::{CONNECTION, HOST, LOCATION, TE, TRANSFER_ENCODING, UPGRADE},
    uri::{Authority, Scheme},
};
use http_body::Body;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{self, Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};

use super::{
    body::RequestBody,
    check::RECOVERY_TIME,
    headers::{remove_hop_by_hop, websocket_upgrade},
    limits::CONNECT_TIMEOUT,
    pool::{Connection, NotConnected, Pool},
    rejection::Rejection,
    request::Prepared,
    response::ResponseBody,
};

/// Shorter than the 5 s after which Node.js, uvicorn and Apache close an idle connection. A request
/// that races with their close fails, and is not retried.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// TCP probes find a backend that has vanished, because a response has no timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// A backend's URL. It has no path, because paths are never rewritten.
#[derive(Clone)]
pub(super) struct Origin {
    scheme: Scheme,
    pub(super) authority: Authority,
}

impl Origin {
    pub(super) fn parse(url: &str) -> Result<Self, &'static str> {
        let expected = "must be http://HOST:PORT or https://HOST:PORT, without a path or a user";
        let parts = url.parse::<Uri>().map_err(|_| expected)?.into_parts();
        match (parts.scheme, parts.authority) {
            (Some(scheme), Some(authority))
                if [Scheme::HTTP, Scheme::HTTPS].contains(&scheme)
                    && !authority.as_str().contains('@')
                    && parts.path_and_query.is_none_or(|path| path == "/") =>
            {
                Ok(Self { scheme, authority })
            }
            _ => Err(expected),
        }
    }
}

/// Why the backend has not responded.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    /// The backend has certainly received nothing, for this reason.
    NotSent(&'static str),
    /// The backend may have executed the request.
    NoResponse,
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NotSent(why) => Self::not_sent(why),
            Failure::NoResponse => Self::backend_failed(),
        }
    }
}

pub(super) struct Options {
    /// Whether an HTTP/1.1 connection can be reused after a request with a body.
    pub(super) reads_bodies: bool,
    /// Whether other requests than gRPC calls use HTTP/2, too.
    pub(super) prefers_http2: bool,
}

/// hyper's client retries a request on another connection only if it has not written any of it, so
/// the backend never gets one twice.
pub(super) struct Upstream {
    origin: Origin,
    options: Options,
    outage: Outage,
    http2: Pool,
    pooled: Client<HttpsConnector<HttpConnector>, RequestBody>,
    unpooled: Client<HttpsConnector<HttpConnector>, RequestBody>,
}

impl Upstream {
    /// `ca`: a PEM file with the certificate authorities for an `https` origin.
    pub(super) fn new(origin: Origin, ca: Option<&Path>, options: Options) -> Result<Self> {
        let roots = trusted_roots(&origin, ca)?;
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();

        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));

        let mut http2_tls = tls.clone();
        http2_tls.alpn_protocols = vec![b"h2".to_vec()];
        let Origin { scheme, authority } = origin.clone();
        let address = Uri::builder().scheme(scheme).authority(authority).path_and_query("/");
        let http2 = Pool::new(address.build()?, HttpsConnector::from((tcp.clone(), http2_tls)));

        let connector = HttpsConnectorBuilder::new().with_tls_config(tls);
        let connector = connector.https_or_http().enable_http1().wrap_connector(tcp);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.set_host(false).pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let pooled = builder.build(connector.clone());
        let unpooled = builder.pool_max_idle_per_host(0).build(connector);

        let outage = Outage::with_recovery_time("backend", "the backend".into(), RECOVERY_TIME);
        Ok(Self { origin, options, outage, http2, pooled, unpooled })
    }

    /// Sends a request once, and returns the response as soon as its headers have arrived. It never
    /// follows a redirect. The status is 101 only if the backend has accepted the request's
    /// WebSocket.
    pub(super) async fn send(
        &self,
        request: Prepared,
        connection: Connection,
    ) -> Result<Response<ResponseBody>, Failure> {
        let is_http2 = request.is_grpc || self.options.prefers_http2 && request.upgrade.is_none();
        let sent = if is_http2 {
            self.exchange_http2(request, connection).await
        } else {
            self.exchange_http1(request, connection).await
        };
        let mut response = sent.map_err(|error| self.record_failure(&error, is_http2))?;

        self.outage.record_success();
        self.check_location(response.headers());
        // A backend's version must not end the client's keep-alive.
        *response.version_mut() = Version::HTTP_11;
        Ok(response)
    }

    /// Records an outage if the error suggests one, and decides whether the request was sent.
    fn record_failure(&self, error: &anyhow::Error, is_http2: bool) -> Failure {
        // If the client disconnects or stalls, the body that we send fails. hyper then resets the
        // stream, or reports a user error.
        let is_only_this_request = error.chain().any(|cause| {
            if is_http2 {
                cause.downcast_ref::<h2::Error>().is_some_and(h2::Error::is_reset)
            } else {
                cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_user)
            }
        });
        if !is_only_this_request {
            self.outage.record_failure(format_args!("{error:#}"));
        }

        // Connecting includes the TLS handshake.
        let is_unsent = error.is::<NotConnected>()
            || error.downcast_ref::<legacy::Error>().is_some_and(legacy::Error::is_connect);
        if is_unsent {
            Failure::NotSent("the proxy cannot connect to the backend")
        } else {
            Failure::NoResponse
        }
    }

    /// Warns once if the backend sends clients to its own address.
    fn check_location(&self, headers: &HeaderMap) {
        static WARNING: Once = Once::new();
        let location = headers.get(LOCATION).and_then(|url| Uri::try_from(url.as_bytes()).ok());
        if location.is_some_and(|url| url.authority() == Some(&self.origin.authority)) {
            WARNING.call_once(|| {
                tracing::warn!(
                    "a Location header leads clients around the proxy: set the backend's public \
                     URL to the proxy's, or use --keep-host"
                );
            });
        }
    }

    async fn exchange_http2(
        &self,
        Prepared { method, target, mut headers, body, .. }: Prepared,
        connection: Connection,
    ) -> Result<Response<ResponseBody>> {
        // The backend gets the checked host once, as `:authority`.
        let host = headers.remove(HOST).context("the request has no host")?;
        let uri = Uri::builder().scheme(self.origin.scheme.clone()).authority(host.as_bytes());
        let uri = uri.path_and_query(target).build()?;
        headers.remove(TRANSFER_ENCODING);
        // gRPC servers take this as proof that a proxy passes trailers.
        headers.insert(TE, HeaderValue::from_static("trailers"));
        let request = Request::builder().version(Version::HTTP_2).method(method).uri(uri);
        let mut request = request.body(body)?;
        *request.headers_mut() = headers;

        let (mut response, lease) = self.http2.send(request, connection).await?;
        remove_hop_by_hop(response.headers_mut());
        Ok(response.map(|body| ResponseBody::new(body, Some(lease))))
    }

    async fn exchange_http1(
        &self,
        Prepared { method, target, mut headers, body, upgrade, .. }: Prepared,
        connection: Connection,
    ) -> Result<Response<ResponseBody>> {
        let option = if upgrade.is_some() {
            // If it refuses, the backend may no longer read HTTP on this connection.
            Some("upgrade")
        } else {
            // A backend that responds without reading a body would take it for the next request.
            (!body.is_end_stream() && !self.options.reads_bodies).then_some("close")
        };
        headers.extend(option.map(|option| (CONNECTION, HeaderValue::from_static(option))));
        let client = match (connection, option) {
            (Connection::Pooled, None) => &self.pooled,
            (Connection::New, _) | (_, Some(_)) => &self.unpooled,
        };
        let Origin { scheme, authority } = self.origin.clone();
        let uri = Uri::builder().scheme(scheme).authority(authority).path_and_query(target);
        let mut request = Request::builder().method(method).uri(uri.build()?).body(body)?;
        *request.headers_mut() = headers;

        let mut response = client.request(request).await?;
        let protocol = if upgrade.is_some() { websocket_upgrade(response.headers()) } else { None };
        remove_hop_by_hop(response.headers_mut());
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let protocol = protocol.context("it switched to a protocol that was not requested")?;
            response.headers_mut().insert(UPGRADE, protocol);
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        }
        Ok(response.map(|body| ResponseBody::new(body, None)))
    }
}

fn trusted_roots(origin: &Origin, ca: Option<&Path>) -> Result<RootCertStore> {
    Ok(match (origin.scheme == Scheme::HTTPS, ca) {
        (false, None) => RootCertStore::empty(),
        (false, Some(_)) => bail!("--to-ca needs an https:// URL in --to"),
        (true, None) => pem::system_roots().map_err(|why| anyhow!("{why}; set --to-ca"))?,
        (true, Some(file)) => {
            let name = file.display();
            let text = fs::read(file).with_context(|| format!("cannot read --to-ca {name}"))?;
            pem::roots(&text).map_err(|why| anyhow!("--to-ca {name} {why}"))?
        }
    })
}
