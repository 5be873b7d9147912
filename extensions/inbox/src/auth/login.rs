//! Signing in and out.
//!
//! The browser keeps the state of a login in a cookie, so any server can finish what another began.
//! `approvalctl login` starts a login for a terminal. It never shares the verifier, so the
//! code that the browser hands over is useless to anyone else.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use approval_display::confirmation_code;
use approval_service::extension::{
    auth::Identity,
    logins::{KeyHash, LIFETIME, Session},
};
use askama::Template;
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde::Deserialize;
use uuid::Uuid;

use super::{
    oidc::{LoginError, OidcProvider, challenge},
    passkeys::Passkeys,
    session::{SESSION_COOKIE, database_problem, key_hash, new_key, no_role},
};
use crate::{
    Inbox,
    form::{Posted, Query, Trimmed},
    view::layout::{Layout, Problem, add_cookies, redirect, redirect_with_cookies, render},
};

/// The name prefix of the cookies for pending logins. Each login has its own cookie, so that people
/// can open several links before they log in.
const LOGIN_COOKIE_PREFIX: &str = "login-";

/// The maximum total size of these cookies. Servers and proxies limit the size of request headers.
const MAX_LOGIN_COOKIE_BYTES: usize = 6_000;

/// Tolerated difference between the provider's clock and ours.
const CLOCK_LEEWAY: SignedDuration = SignedDuration::from_secs(30);

const LOGIN_TIMEOUT_SECS: u64 = 600;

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

/// A link that signs in the holder of a token, once.
pub struct OneTimeLink {
    /// The hash of the link's key, until it is used.
    key: Mutex<Option<KeyHash>>,
    deadline: Instant,
    token: String,
}

impl OneTimeLink {
    /// Creates a link for the holder of a token, and returns its path.
    pub fn new(token: String, ttl: Duration) -> (Self, String) {
        let key = new_key();
        let path = format!("/open?key={key}");
        (
            Self { key: Mutex::new(Some(key_hash(&key))), deadline: Instant::now() + ttl, token },
            path,
        )
    }

    /// Whether the key is correct. A key works only once.
    fn take(&self, key: &str) -> bool {
        let mut known = self.key.lock();
        let is_right = *known == Some(key_hash(key)) && Instant::now() < self.deadline;
        if is_right {
            *known = None;
        }
        is_right
    }
}

/// A login in progress, stored in the browser's cookie.
struct PendingLogin<'a> {
    state: &'a str,
    /// The verifier, or the port of a terminal that has it, and the challenge.
    verifier: &'a str,
    time: Timestamp,
    /// The page to show after the login.
    next: &'a str,
}

impl<'a> PendingLogin<'a> {
    fn parse(cookie: &'a str) -> Option<Self> {
        let mut parts = cookie.splitn(4, '.');
        let state = parts.next()?;
        let verifier = parts.next()?;
        let time = Timestamp::from_second(parts.next()?.parse().ok()?).ok()?;
        Some(Self { state, verifier, time, next: parts.next()? })
    }

    fn decoded_next(&self) -> String {
        let decoded = form_urlencoded::parse(self.next.as_bytes()).next();
        decoded.map(|(next, _)| next.into_owned()).unwrap_or_default()
    }

    /// The port and the challenge, if a terminal has started the login.
    fn terminal(&self) -> Option<(&'a str, &'a str)> {
        self.verifier.strip_prefix(TERMINAL_PREFIX)?.split_once('-')
    }
}

/// The prefix of the verifier field in the cookie if a terminal holds the verifier.
const TERMINAL_PREFIX: &str = "port-";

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

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TerminalQuery {
    /// Where the terminal listens for the code.
    port: Trimmed,
    challenge: Trimmed,
    /// Any value forces a new login.
    again: Trimmed,
}

pub(crate) async fn start_terminal_login(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<TerminalQuery>,
) -> Result<Response, Problem> {
    let port = query.port.parse::<u16>();
    let challenge = query.challenge.as_str();
    let is_challenge = challenge.len() == 43
        && challenge.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-' || c == b'_');
    let (Ok(port), true) = (port, is_challenge) else {
        let text = "Run approvalctl login again, and open the address that it prints.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "This link is incomplete", text));
    };

    let force_login = !query.again.is_empty();
    let verifier = format!("{TERMINAL_PREFIX}{port}-{challenge}");
    inbox.redirect_to_provider(&headers, &verifier, challenge, "/", force_login).await
}

impl Inbox {
    async fn redirect_to_provider(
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
        let time = Timestamp::now().as_second();
        let login = format!("{state}.{verifier}.{time}.{next}");
        let mut cookies =
            vec![self.set_cookie(&login_cookie_name(&state), &login, LOGIN_TIMEOUT_SECS)];
        cookies.extend(
            self.evict_old_logins(headers, MAX_LOGIN_COOKIE_BYTES.saturating_sub(login.len())),
        );
        Ok(redirect_with_cookies(url.as_str(), &cookies))
    }

    /// Deletes the cookies of the oldest logins, until the rest fit into `bytes`.
    fn evict_old_logins(&self, headers: &HeaderMap, mut bytes: usize) -> Vec<String> {
        let mut logins = self.cookies(headers, LOGIN_COOKIE_PREFIX);
        logins.sort_by_key(|(_, login)| {
            std::cmp::Reverse(PendingLogin::parse(login).map(|one| one.time))
        });

        let mut deletions = Vec::new();
        for (name, login) in logins {
            bytes = bytes.saturating_sub(login.len());
            if bytes == 0 {
                deletions.push(self.set_cookie(&format!("{LOGIN_COOKIE_PREFIX}{name}"), "", 0));
            }
        }
        deletions
    }

    pub(crate) async fn is_signed_in(&self, headers: &HeaderMap) -> Result<bool, Problem> {
        let Some(key) = self.cookie(headers, SESSION_COOKIE) else { return Ok(false) };
        Ok(self.session(&key_hash(key), false).await.map_err(database_problem)?.is_some())
    }

    fn provider(&self) -> Result<&OidcProvider, Problem> {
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

fn link_required() -> Problem {
    let text = "Open the link that approval-authority dev has printed. It works once, within an hour. \
        Start dev again to get another.";
    Problem::new(StatusCode::UNAUTHORIZED, "You are not signed in", text)
}

#[derive(Template)]
#[template(path = "terminal.html", whitespace = "minimize")]
struct TerminalPage {
    layout: Layout,
    /// Where the terminal listens, with the code.
    link: String,
    /// The terminal shows the same letters.
    letters: String,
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
    let pending =
        inbox.cookie(&headers, &login_cookie_name(&query.state)).and_then(PendingLogin::parse);
    let Some(pending) = pending.filter(|pending| pending.state == query.state.as_str()) else {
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
        return terminal_page(provider, code, port, challenge).await;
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
    add_cookies(&mut response, &[inbox.set_cookie(&login_cookie_name(pending.state), "", 0)]);
    Ok(response)
}

/// The page whose link hands the code to the terminal that started the login.
async fn terminal_page(
    provider: &OidcProvider,
    code: &str,
    port: &str,
    challenge: &str,
) -> Result<Response, Problem> {
    let code = provider.sign_code(code).await.map_err(login_problem)?;
    let code: String = form_urlencoded::byte_serialize(code.as_bytes()).collect();
    let link = format!("http://127.0.0.1:{port}/?code={code}");
    let page = TerminalPage {
        layout: Layout::signed_out("Sign in a terminal"),
        link,
        letters: confirmation_code(challenge),
    };
    Ok(render(StatusCode::OK, &page))
}

fn login_cookie_name(state: &str) -> String {
    let letters = state.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c));
    format!("{LOGIN_COOKIE_PREFIX}{}", letters.take(8).collect::<String>())
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TokenForm {
    code: Trimmed,
    verifier: Trimmed,
}

/// Gives a terminal the ID token for its code.
pub(crate) async fn issue_terminal_token(
    State(inbox): State<Arc<Inbox>>,
    Posted { form, .. }: Posted<TokenForm>,
) -> Result<Response, Response> {
    let provider = inbox.provider().map_err(IntoResponse::into_response)?;
    let issuers = inbox.sign_in.issuers();
    let logged_in = match provider.verify_code(&form.code).await {
        Ok(code) => provider.redeem(code, &form.verifier, &issuers).await,
        Err(failure) => Err(failure),
    };
    match logged_in {
        Ok(logged_in) => Ok(logged_in.token.into_response()),
        Err(failure) => Err((StatusCode::BAD_GATEWAY, failure.to_string()).into_response()),
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct LinkQuery {
    key: Trimmed,
}

/// Signs in with the link that `dev` has printed.
pub(crate) async fn open_link(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<LinkQuery>,
) -> Result<Response, Problem> {
    let LoginMethod::OneTimeLink(link) = &inbox.login else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "Page not found", ""));
    };
    if !link.take(&query.key) {
        return Err(link_required());
    }

    let now = Timestamp::now();
    let caller = inbox.sign_in.holder_of(&link.token, now).await.map_err(|error| {
        Problem::new(StatusCode::UNAUTHORIZED, "You are not signed in", error.to_string())
    })?;
    let identity = Identity {
        groups: caller.groups().to_vec(),
        login_time: Some(now),
        ..Identity::new(caller.principal().clone(), None)
    };
    inbox.begin_session(identity, None, "/", false, &headers).await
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

impl Inbox {
    /// Starts a session with a new key, and redirects to a page. `is_fresh` means that the person
    /// has just logged in for this page.
    pub(crate) async fn begin_session(
        &self,
        identity: Identity,
        passkey: Option<Uuid>,
        next: &str,
        is_fresh: bool,
        headers: &HeaderMap,
    ) -> Result<Response, Problem> {
        self.end_session(headers).await?;

        let caller = self.sign_in.caller(identity.clone(), passkey, Timestamp::now());
        let Identity {
            principal,
            groups,
            alias,
            may_approve,
            login_time,
            missing_groups_reason,
            ..
        } = identity;

        // Even without a role, they may be allowed to see an approval's page.
        let lacks_role = caller.is_ok_and(|caller| !caller.has_any_role());
        if lacks_role && !next.starts_with("/approvals/") {
            tracing::info!(%principal, groups = groups.len(), no_groups = missing_groups_reason, "no role on the inbox page");
            return Err(no_role(&principal, missing_groups_reason.as_deref()));
        }

        let key = new_key();
        let login_for = is_fresh.then(|| next.to_owned());
        let expire_time = Timestamp::now() + LIFETIME;
        let session = Session {
            principal,
            groups,
            alias,
            may_approve,
            login_time,
            login_for,
            passkey,
            expire_time,
        };
        self.logins.begin_session(&key_hash(&key), &session).await.map_err(database_problem)?;

        let Session { principal, groups, .. } = &session;
        tracing::info!(%principal, groups = groups.len(), no_groups = missing_groups_reason, "signed in to the inbox page");
        Ok(redirect_with_cookies(
            next,
            &[self.set_cookie(SESSION_COOKIE, &key, LIFETIME.as_secs())],
        ))
    }

    async fn end_session(&self, headers: &HeaderMap) -> Result<(), Problem> {
        match self.cookie(headers, SESSION_COOKIE) {
            Some(key) => self.logins.end_session(&key_hash(key)).await.map_err(database_problem),
            None => Ok(()),
        }
    }
}

/// A local path that is safe to return to after the login. Anything else could be an open redirect.
pub(crate) fn local_path(next: &str) -> &str {
    let is_local = next.len() <= MAX_RETURN_PATH_BYTES
        && next.starts_with('/')
        && !next.starts_with("//")
        && !next.contains(['\\', '\r', '\n', '\t']);
    if is_local { next } else { "/" }
}

fn login_problem(failure: LoginError) -> Problem {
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

    #[test]
    fn login_link_is_single_use_and_expires() {
        let (link, path) = OneTimeLink::new("token".to_owned(), Duration::from_secs(60));
        let key = path.strip_prefix("/open?key=").unwrap();
        assert!(!link.take("another"));
        assert!(link.take(key));
        assert!(!link.take(key));
        let (late, path) = OneTimeLink::new("token".to_owned(), Duration::ZERO);
        assert!(!late.take(path.strip_prefix("/open?key=").unwrap()));
    }
}
