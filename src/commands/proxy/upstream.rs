//! The connections to the backend: HTTP/1.1, with or without TLS.

use std::{fs, path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, bail};
use http::{
    Request, Response, StatusCode, Uri, Version,
    uri::{Authority, Scheme},
};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};

use super::{
    body::RequestBody,
    request::{Prepared, remove_hop_by_hop},
};
use crate::pem;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Shorter than the 5 s after which Node.js, uvicorn and Apache close an idle connection. A request
/// that races with their close fails, and is not retried.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// TCP probes find a backend that has vanished, because a response has no timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// A backend's URL. It has no path, because paths are never rewritten.
#[derive(Clone)]
pub(super) struct Origin {
    scheme: Scheme,
    authority: Authority,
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

/// Whether a request may use a connection that an earlier one has left open.
#[derive(Clone, Copy)]
pub(super) enum Connection {
    Pooled,
    /// An approval must not be lost on a connection that the backend is about to close.
    New,
}

/// hyper's client retries a request on another connection only if it has not written any of it, so
/// the backend never gets one twice.
pub(super) struct Upstream {
    origin: Origin,
    pooled: Client<HttpsConnector<HttpConnector>, RequestBody>,
    unpooled: Client<HttpsConnector<HttpConnector>, RequestBody>,
}

impl Upstream {
    /// `ca`: a PEM file with the certificate authorities for an `https` origin.
    pub(super) fn new(origin: Origin, ca: Option<&Path>) -> Result<Self> {
        let roots = match (origin.scheme == Scheme::HTTPS, ca) {
            (false, None) => RootCertStore::empty(),
            (false, Some(_)) => bail!("--to-ca needs an https:// URL in --to"),
            (true, None) => pem::system_roots().map_err(|why| anyhow!("{why}; set --to-ca"))?,
            (true, Some(file)) => {
                let name = file.display();
                let text = fs::read(file).with_context(|| format!("cannot read --to-ca {name}"))?;
                pem::roots(&text).map_err(|why| anyhow!("--to-ca {name} {why}"))?
            }
        };
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls);
        let connector = connector.https_or_http().enable_http1().wrap_connector(tcp);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.set_host(false).pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let pooled = builder.build(connector.clone());
        let unpooled = builder.pool_max_idle_per_host(0).build(connector);
        Ok(Self { origin, pooled, unpooled })
    }

    /// Sends a request once, and returns the response as soon as its headers have arrived.
    pub(super) async fn send(
        &self,
        Prepared { method, target, headers, body, .. }: Prepared,
        connection: Connection,
    ) -> Result<Response<Incoming>> {
        let Origin { scheme, authority } = self.origin.clone();
        let uri = Uri::builder().scheme(scheme).authority(authority).path_and_query(target);
        let mut request = Request::builder().method(method).uri(uri.build()?).body(body)?;
        *request.headers_mut() = headers;
        let client = match connection {
            Connection::Pooled => &self.pooled,
            Connection::New => &self.unpooled,
        };
        let mut response = client.request(request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            bail!("the backend switched protocols although the request asked for no upgrade");
        }
        remove_hop_by_hop(response.headers_mut());
        // A backend that speaks HTTP/1.0 must not end the client's keep-alive.
        *response.version_mut() = Version::HTTP_11;
        Ok(response)
    }
}
