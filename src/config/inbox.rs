//! `[inbox]`: the page on which people decide.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use approval_engine::auth::PASSKEYS;
use reqwest::Url;
use serde::Deserialize;

use super::jwt::{JwtConfig, is_loopback};

/// `[inbox]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InboxConfig {
    /// The listen address, behind a proxy that terminates TLS.
    pub listen: SocketAddr,
    /// Allows plaintext on addresses other than loopback, for example if the proxy is on another
    /// machine of a private network.
    #[serde(default)]
    pub allow_plaintext: bool,
    /// The page's address for browsers, and for links in messages.
    pub public_url: PublicUrl,
    /// `passkeys`, or the issuer of `[auth.jwt]` at which people log in.
    pub login: String,
    /// The page's client id at that issuer. Empty with passkeys.
    #[serde(default)]
    pub client_id: String,
    /// A file with the client's secret. `None` if the issuer asks for none.
    pub client_secret_file: Option<PathBuf>,
    /// The OAuth scopes to request. They determine which claims the ID token has.
    #[serde(default = "default_scopes")]
    pub scopes: Vec<String>,
}

fn default_scopes() -> Vec<String> {
    ["openid", "email", "profile"].map(str::to_owned).to_vec()
}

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

    /// The host name to which passkeys are bound. The error says why the URL cannot have passkeys.
    pub(crate) fn passkey_host(&self) -> Result<&str, &'static str> {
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

/// Whether traffic to a URL is safe from eavesdropping and tampering on the network.
pub fn is_secure_url(url: &Url) -> bool {
    url.scheme() == "https" || url.scheme() == "http" && is_loopback(url)
}

impl InboxConfig {
    /// Whether people sign in with passkeys instead of an OpenID provider.
    pub fn has_passkeys(&self) -> bool {
        self.login == PASSKEYS
    }

    /// Resolves the path of the secret relative to `dir`.
    pub(super) fn resolve_paths(self, dir: &Path) -> Self {
        let client_secret_file = self.client_secret_file.map(|file| dir.join(file));
        Self { client_secret_file, ..self }
    }

    /// Checks the values that depend on each other. `issuers` are those of `[auth.jwt]`.
    pub(super) fn check(&self, issuers: &BTreeMap<String, JwtConfig>) -> Result<(), String> {
        let Self { listen, allow_plaintext, login, client_id, scopes, .. } = self;
        if !listen.ip().is_loopback() && !allow_plaintext {
            return Err(format!(
                "inbox.listen = {listen} would accept session cookies in plaintext from the \
                 network; run a TLS proxy on this machine, or set inbox.allow_plaintext = true \
                 if the network between them is private"
            ));
        }
        if self.has_passkeys() {
            return self.check_passkeys();
        }
        let Some(JwtConfig { issuer, .. }) = issuers.get(login) else {
            return Err(format!(
                "inbox.login = {login:?} is neither {PASSKEYS:?} nor an issuer of auth.jwt"
            ));
        };
        if !Url::parse(issuer).is_ok_and(|issuer| is_secure_url(&issuer)) {
            return Err(format!(
                "auth.jwt.{login}.issuer must be an https URL for inbox.login: the page sends its client secret there"
            ));
        }
        if client_id.is_empty() {
            return Err("inbox.client_id is required with an OpenID provider".to_owned());
        }
        if !scopes.iter().any(|scope| scope == "openid") {
            return Err("inbox.scopes must contain \"openid\"".to_owned());
        }
        Ok(())
    }

    fn check_passkeys(&self) -> Result<(), String> {
        self.public_url.passkey_host().map_err(|why| format!("inbox.public_url {why}"))?;
        let provider_keys = [
            ("inbox.client_id", !self.client_id.is_empty()),
            ("inbox.client_secret_file", self.client_secret_file.is_some()),
            ("inbox.scopes", self.scopes != default_scopes()),
        ];
        let set: Vec<&str> =
            provider_keys.into_iter().filter_map(|(key, is_set)| is_set.then_some(key)).collect();
        if set.is_empty() {
            return Ok(());
        }
        Err(format!("remove {}: passkeys need no OpenID provider", set.join(" and ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passkeys_need_a_host_name_and_no_provider() {
        let check = |url: &str, more: &str| {
            let text = format!(
                "listen = '127.0.0.1:8080'\nlogin = 'passkeys'\npublic_url = '{url}'\n{more}"
            );
            toml::from_str::<InboxConfig>(&text).expect("a section").check(&BTreeMap::new())
        };
        assert_eq!(check("https://approvals.example.com", ""), Ok(()));
        assert_eq!(check("http://localhost:8080", ""), Ok(()));
        for address in ["http://127.0.0.1:8080", "https://192.0.2.1", "https://[2001:db8::1]"] {
            assert!(check(address, "").expect_err(address).contains("IP address"));
        }
        let why = check("http://localhost", "client_id = 'a'\nscopes = []").expect_err("unused");
        assert!(why.contains("inbox.client_id and inbox.scopes"), "{why}");
    }

    #[test]
    fn the_public_url_is_an_origin_over_tls() {
        let url = |text: &str| PublicUrl::try_from(text.to_owned());
        let good = url("https://approvals.example.com/").expect("an origin");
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
