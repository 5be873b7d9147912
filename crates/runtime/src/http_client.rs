//! The HTTP client for configured URLs: issuer keys, logins and notifications.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use reqwest::{Client, Url, redirect};

/// Covers one request, from the DNS lookup to the last byte.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds a client for a URL that the operator configured. It has a timeout, and never redirects.
///
/// # Errors
///
/// If TLS cannot be set up.
pub fn new(url: &Url) -> reqwest::Result<Client> {
    let client = Client::builder()
        .timeout(REQUEST_TIMEOUT)
        // Only contact the URL that the operator configured.
        .redirect(redirect::Policy::none())
        // Some systems try ::1 first, where another local user may listen.
        .resolve("localhost", SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
        .user_agent(concat!("approval-authority/", env!("CARGO_PKG_VERSION")));
    match url.scheme() {
        // The URL is local, so use no proxy and no root certificates, which may not be installed.
        "http" => client.no_proxy().tls_certs_only([]),
        _ => client,
    }
    .build()
}

/// Whether traffic to a URL is safe from eavesdropping and tampering on the network.
pub fn is_secure_url(url: &Url) -> bool {
    url.scheme() == "https" || url.scheme() == "http" && is_loopback(url)
}

/// Whether a URL is on this machine.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<std::net::IpAddr>();
    address.map_or(host == "localhost", |address| address.is_loopback())
}
