//! `login`, which signs a person in through the browser, and `logout`.
//!
//! The browser delivers a code. It is useless without the verifier, which this command keeps secret
//! until it exchanges both for the token (RFC 7636; RFC 8252, section 7.3).

use std::{
    io,
    process::{Command, Stdio},
    time::Duration,
};

use approval_api::escape::Sentence;
use approval_display::{LOGIN_WARNING_HEADER, confirmation_code};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use clap::Args;
use reqwest::{
    Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use uuid::Uuid;

use self::page::InboxOrigin;
use super::{
    environment,
    exit::{CommandFailure, Exit, root_cause},
    output::{plain, print_stderr, times},
};

mod browser;
mod page;
pub(super) mod stored;

/// The page asks its OpenID provider before it answers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Args)]
#[command(after_help = "\
Other commands use this login until it expires, unless you pass another credential.

Examples:
  approvalctl login https://approvals.example.com
  approvalctl login --again")]
pub struct Login {
    /// The URL of the inbox page [default: the URL of your last login]
    #[arg(value_name = "URL", value_parser = InboxOrigin::parse)]
    url: Option<InboxOrigin>,
    /// Log in again even if your browser has a session. Some decisions require a recent login
    #[arg(long)]
    again: bool,
}

impl Login {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let Some(page) = self.url.or_else(stored::page) else {
            let why = "the URL of the inbox page is required: `approvalctl login URL`";
            return Err(CommandFailure::new(Exit::Usage, why));
        };

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let verifier =
            [Uuid::new_v4(), Uuid::new_v4()].map(|part| part.simple().to_string()).concat();
        let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
        let again = if self.again { "&again=1" } else { "" };
        let url = format!("{page}/terminal?port={port}&challenge={challenge}{again}");
        let letters = confirmation_code(&challenge);
        check_login_url(&page, &url).await?;

        // Not wrapped, so that it can be copied.
        plain(&format!(
            "Log in at this address:\n\n{url}\n\nThe page must show these letters: {letters}\n\n\
             If your browser is on another computer, run this there first:\n\
             ssh -N -L {port}:127.0.0.1:{port} THIS_COMPUTER\n\n"
        ))?;
        open_in_browser(&url);

        let code = browser::code(listener).await;
        let Redeemed { token, warning } = redeem(&page, &code, &verifier).await?;
        stored::write(&page, &token)?;

        let until = times::moment(stored::expire_time(&token));
        plain(&format!("You are logged in until {until}.\n"))?;
        if let Some(warning) = warning {
            print_stderr(&format!("Warning: {}", Sentence(&warning)));
        }
        if let Some(variable) = environment::credential_variable() {
            print_stderr(&format!("{variable} is set and overrides this login: unset it"));
        }
        Ok(())
    }
}

#[derive(Args)]
#[command(after_help = "\
This deletes the token on this computer. A copy of it stays valid until it expires, and your browser stays signed in.

Examples:
  approvalctl logout")]
pub struct Logout {}

pub(super) fn log_out() -> Result<(), CommandFailure> {
    let was_logged_in = stored::remove()?;
    plain(if was_logged_in { "You are logged out.\n" } else { "You were not logged in.\n" })?;
    if let Some(variable) = environment::credential_variable() {
        print_stderr(&format!("{variable} is set, so commands still have a credential"));
    }
    Ok(())
}

/// Fails if the browser could never come back with a code, so that nobody waits in vain. Any status
/// but 404 passes, because a proxy in front of the page may ask for its own login.
async fn check_login_url(page: &InboxOrigin, url: &str) -> Result<(), CommandFailure> {
    let request = page.client().map_err(io::Error::other)?.get(url).timeout(REQUEST_TIMEOUT);
    let response = request.send().await.map_err(|error| cannot_reach(page, error))?;

    match (response.status(), warning(&response)) {
        (StatusCode::NOT_FOUND, Some(why)) => Err(refused(Sentence(&why))),
        (StatusCode::NOT_FOUND, None) => Err(refused(format_args!(
            "{page} has no login for terminals; check that it is the URL of the inbox page"
        ))),
        _ => Ok(()),
    }
}

/// Opens a page if this computer has a display. Errors are ignored, because the user can open it
/// manually.
fn open_in_browser(url: &str) {
    if environment::has_display() {
        let mut command = Command::new(environment::URL_OPENER);
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // Ctrl-C in this terminal does not close the browser.
        let _ = std::os::unix::process::CommandExt::process_group(&mut command, 0).spawn();
    }
}

struct Redeemed {
    token: String,
    /// Why the token cannot approve all that its holder's role allows.
    warning: Option<String>,
}

/// Exchanges the code for the ID token.
async fn redeem(
    page: &InboxOrigin,
    code: &str,
    verifier: &str,
) -> Result<Redeemed, CommandFailure> {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("code", code).append_pair("verifier", verifier);
    let request = page
        .client()
        .map_err(io::Error::other)?
        .post(format!("{page}/token"))
        .timeout(REQUEST_TIMEOUT)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(form.finish());

    let response = request.send().await.map_err(|error| cannot_reach(page, error))?;
    let status = response.status();
    let kind = response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_text = kind.is_some_and(|kind| kind.starts_with(b"text/plain"));
    let warning = warning(&response);
    let text = response.text().await.map_err(|error| cannot_reach(page, error))?;

    match (is_text, status.is_success()) {
        (true, true) => Ok(Redeemed { token: text, warning }),
        (true, false) => Err(refused(Sentence(&text))),
        (false, _) => Err(refused(format_args!("{page}/token returned {status}"))),
    }
}

fn warning(response: &Response) -> Option<String> {
    Some(response.headers().get(LOGIN_WARNING_HEADER)?.to_str().ok()?.to_owned())
}

fn cannot_reach(page: &InboxOrigin, error: reqwest::Error) -> CommandFailure {
    let why = root_cause(&error).unwrap_or_else(|| error.to_string());
    let why = format!("{page} cannot be reached: {}", Sentence(&why));
    CommandFailure::new(Exit::TryAgain, why)
}

fn refused(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Credential, format!("login failed: {why}"))
}
