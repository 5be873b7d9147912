//! The public address of the inbox, and the checks of configured URLs.

pub use approval_runtime::http_client::{is_loopback, is_secure_url};
use reqwest::Url;
use serde::Deserialize;

/// An origin without a path: `https://approvals.example.com`. Plaintext only on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicUrl(Url);

impl PublicUrl {
    /// The URL of a path, which begins with a slash.
    pub fn join(&self, path: &str) -> String {
        format!("{}{path}", self.0.origin().ascii_serialization())
    }

    pub fn url(&self) -> &Url {
        &self.0
    }

    /// The host name to which passkeys are bound.
    ///
    /// # Errors
    ///
    /// Says why the URL cannot have passkeys.
    pub fn passkey_host(&self) -> Result<&str, &'static str> {
        self.0.domain().ok_or(
            "must have a host name, because browsers do not create passkeys for an IP address; \
             on this machine, use http://localhost",
        )
    }
}

impl TryFrom<String> for PublicUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let url = Url::parse(&text)
            .map_err(|_| "must be a URL, such as https://approvals.example.com")?;
        if !is_secure_url(&url) || url.host_str().is_none() {
            return Err("must be an https URL, because browsers send the session cookie to it");
        }
        if url.path() != "/"
            || url.query().is_some()
            || url.fragment().is_some()
            || !url.username().is_empty()
        {
            return Err("must be a scheme and a host, without a path");
        }
        Ok(Self(url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_url_is_an_origin_over_tls() {
        let url = |text: &str| PublicUrl::try_from(text.to_owned());

        let good = url("https://approvals.example.com/").unwrap();
        assert_eq!(good.join("/approvals/1"), "https://approvals.example.com/approvals/1");

        let local = url("http://127.0.0.1:8080").expect("on this machine");
        assert_eq!(local.join("/"), "http://127.0.0.1:8080/");

        for refused in [
            "approvals.example.com",
            "http://approvals.example.com",
            "https://approvals.example.com/inbox",
            "https://approvals.example.com/?a=b",
            "https://user@approvals.example.com",
            "file:///tmp",
        ] {
            assert!(url(refused).is_err(), "{refused}");
        }
    }
}
