//! The options that name the authority and the credential, and the connection that they open.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use approval_api::escape::Visible;
use approval_client::{ConfigError, Gate, Token, is_loopback, is_misplaced_token};
use clap::{Args, builder::NonEmptyStringValueParser};
use http::Uri;

use super::{Authority, CALL_TIMEOUT};
use crate::{
    environment,
    exit::{CommandFailure, Exit},
    github_token,
    login::stored,
    namespace_option::NamespaceParser,
    output::{Output, print_stderr},
};

const AGENT_NEEDS_TOKEN: &str = "--token-file is required: the agent needs its own requester token";

/// The options of all commands that call the authority.
#[derive(Args)]
pub(crate) struct CommonArgs {
    /// The output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}

/// The authority and the credential.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// The authority's URL, such as https://approvals.example.com:50051
    #[arg(
        long,
        value_name = "URL",
        env = "APPROVAL_AUTHORITY_SERVER",
        default_value = "127.0.0.1:50051"
    )]
    server: String,
    /// The namespace, if the authority serves several organisations
    #[arg(
        long,
        value_name = "NAME",
        env = "APPROVAL_AUTHORITY_NAMESPACE",
        value_parser = NamespaceParser,
        default_value = "",
        hide_default_value = true
    )]
    namespace: String,
    /// A file that contains your token. Or set APPROVAL_AUTHORITY_TOKEN to the token itself
    /// [default: the token from `login`]
    #[arg(
        long,
        value_name = "FILE",
        env = "APPROVAL_AUTHORITY_TOKEN_FILE",
        hide_env_values = true
    )]
    token_file: Option<PathBuf>,
    /// In GitHub Actions, use the job's own OIDC token for this audience instead of any other
    /// token, and keep renewing it. The job needs the permission `id-token: write`
    #[arg(
        long,
        value_name = "AUDIENCE",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with = "cert"
    )]
    github_oidc: Option<String>,
    /// The CA certificates that verify the server, in PEM [default: the system's]
    #[arg(long, value_name = "FILE", env = "APPROVAL_AUTHORITY_CA")]
    ca: Option<PathBuf>,
    /// A client certificate in PEM, instead of a token.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The client certificate's private key, in PEM.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Allow an http:// URL to another machine, for a service mesh that encrypts the connection.
    #[arg(long)]
    allow_plaintext: bool,
}

impl ConnectionArgs {
    /// Takes the namespace of `old`, unless this connection names its own.
    pub(crate) fn or_namespace_of(self, old: Self) -> Self {
        if self.namespace.is_empty() { Self { namespace: old.namespace, ..self } } else { self }
    }

    /// Like [`open`](Self::open), but never with a person's login, which may be an approver's.
    pub async fn open_for_agent(self) -> Result<Authority, CommandFailure> {
        let has_option =
            self.token_file.is_some() || self.cert.is_some() || self.github_oidc.is_some();
        if !has_option && environment::token().is_none() {
            return Err(CommandFailure::new(Exit::Usage, AGENT_NEEDS_TOKEN));
        }
        self.open().await
    }

    /// Where [`open`](Self::open) takes the credential from.
    pub(crate) fn credential_source(&self) -> String {
        if self.github_oidc.is_some() {
            return "the GitHub job's token".to_owned();
        }
        match (&self.cert, &self.token_file, environment::token()) {
            (Some(file), _, _) => format!("the certificate {}", file.display()),
            (None, Some(file), _) => format!("the token in {}", file.display()),
            (None, None, Some(_)) => "the token in APPROVAL_AUTHORITY_TOKEN".to_owned(),
            (None, None, None) => "your login".to_owned(),
        }
    }

    /// The same options as command-line arguments, for a process with another directory and
    /// environment. Fails without a credential file, because the default is a person's login.
    pub(crate) fn to_arguments(&self) -> Result<Vec<String>, CommandFailure> {
        if self.token_file.is_none() && self.cert.is_none() && self.github_oidc.is_none() {
            return Err(CommandFailure::new(Exit::Usage, AGENT_NEEDS_TOKEN));
        }
        if let Some(file) = &self.token_file {
            refuse_token_as_path(file)?;
        }
        if is_misplaced_token(Path::new(&self.server)) {
            let why = "the value of --server looks like a token: pass the server's URL";
            return Err(CommandFailure::new(Exit::Usage, why));
        }

        let mut arguments = vec![format!("--server={}", url(&self.server))];
        if !self.namespace.is_empty() {
            arguments.push(format!("--namespace={}", self.namespace));
        }
        arguments.extend(self.github_oidc.iter().map(|name| format!("--github-oidc={name}")));
        let token_file = if self.cert.is_none() { self.token_file.as_ref() } else { None };
        for (name, file) in [
            ("--token-file", token_file),
            ("--ca", self.ca.as_ref()),
            ("--cert", self.cert.as_ref()),
            ("--key", self.key.as_ref()),
        ] {
            if let Some(file) = file {
                arguments.push(format!("{name}={}", std::path::absolute(file)?.display()));
            }
        }
        arguments.extend(self.allow_plaintext.then(|| "--allow-plaintext".to_owned()));
        Ok(arguments)
    }

    /// Prepares the connection. Nothing is sent yet.
    pub async fn open(self) -> Result<Authority, CommandFailure> {
        let server = url(&self.server);
        let mut gate = Gate::builder(&server).deadline(CALL_TIMEOUT);
        if self.allow_plaintext {
            gate = gate.allow_plaintext();
        }
        if let Some(ca) = self.ca {
            gate = gate.ca_file(ca);
        }

        let token = match (self.github_oidc, self.token_file, environment::token()) {
            // A token from the environment may belong to another deployment.
            _ if self.cert.is_some() => None,
            (Some(audience), _, _) => Some(github_token::open(&audience).await?),
            (None, Some(file), _) => Some(open(file).await?),
            (None, None, Some(token)) => Some(
                Token::fixed(&token)
                    .map_err(|problem| credential(format!("APPROVAL_AUTHORITY_TOKEN {problem}")))?,
            ),
            (None, None, None) => Some(open(stored::token_file()?).await?),
        };
        if let Some(token) = token {
            gate = gate.token(token);
        }
        if let (Some(certificate), Some(key)) = (self.cert, self.key) {
            gate = gate.identity_files(certificate, key);
        }

        let gate = gate.connect().await.map_err(|error| match error {
            // The gate's message names a method of its builder, not the option.
            ConfigError::Plaintext { url } => CommandFailure::new(
                Exit::Usage,
                format!(
                    "{url}: is a remote address without TLS; use https, or set --allow-plaintext"
                ),
            ),
            error => CommandFailure::new(Exit::Usage, error),
        })?;
        Ok(Authority { gate, server, namespace: self.namespace })
    }
}

/// Parses a URL, whose scheme can be omitted.
fn url(server: &str) -> String {
    if server.contains("://") {
        return server.to_owned();
    }
    let https = format!("https://{server}");
    let uri = https.parse::<Uri>().ok();
    match uri.as_ref().and_then(Uri::host) {
        Some(host) if is_loopback(host) => format!("http://{server}"),
        _ => https,
    }
}

fn credential(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Credential, why)
}

fn refuse_token_as_path(file: &Path) -> Result<(), CommandFailure> {
    if is_misplaced_token(file) {
        return Err(credential(
            "the value of --token-file looks like a token: pass a file's path, or set \
             APPROVAL_AUTHORITY_TOKEN to the token",
        ));
    }
    Ok(())
}

async fn open(file: PathBuf) -> Result<Token, CommandFailure> {
    refuse_token_as_path(&file)?;
    if fs::metadata(&file).is_ok_and(|about| is_open_to_others(about.mode())) {
        let file = Visible(&file.display().to_string()).to_string();
        print_stderr(&format!(
            "approvalctl: warning: other users can read or change your token: chmod 600 {file}"
        ));
    }
    Token::open(file).await.map_err(credential)
}

/// Whether a file's mode lets other users read or write it.
fn is_open_to_others(mode: u32) -> bool {
    mode & 0o006 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_defaults_to_http_only_for_loopback() {
        for (server, expected) in [
            ("127.0.0.1:50051", "http://127.0.0.1:50051"),
            ("[::1]:50051", "http://[::1]:50051"),
            ("localhost:50051", "http://localhost:50051"),
            ("approvals:50051", "https://approvals:50051"),
            ("10.0.0.1:50051", "https://10.0.0.1:50051"),
            ("http://approvals:50051", "http://approvals:50051"),
            ("https://127.0.0.1:50051", "https://127.0.0.1:50051"),
        ] {
            assert_eq!(url(server), expected);
        }
    }
}
