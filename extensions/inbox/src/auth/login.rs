//! Signing in and out in a browser.

use std::sync::Arc;

use askama::Template;
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use super::{
    oidc::{LoginError, OidcProvider, challenge},
    one_time_link::{OneTimeLink, link_required},
    passkeys::Passkeys,
    pending_login::PendingLogin,
    session::{SESSION_COOKIE, new_key},
    terminal,
};
use crate::{
    Inbox,
    form::{Query, Trimmed},
    view::layout::{Layout, Problem, add_cookies, redirect, redirect_with_cookies, render},
};

/// Tolerated difference between the provider's clock and ours.
const CLOCK_LEEWAY: SignedDuration = SignedDuration::from_secs(30);

/// The maximum length of the path to return to after a login. It is stored in the login's cookie,
/// where each byte can take three of the 4,096 allowed (RFC 6265 section 6.1).
const MAX_RETURN_PATH_BYTES: usize = 1_300;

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
}

pub(crate) async fn start_login(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<LoginQuery>,
) -> Result<Response, Problem> {
    let verifier = new_key();
    let next = local_path(&query.next);
    let force_login = !query.again.is_empty();
    if !force_login && inbox.is_signed_in(&headers).await? {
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
        let state = new_key();
        let issuers = self.sign_in.issuers();
        let url = provider
            .login_url(&state, challenge, force_login, &issuers)
            .await
            .map_err(login_problem)?;

        let next: String = form_urlencoded::byte_serialize(next.as_bytes()).collect();
        let login = PendingLogin { state: &state, verifier, time: Timestamp::now(), next: &next };
        let cookies = self.store_login(headers, &login);
        Ok(redirect_with_cookies(url.as_str(), &cookies))
    }

    pub(super) fn provider(&self) -> Result<&OidcProvider, Problem> {
        match &self.login {
            LoginMethod::OidcProvider(provider) => Ok(provider),
            LoginMethod::Passkeys(_) => {
                let text = "People sign in here with a passkey, which works only on this page.";
                Err(Problem::new(StatusCode::NOT_FOUND, "Terminals cannot sign in here", text))
            }
            LoginMethod::OneTimeLink(_) => Err(link_required()),
        }
    }
}

/// The provider's response (RFC 6749, section 4.1.2).
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct CallbackQuery {
    state: Trimmed,
    code: Trimmed,
    error: Trimmed,
}

/// The provider redirects people here after they log in.
pub(crate) async fn callback(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<CallbackQuery>,
) -> Result<Response, Problem> {
    let provider = inbox.provider()?;
    let Some(pending) = inbox.pending_login(&headers, &query.state) else {
        if inbox.is_signed_in(&headers).await? {
            return Ok(redirect("/"));
        }
        let text = "It took too long, or its link was opened in another browser.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "This sign-in has expired", text));
    };

    let next = pending.decoded_next();

    let code = query.code.as_str();
    if code.is_empty() {
        // Some providers refuse a second login in the same browser.
        if inbox.is_signed_in(&headers).await? {
            return Ok(redirect(local_path(&next)));
        }
        // Such as access_denied (RFC 6749, section 4.1.2.1).
        let why = approval_api::escape::Visible(query.error.as_str()).to_string();
        return Err(Problem::new(StatusCode::FORBIDDEN, "Sign-in was refused", why));
    }

    if let Some((port, challenge)) = pending.terminal() {
        return terminal::page(provider, code, port, challenge).await;
    }

    let issuers = inbox.sign_in.issuers();
    let logged_in =
        provider.redeem(code, pending.verifier, &issuers).await.map_err(login_problem)?;
    // The provider may have redirected a user whose login there is old.
    let is_fresh =
        logged_in.identity.login_time.is_some_and(|time| time >= pending.time - CLOCK_LEEWAY);

    let mut response = inbox
        .begin_session(logged_in.identity, None, local_path(&next), is_fresh, &headers)
        .await?;
    add_cookies(&mut response, &[inbox.forget_login(&pending)]);
    Ok(response)
}

pub(crate) async fn logout(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    inbox.end_session(&headers).await?;
    let cookie = inbox.set_cookie(SESSION_COOKIE, "", 0);
    let page = Problem::new(StatusCode::OK, "You are signed out", "You can close this page.");
    let mut response = page.into_response();
    add_cookies(&mut response, &[cookie]);
    Ok(response)
}

/// The sign-in link that returns to `back` afterwards.
pub(crate) fn login_path(back: &str) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).append_pair("next", back).finish();
    format!("/login?{query}")
}

/// The path that signs a person in again, for a decision that needs a fresh login.
pub(crate) fn login_again_path(back: &str) -> String {
    format!("{}&again=1", login_path(back))
}

/// A local path that is safe to return to after the login. Anything else could be an open redirect.
pub(crate) fn local_path(next: &str) -> &str {
    let is_local = next.len() <= MAX_RETURN_PATH_BYTES
        && next.starts_with('/')
        && !next.starts_with("//")
        && !next.contains(['\\', '\r', '\n', '\t']);
    if is_local { next } else { "/" }
}

pub(super) fn login_problem(failure: LoginError) -> Problem {
    // At `debug`, because anyone can cause it.
    tracing::debug!(%failure, "a login failed");
    Problem::new(StatusCode::BAD_GATEWAY, "Sign-in failed", format!("{failure}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_redirects_only_to_local_paths() {
        assert_eq!(local_path("/approvals/1?namespace=acme"), "/approvals/1?namespace=acme");
        for elsewhere in
            ["", "https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example"]
        {
            assert_eq!(local_path(elsewhere), "/", "{elsewhere:?}");
        }
        let many =
            format!("/review?{}", "approval=01a28571-6b3e-71c5-b7fe-506124a39a90&".repeat(99));
        assert_eq!(local_path(&many), "/", "no cookie has room for it");
    }
}
