//! `--backend-headers` and `--client-token-file`: the proxy holds the backend's credential, and its
//! clients have a token that works only here. Nothing in this module prints a value.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use approval_api::text_file;
use approval_client::is_misplaced_token;
use approval_routes::{changes_request, original_header};
use approval_runtime::{telemetry::outage::failing, token::TokenHash};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;

use super::headers::{HOP_BY_HOP, HOST_OVERRIDES, is_alias_of_any, remove_where};

/// The current contents of both files.
pub(super) struct Credentials {
    files: Files,
    current: watch::Sender<Secrets>,
}

pub(super) struct Files {
    pub(super) backend_headers: PathBuf,
    pub(super) client_token: PathBuf,
    /// The headers file must not set it.
    pub(super) user_header: Option<HeaderName>,
}

struct Secrets {
    names: Vec<HeaderName>,
    values: Vec<HeaderValue>,
    client_token: TokenHash,
}

impl Secrets {
    /// Whether a backend may take a client's header for one of these.
    fn replaces(&self, name: &str) -> bool {
        is_alias_of_any(name, &self.names) || is_alias_of_any(original_header(name), &self.names)
    }
}

impl Credentials {
    pub(super) fn load(files: Files) -> Result<Self> {
        Ok(Self { current: watch::Sender::new(files.read()?), files })
    }

    /// Changes nothing unless both files are valid.
    pub(super) fn reload(&self) {
        let secrets = self.files.read();
        failing("credential_reload").set(secrets.is_err().into());
        match secrets {
            Ok(secrets) => {
                self.current.send_replace(secrets);
                tracing::info!("reloaded the backend's headers and the client token");
            }
            Err(why) => tracing::error!("kept the old headers and client token: {why:#}"),
        }
    }

    /// Removes the client's versions of the backend's headers. Returns the client token if one of
    /// them contained it.
    pub(super) fn authenticate(&self, headers: &mut HeaderMap) -> Option<TokenHash> {
        let secrets = self.current.borrow();
        let is_known = (secrets.names.iter().flat_map(|name| headers.get_all(name)))
            .any(|value| has_token(value, secrets.client_token));
        remove_where(headers, |name| secrets.replaces(name));
        is_known.then_some(secrets.client_token)
    }

    /// Whether no reload has replaced this token.
    pub(super) fn is_current(&self, token: TokenHash) -> bool {
        self.current.borrow().client_token == token
    }

    pub(super) fn set_headers(&self, headers: &mut HeaderMap) {
        let secrets = self.current.borrow();
        // A reload may have added a name since the client was authenticated.
        remove_where(headers, |name| secrets.replaces(name));
        for (name, value) in secrets.names.iter().zip(&secrets.values) {
            headers.insert(name, value.clone());
        }
    }
}

/// Whether a value is the token, alone or as in `Bearer TOKEN`, `session=TOKEN`, or the user or the
/// password of Basic authentication.
fn has_token(value: &HeaderValue, token: TokenHash) -> bool {
    let Ok(value) = value.to_str() else { return false };
    let after_scheme = value.split_once(' ').map(|(_, rest)| rest);
    let after_name = value.split_once('=').map(|(_, rest)| rest);
    [after_scheme, Some(value), after_name].into_iter().flatten().any(|text| is_token(text, token))
        || decode_basic(value)
            .is_some_and(|pair| pair.splitn(2, ':').any(|text| is_token(text, token)))
}

fn is_token(text: &str, token: TokenHash) -> bool {
    TokenHash::of(text.trim()) == Some(token)
}

/// The `user:password` of Basic authentication.
fn decode_basic(value: &str) -> Option<String> {
    let (_, encoded) =
        value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()
}

impl Files {
    fn read(&self) -> Result<Secrets> {
        let headers = read_file("--backend-headers", &self.backend_headers)?;
        let (names, values) =
            parse_headers(&headers, self.user_header.as_ref()).map_err(|why| {
                anyhow!("--backend-headers {}: {why}", self.backend_headers.display())
            })?;

        let token = read_file("--client-token-file", &self.client_token)?;
        let token = token.trim();
        let file = self.client_token.display();
        let is_one_word = token.bytes().all(|byte| byte.is_ascii_graphic());
        let hash = if is_one_word { TokenHash::of(token) } else { None };
        let Some(client_token) = hash else {
            bail!("--client-token-file {file} must hold one token of at least 16 ASCII characters");
        };
        if values.iter().any(|value| has_token(value, client_token)) {
            bail!(
                "--client-token-file {file} holds the backend's credential; generate a new token"
            );
        }
        Ok(Secrets { names, values, client_token })
    }
}

/// Reads the file that a command-line option names.
fn read_file(option: &str, file: &Path) -> Result<String> {
    if is_misplaced_token(file) {
        bail!("the value of {option} looks like a token: put it in a file, and pass its path");
    }
    text_file::read(file).with_context(|| format!("cannot read {option} {}", file.display()))
}

/// Parses lines of `Name: value`. The error names every invalid line by its number.
fn parse_headers(
    text: &str,
    user_header: Option<&HeaderName>,
) -> Result<(Vec<HeaderName>, Vec<HeaderValue>), String> {
    let mut names = Vec::new();
    let mut values = Vec::new();
    let mut problems = Vec::new();
    let lines = (1..).zip(text.lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        match parse_header(line) {
            None => problems.push(format!("line {number} must have the form `Name: value`")),
            Some((name, _)) if is_reserved(name.as_str(), user_header) => {
                problems.push(format!("line {number} must not set {name}"));
            }
            Some((name, _)) if is_alias_of_any(name.as_str(), &names) => {
                problems.push(format!("line {number} repeats a header"));
            }
            Some((name, value)) => {
                names.push(name);
                values.push(value);
            }
        }
    }
    match (problems.is_empty(), names.is_empty()) {
        (false, _) => Err(problems.join("; ")),
        (true, true) => Err("the file lists no headers".to_owned()),
        (true, false) => Ok((names, values)),
    }
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':').filter(|(_, value)| !value.is_empty())?;
    Some((name.parse().ok()?, value.trim().parse().ok()?))
}

/// Whether the backend would get another request than the one that the authority has judged.
fn is_reserved(name: &str, user_header: Option<&HeaderName>) -> bool {
    changes_request(name)
        || is_alias_of_any(name, &["expect", "host"])
        || is_alias_of_any(name, &HOP_BY_HOP)
        || is_alias_of_any(name, &HOST_OVERRIDES)
        || is_alias_of_any(name, user_header.as_slice())
}
