//! Validates the arguments of `init`. They end up in files and in commands to paste.

use std::fmt;

use approval_service::urls::{PublicUrl, is_secure_url};
use reqwest::Url;

const MAX_NAME_CHARS: usize = 32;

/// The subjects of the tokens that are not tied to a person.
pub(super) const BACKEND: &str = "backend";
pub(super) const VIEWER: &str = "viewer";

const AGENT_SUFFIX: &str = "-agent";

/// The name of an approver. It needs no quoting in a file name, in TOML or in a shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::commands) struct Approver(String);

impl Approver {
    pub(in crate::commands) fn parse(name: &str) -> Result<Self, String> {
        // With an `@`, `a@example.com-agent` would be the same person as `a@example.com`.
        let is_allowed =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c);
        if !name.starts_with(|c: char| c.is_ascii_lowercase())
            || name.len() > MAX_NAME_CHARS
            || !name.chars().all(is_allowed)
        {
            return Err(format!(
                "a name must start with a-z and have at most {MAX_NAME_CHARS} characters of \
                 a-z, 0-9, '.', '_' and '-'"
            ));
        }
        if name.ends_with(AGENT_SUFFIX) || [BACKEND, VIEWER].contains(&name) {
            return Err(format!(
                "{BACKEND}, {VIEWER} and names that end in {AGENT_SUFFIX} are reserved for tokens"
            ));
        }
        Ok(Self(name.to_owned()))
    }

    /// The subject of the token for this person's agent.
    pub(in crate::commands) fn agent(&self) -> String {
        format!("{}{AGENT_SUFFIX}", self.0)
    }
}

impl fmt::Display for Approver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Parses the address of a page on which passkeys work.
pub(in crate::commands) fn passkey_url(text: &str) -> Result<PublicUrl, String> {
    if Url::parse(text).is_ok_and(|url| url.has_host() && !is_secure_url(&url)) {
        return Err("browsers offer passkeys only over https, or on http://localhost".to_owned());
    }
    let url = PublicUrl::try_from(text.to_owned()).map_err(|why| format!("it {why}"))?;
    let host = url.passkey_host().map_err(|why| format!("it {why}"))?;
    if !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c)) {
        return Err("a host name can only contain letters, digits, '.' and '-'".to_owned());
    }
    Ok(url)
}

/// Parses the URL of an ntfy server. The error omits the URL, which can hold a token.
pub(super) fn ntfy_server(server: &str) -> Result<Url, &'static str> {
    let url = Url::parse(server).map_err(|_| "must be a URL, such as https://ntfy.sh")?;
    if !is_secure_url(&url) {
        return Err("must be an https URL, or an http URL on this machine");
    }
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
        return Err("must not include a topic, because init chooses random ones");
    }
    Ok(url)
}

/// An ntfy topic that nobody can guess.
pub(in crate::commands) fn random_topic() -> String {
    format!("approvals-{}", uuid::Uuid::new_v4().simple())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_that_cannot_carry_passkeys_is_refused_with_the_reason() {
        for url in
            ["https://approvals.example.com", "https://a.example:8443/", "http://localhost:81"]
        {
            assert!(passkey_url(url).is_ok(), "{url}");
        }

        for (url, reason) in [
            ("https://192.0.2.1", "IP address"),
            ("http://127.0.0.1:8080", "IP address"),
            ("https://[::1]", "IP address"),
            ("http://approvals.example.com", "only over https"),
            ("ftp://localhost", "only over https"),
            ("approvals.example.com", "must be a URL"),
            ("https://example.com/approvals", "without a path"),
            ("https://a{b}.example.com", "only contain letters"),
        ] {
            let error = passkey_url(url).expect_err(url);
            assert!(error.contains(reason), "{url}: {error}");
        }
    }

    #[test]
    fn name_that_could_mean_a_token_or_needs_quoting_is_refused() {
        for name in ["", "Alice", "a b", "../a", "-a", "a@example.com", "bob-agent", "backend"] {
            assert!(Approver::parse(name).is_err(), "{name}");
        }
    }

    #[test]
    fn ntfy_server_is_secure_and_has_no_topic() {
        assert!(ntfy_server("https://:tk_1@ntfy.example.com").is_ok());
        for refused in ["ntfy.sh", "http://ntfy.sh", "https://ntfy.sh/mine"] {
            assert!(ntfy_server(refused).is_err(), "{refused}");
        }
    }
}
