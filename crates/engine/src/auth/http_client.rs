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
