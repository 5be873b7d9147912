//! Signing in and out in a browser.

use std::{sync::Arc, time::Duration};

use askama::Template;
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use serde::Deserialize;
use tokio::time::timeout;

use super::{
    links::{local_path, login_path, renew_login_path},
    oidc::{Freshness, LoginError, OidcProvider, challenge},
    one_time_link::{OneTimeLink, link_required},
    passkeys::Passkeys,
    pending_login::{CONFIRMATION_SUFFIX, PendingLogin},
    session::{SESSION_COOKIE, new_key},
};
use crate::{
    Inbox,
    form::{Query, Trimmed},
    view::layout::{Layout, Problem, add_cookies, redirect, redirect_with_cookies, render},
};

/// Set from a sign-out until the next login. The provider's own session is still open, so without
/// a prompt, the Back button would sign the person in again.
pub(super) const SIGNED_OUT_COOKIE: &str = "signed-out";

/// The longest that browsers keep a cookie (RFC 6265bis, section 5.5).
const SIGNED_OUT_SECS: u64 = 400 * 24 * 60 * 60;

/// Shorter than the timeout of all requests, whose page doesn't say that the session remains.
const SIGN_OUT_TIMEOUT: Duration = Duration::from_secs(10);

/// How people sign in.
pub enum LoginMethod {
    /// People sign in at an OpenID provider.
    OidcProvider(Box<OidcProvider>),
    /// People sign in with a passkey that an invitation has registered.
    Passkeys(Box<Passkeys>),
    /// People sign in with a link that `dev` prints.
    OneTimeLink(OneTimeLink),
}

#[derive(Template)]
#[template(path = "sign_in.html", whitespace = "minimize")]
struct PasskeyLoginPage<'a> {
    layout: Layout,
    /// The page to show after the login.
    next: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct LoginQuery {
    /// The page to show after the login.
    next: Trimmed,
    /// Any value forces a new login.
    again: Trimmed,
    /// Any value asks the provider even if there is a session, but without forcing a prompt.
    renew: Trimmed,
}

pub(crate) async fn start_login(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<LoginQuery>,
) -> Result<Response, Problem> {
    let verifier = new_key();
    let next = local_path(&query.next);
    let force_login = !query.again.is_empty();
    if !force_login && query.renew.is_empty() && inbox.is_signed_in(&headers).await? {
        return Ok(redirect(next));
    }

    if inbox.passkeys().is_some() {
        let page = PasskeyLoginPage { layout: Layout::signed_out("Sign in"), next };
        return Ok(render(StatusCode::OK, &page));
    }

    inbox.redirect_to_provider(&headers, &verifier, &challenge(&verifier), next, force_login).await
}

impl Inbox {
    pub(super) async fn redirect_to_provider(
        &self,
        headers: &HeaderMap,
        verifier: &str,
        challenge: &str,
        next: &str,
        force_login: bool,
    ) -> Result<Response, Problem> {
        let provider = self.provider()?;
        let has_confirmations = self.sign_in.policy().has_confirmations();
        let freshness = if force_login || self.cookie(headers, SIGNED_OUT_COOKIE).is_some() {
            Freshness::Prompt
        } else if has_confirmations {
            Freshness::ReportTime
        } else {
            Freshness::Any
        };

        let mut state = new_key();
        if force_login && has_confirmations && next != "/" {
            state += CONFIRMATION_SUFFIX;
        }
        let issuers = self.sign_in.issuers();
        let url = provider
            .login_url(&state, challenge, freshness, &issuers)
            .await
            .map_err(|failure| login_problem(&failure, login_path(next)))?;

        let next: String = form_urlencoded::byte_serialize(next.as_bytes()).collect();
        let login = PendingLogin { state: &state, verifier, time: Timestamp::now(), next: &next };
        let cookies = self.store_login(headers, &login);
        Ok(redirect_with_cookies(url.as_str(), &cookies))
    }

    /// A link that reads the person's groups from the provider again, and returns to `back`. `None`
    /// if people sign in another way.
    pub(super) fn group_update_link(&self, back: &str) -> Option<(&'static str, String)> {
        self.provider().ok()?;
        Some(("Joined a group? Sign in again", renew_login_path(back)))
    }

    pub(super) fn provider(&self) -> Result<&OidcProvider, Problem> {
        match &self.login {
            LoginMethod::OidcProvider(provider) => Ok(provider),
            LoginMethod::Passkeys(_) => {
                let text = "People sign in here with a passkey, which works only on this page.";
                Err(Problem::new(StatusCode::NOT_FOUND, "Page not found", text))
            }
            LoginMethod::OneTimeLink(_) => Err(link_required()),
        }
    }
}

pub(crate) async fn logout(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let ended = timeout(SIGN_OUT_TIMEOUT, inbox.end_session(&headers)).await;
    if !matches!(ended, Ok(Ok(()))) {
        let text = "Signing out failed, because the database is unavailable. Try again before you \
                    leave this device.";
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let problem = Problem::new(status, "You are still signed in", text);
        return Err(Problem { next: ("Back to inbox", "/".to_owned()), ..problem });
    }

    let mut cookies = vec![inbox.set_cookie(SESSION_COOKIE, "", 0)];
    if inbox.provider().is_ok() {
        cookies.push(inbox.set_cookie(SIGNED_OUT_COOKIE, "1", SIGNED_OUT_SECS));
        // A login that another tab has started would not prompt.
        cookies.extend(inbox.evict_old_logins(&headers, 0));
    }

    let page = Problem::new(StatusCode::OK, "You are signed out", "You can close this page.");
    let mut response = page.into_response();
    add_cookies(&mut response, &cookies);
    Ok(response)
}

/// `retry` is the path that starts the login again.
pub(super) fn login_problem(failure: &LoginError, retry: String) -> Problem {
    // At `debug`, because anyone can cause it.
    tracing::debug!(%failure, "a login failed");
    let problem = Problem::new(StatusCode::BAD_GATEWAY, "Sign-in failed", format!("{failure}."));
    Problem { next: ("Try again", retry), ..problem }
}
