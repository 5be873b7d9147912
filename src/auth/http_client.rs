//! The HTTP client for the URLs of the configuration: keys of issuers, logins, and notifications.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use reqwest::{Client, Url, redirect};

/// For one request, from the DNS lookup to the last byte.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A client for a URL of the configuration.
pub fn new(url: &Url) -> reqwest::Result<Client> {
    let client = Client::builder()
        .timeout(REQUEST_TIMEOUT)
        // The operator named this URL and no other.
        .redirect(redirect::Policy::none())
        // Some systems try ::1 first, where another local user may listen.
        .resolve("localhost", SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
        .user_agent(concat!(env!("CARGO_PKG_NAME"), "/", env!("CARGO_PKG_VERSION")));
    match url.scheme() {
        // The URL is on this machine: no proxy, and no certificates, which may be missing here.
        "http" => client.no_proxy().tls_certs_only([]),
        _ => client,
    }
    .build()
}
