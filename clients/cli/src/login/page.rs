//! The inbox page that a person logs in to.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
};

use approval_client::is_loopback;
use reqwest::{Client, Url, redirect::Policy};

/// The page's origin, such as `https://approvals.example.com`. Plaintext only on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InboxOrigin(String);

impl InboxOrigin {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let url =
            Url::parse(text).map_err(|_| "must be a URL, such as https://approvals.example.com")?;
        let is_local = url.host_str().is_some_and(is_loopback);
        if url.scheme() != "https" && !(url.scheme() == "http" && is_local) {
            return Err("must be an https URL, because browsers send the session cookie to it");
        }
        let origin = url.origin().ascii_serialization();
        if url.as_str() != format!("{origin}/") {
            return Err("must be a scheme and a host, without a path");
        }
        Ok(Self(origin))
    }

    /// An HTTP client for this page, and for no other.
    pub(super) fn client(&self) -> reqwest::Result<Client> {
        let client = Client::builder()
            .redirect(Policy::none())
            // Some systems try ::1 first, where another local user may listen.
            .resolve("localhost", SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        // A local page needs no proxy and no certificates, which may not be installed.
        let is_local = self.0.starts_with("http:");
        if is_local { client.no_proxy().tls_certs_only([]) } else { client }.build()
    }
}

impl fmt::Display for InboxOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inbox_url_must_be_an_https_or_loopback_origin() {
        for (text, origin) in [
            ("https://approvals.example.com/", "https://approvals.example.com"),
            ("http://127.0.0.1:8080", "http://127.0.0.1:8080"),
        ] {
            assert_eq!(InboxOrigin::parse(text), Ok(InboxOrigin(origin.to_owned())));
        }
        for refused in [
            "approvals.example.com",
            "http://approvals.example.com",
            "https://approvals.example.com/inbox",
            "https://approvals.example.com/?a=b",
            "https://user@approvals.example.com",
            "file:///tmp",
        ] {
            assert!(InboxOrigin::parse(refused).is_err(), "{refused}");
        }
    }
}
