//! `[inbox]`: the page on which people decide.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Result, anyhow, bail};
use approval_service::{
    extension::auth::PASSKEYS,
    urls::{PublicUrl, is_secure_url},
};
use reqwest::Url;
use serde::Deserialize;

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

impl InboxConfig {
    /// Whether people sign in with passkeys instead of an OpenID provider.
    pub fn has_passkeys(&self) -> bool {
        self.login == PASSKEYS
    }

    /// Resolves the path of the secret relative to `dir`.
    pub fn resolve_paths(self, dir: &Path) -> Self {
        let client_secret_file = self.client_secret_file.map(|file| dir.join(file));
        Self { client_secret_file, ..self }
    }

    /// Checks the values that depend on each other. `issuer` is the `iss` of the entry in
    /// `[auth.jwt]` that `login` names, if there is one.
    ///
    /// # Errors
    ///
    /// Names the key and the remedy.
    pub fn check(&self, issuer: Option<&str>) -> Result<()> {
        let Self { listen, allow_plaintext, login, client_id, scopes, .. } = self;
        if !listen.ip().is_loopback() && !allow_plaintext {
            bail!(
                "inbox.listen = {listen} would accept session cookies in plaintext from the \
                 network; run a TLS proxy on this machine, or set inbox.allow_plaintext = true \
                 if the network between them is private"
            );
        }

        if self.has_passkeys() {
            return self.check_passkeys();
        }

        let Some(issuer) = issuer else {
            bail!("inbox.login = {login:?} is neither {PASSKEYS:?} nor an issuer of auth.jwt");
        };
        if !Url::parse(issuer).is_ok_and(|issuer| is_secure_url(&issuer)) {
            bail!(
                "auth.jwt.{login}.issuer must be an https URL for inbox.login: the page sends its client secret there"
            );
        }
        if client_id.is_empty() {
            bail!("inbox.client_id is required with an OpenID provider");
        }
        if !scopes.iter().any(|scope| scope == "openid") {
            bail!("inbox.scopes must contain \"openid\"");
        }
        Ok(())
    }

    fn check_passkeys(&self) -> Result<()> {
        self.public_url.passkey_host().map_err(|why| anyhow!("inbox.public_url {why}"))?;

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
        bail!("remove {}: passkeys need no OpenID provider", set.join(" and "))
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
            let config: InboxConfig = toml::from_str(&text).unwrap();
            config.check(None).map_err(|why| why.to_string())
        };
        assert_eq!(check("https://approvals.example.com", ""), Ok(()));
        assert_eq!(check("http://localhost:8080", ""), Ok(()));
        for address in ["http://127.0.0.1:8080", "https://192.0.2.1", "https://[2001:db8::1]"] {
            assert!(check(address, "").expect_err(address).contains("IP address"));
        }
        let why = check("http://localhost", "client_id = 'a'\nscopes = []").unwrap_err();
        assert!(why.contains("inbox.client_id and inbox.scopes"), "{why}");
    }
}
