//! Signing in and out.
//!
//! The browser keeps the state of a login in a cookie, so any server can finish what another began.
//! `approval-authority login` begins one for a terminal: it keeps the verifier to itself, so the
//! code that the browser hands over is worth nothing to anybody else.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use approval_api::display::letters;
use askama::Template;
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use jiff::{SignedDuration, Timestamp};

use super::{
    oidc::{LoginError, Provider, challenge},
    session::{SESSION, key_hash, new_key, no_database, no_role},
};
use crate::{
    auth::{Credentials, Identity, permissions::ANYBODY},
    inbox::{
        Inbox,
        form::{Fields, Form},
        view::layout::{Layout, Problem, add_cookies, redirect, see_with, show},
    },
    store::sessions::{KeyHash, LIFETIME, Session},
};

/// Begins the names of the cookies of logins that have begun. Each has its own, so that people can
/// open several links before they log in.
const LOGIN: &str = "login-";

/// Most bytes of these cookies in a request. Servers and proxies limit its header.
const LOGINS: usize = 6_000;

/// Tolerated difference between the provider's clock and ours.
const LEEWAY: SignedDuration = SignedDuration::from_secs(30);

/// Longest time for a login, in seconds.
const LOGIN_SECONDS: u64 = 600;

/// Longest way back after a login, in bytes. It stands in the login's cookie, where each byte can
/// take three of the 4,096 (RFC 6265 section 6.1).
const WAY_BACK: usize = 1_300;

/// How people sign in.
pub enum Login {
    /// At an OpenID provider.
    Provider(Box<Provider>),
    /// By a link that `dev` prints.
    Link(Link),
}

/// A link that signs in the holder of a token, once.
pub struct Link {
    /// The hash of the link's key, until it is used.
    key: Mutex<Option<KeyHash>>,
    until: Instant,
    token: String,
}

impl Link {
    /// Makes a link for the holder of a token, and returns its path.
    pub fn new(token: String, life: Duration) -> (Self, String) {
        let key = new_key();
        let path = format!("/open?key={key}");
        (Self { key: Mutex::new(Some(key_hash(&key))), until: Instant::now() + life, token }, path)
    }

    /// Whether the key is right. It is right once.
    fn take(&self, key: &str) -> bool {
        let mut known = self.key.lock().unwrap_or_else(PoisonError::into_inner);
        let is_right = *known == Some(key_hash(key)) && Instant::now() < self.until;
        if is_right {
            *known = None;
        }
        is_right
    }
}

/// A login that has begun, in the browser's cookie.
struct Begun<'a> {
    state: &'a str,
    /// The verifier, or the port of a terminal that has it, and the challenge.
    verifier: &'a str,
    /// When it began.
    time: Timestamp,
    /// The page to show then.
    next: &'a str,
}

impl<'a> Begun<'a> {
    fn parse(cookie: &'a str) -> Option<Self> {
        let mut parts = cookie.splitn(4, '.');
        let (state, verifier) = (parts.next()?, parts.next()?);
        let time = Timestamp::from_second(parts.next()?.parse().ok()?).ok()?;
        Some(Self { state, verifier, time, next: parts.next()? })
    }
}

/// Starts the verifier's part of the cookie if a terminal has the verifier.
const PORT: &str = "port-";

pub(in crate::inbox) async fn begin(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    query: Fields,
) -> Result<Response, Problem> {
    let (verifier, next) = (new_key(), here(query.get("next")));
    let again = !query.get("again").is_empty();
    if !again && inbox.is_signed_in(&headers).await? {
        return Ok(redirect(next));
    }
    inbox.send_to_provider(&headers, &verifier, &challenge(&verifier), next, again).await
}

pub(in crate::inbox) async fn begin_terminal(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    query: Fields,
) -> Result<Response, Problem> {
    let (port, challenge) = (query.get("port").parse::<u16>(), query.get("challenge"));
    let is_challenge = challenge.len() == 43
        && challenge.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-' || c == b'_');
    let (Ok(port), true) = (port, is_challenge) else {
        let text = "Run approval-authority login again, and open the address that it prints.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "This address is incomplete", text));
    };
    let again = !query.get("again").is_empty();
    let verifier = format!("{PORT}{port}-{challenge}");
    inbox.send_to_provider(&headers, &verifier, challenge, "/", again).await
}

impl Inbox {
    async fn send_to_provider(
        &self,
        headers: &HeaderMap,
        verifier: &str,
        challenge: &str,
        next: &str,
        again: bool,
    ) -> Result<Response, Problem> {
        let provider = self.provider()?;
        let state = new_key();
        let access = self.service.access.borrow().clone();
        let url = provider.login_url(&state, challenge, again, &access).await.map_err(failed)?;
        let next: String = form_urlencoded::byte_serialize(next.as_bytes()).collect();
        let time = Timestamp::now().as_second();
        let login = format!("{state}.{verifier}.{time}.{next}");
        let mut cookies = vec![self.set_cookie(&cookie_of(&state), &login, LOGIN_SECONDS)];
        cookies.extend(self.old_logins(headers, LOGINS.saturating_sub(login.len())));
        Ok(see_with(url.as_str(), &cookies))
    }

    /// Deletes the cookies of the oldest logins, so that the others have at most so many bytes.
    fn old_logins(&self, headers: &HeaderMap, mut bytes: usize) -> Vec<String> {
        let mut logins = self.cookies(headers, LOGIN);
        logins.sort_by_key(|(_, login)| std::cmp::Reverse(Begun::parse(login).map(|one| one.time)));
        let is_old = |(_, login): &(&str, &str)| {
            bytes = bytes.saturating_sub(login.len());
            bytes == 0
        };
        let old = logins.into_iter().filter(is_old);
        old.map(|(name, _)| self.set_cookie(&format!("{LOGIN}{name}"), "", 0)).collect()
    }

    async fn is_signed_in(&self, headers: &HeaderMap) -> Result<bool, Problem> {
        let Some(key) = self.cookie(headers, SESSION) else { return Ok(false) };
        let session = self.sessions.session(&key_hash(key), false).await;
        Ok(session.map_err(no_database)?.is_some())
    }

    fn provider(&self) -> Result<&Provider, Problem> {
        match &self.login {
            Login::Provider(provider) => Ok(provider),
            Login::Link(_) => Err(no_link()),
        }
    }
}

fn no_link() -> Problem {
    let text = "Open the link that approval-authority dev has printed. It works once, within an hour. \
        Start dev again to get another.";
    Problem::new(StatusCode::UNAUTHORIZED, "You are not signed in", text)
}

#[derive(Template)]
#[template(path = "terminal.html")]
struct ForTerminal {
    layout: Layout,
    /// Where the terminal listens, with the code.
    link: String,
    /// The terminal shows the same letters.
    letters: String,
}

/// The provider leads people back here.
pub(in crate::inbox) async fn end(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    query: Fields,
) -> Result<Response, Problem> {
    let provider = inbox.provider()?;
    let begun = inbox.cookie(&headers, &cookie_of(query.get("state"))).and_then(Begun::parse);
    let Some(begun) = begun.filter(|begun| begun.state == query.get("state")) else {
        if inbox.is_signed_in(&headers).await? {
            return Ok(redirect("/"));
        }
        let text = "It took too long, or its link was opened in another browser.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "This login has ended", text));
    };
    let next =
        form_urlencoded::parse(begun.next.as_bytes()).next().map(|(next, _)| next.into_owned());
    let next = next.unwrap_or_default();
    let code = query.get("code");
    if code.is_empty() {
        // Some providers refuse a second login in the same browser.
        if inbox.is_signed_in(&headers).await? {
            return Ok(redirect(here(&next)));
        }
        // Such as access_denied (RFC 6749, section 4.1.2.1).
        let why = approval_api::escape::Visible(query.get("error")).to_string();
        return Err(Problem::new(StatusCode::FORBIDDEN, "The login was refused", why));
    }
    let terminal = begun.verifier.strip_prefix(PORT).and_then(|terminal| terminal.split_once('-'));
    if let Some((port, challenge)) = terminal {
        let code = provider.sealed(code).await.map_err(failed)?;
        let code: String = form_urlencoded::byte_serialize(code.as_bytes()).collect();
        let link = format!("http://127.0.0.1:{port}/?code={code}");
        let page = ForTerminal {
            layout: Layout::signed_out("Sign in a terminal"),
            link,
            letters: letters(challenge),
        };
        return Ok(show(StatusCode::OK, &page));
    }
    let access = inbox.service.access.borrow().clone();
    let logged_in = provider.redeem(code, begun.verifier, &access).await.map_err(failed)?;
    // The provider may have led back somebody who logged in there long ago.
    let is_fresh = logged_in.identity.login_time.is_some_and(|time| time >= begun.time - LEEWAY);
    let mut response = inbox.sign_in(logged_in.identity, here(&next), is_fresh, &headers).await?;
    add_cookies(&mut response, &[inbox.set_cookie(&cookie_of(begun.state), "", 0)]);
    Ok(response)
}

/// The name of the cookie of a login.
fn cookie_of(state: &str) -> String {
    let letters = state.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c));
    format!("{LOGIN}{}", letters.take(8).collect::<String>())
}

/// Gives a terminal the ID token for its code.
pub(in crate::inbox) async fn end_terminal(
    State(inbox): State<Arc<Inbox>>,
    Form(form): Form,
) -> Result<Response, Response> {
    let provider = inbox.provider().map_err(IntoResponse::into_response)?;
    let access = inbox.service.access.borrow().clone();
    let logged_in = match provider.unsealed(form.get("code")).await {
        Ok(code) => provider.redeem(code, form.get("verifier"), &access).await,
        Err(failure) => Err(failure),
    };
    match logged_in {
        Ok(logged_in) => Ok(logged_in.token.into_response()),
        Err(failure) => Err((StatusCode::BAD_GATEWAY, failure.to_string()).into_response()),
    }
}

/// Signs in by the link that `dev` has printed.
pub(in crate::inbox) async fn open_link(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    query: Fields,
) -> Result<Response, Problem> {
    let Login::Link(link) = &inbox.login else {
        return Err(Problem::new(StatusCode::NOT_FOUND, "There is no such page", ""));
    };
    if !link.take(query.get("key")) {
        return Err(no_link());
    }
    let (access, now) = (inbox.service.access.borrow().clone(), Timestamp::now());
    let shown = Credentials { bearer: Some(&link.token), certificate: None };
    let caller = access.authenticate(shown, ANYBODY, now).await.map_err(|error| {
        Problem::new(StatusCode::UNAUTHORIZED, "You are not signed in", error.to_string())
    })?;
    let identity = Identity {
        groups: caller.groups,
        login_time: Some(now),
        ..Identity::new(caller.principal, None)
    };
    inbox.sign_in(identity, "/", false, &headers).await
}

pub(in crate::inbox) async fn logout(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    inbox.end_session(&headers).await?;
    let cookie = inbox.set_cookie(SESSION, "", 0);
    let page = Problem::new(StatusCode::OK, "You are signed out", "You can close this page.");
    let mut response = page.into_response();
    add_cookies(&mut response, &[cookie]);
    Ok(response)
}

impl Inbox {
    /// Begins a session with a new key, and shows a page. `is_fresh`: the person has logged in for
    /// this page.
    async fn sign_in(
        &self,
        identity: Identity,
        next: &str,
        is_fresh: bool,
        headers: &HeaderMap,
    ) -> Result<Response, Problem> {
        self.end_session(headers).await?;
        let access = self.service.access.borrow().clone();
        let caller = access.signed_in(identity.clone(), Timestamp::now());
        let Identity { principal, groups, alias, may_approve, login_time, no_groups, .. } =
            identity;
        // The page of an approval may be for them all the same.
        let lacks_role = caller.is_ok_and(|caller| !caller.holds_any());
        if lacks_role && !next.starts_with("/approvals/") {
            tracing::info!(%principal, groups = groups.len(), no_groups, "no role on the inbox page");
            return Err(no_role(&principal, no_groups.as_deref()));
        }
        let key = new_key();
        let login_for = is_fresh.then(|| next.to_owned());
        let expire_time = Timestamp::now() + LIFETIME;
        let session =
            Session { principal, groups, alias, may_approve, login_time, login_for, expire_time };
        self.sessions.begin_session(&key_hash(&key), &session).await.map_err(no_database)?;
        let Session { principal, groups, .. } = &session;
        tracing::info!(%principal, groups = groups.len(), no_groups, "signed in to the inbox page");
        Ok(see_with(next, &[self.set_cookie(SESSION, &key, LIFETIME.as_secs())]))
    }

    async fn end_session(&self, headers: &HeaderMap) -> Result<(), Problem> {
        match self.cookie(headers, SESSION) {
            Some(key) => self.sessions.end_session(&key_hash(key)).await.map_err(no_database),
            None => Ok(()),
        }
    }
}

/// A path of this page that the login can remember. Others could lead people from the login to
/// another site.
fn here(next: &str) -> &str {
    let is_here = next.len() <= WAY_BACK
        && next.starts_with('/')
        && !next.starts_with("//")
        && !next.contains(['\\', '\r', '\n', '\t']);
    if is_here { next } else { "/" }
}

fn failed(failure: LoginError) -> Problem {
    // At `debug`, because anybody can cause it.
    tracing::debug!(%failure, "a login failed");
    Problem::new(StatusCode::BAD_GATEWAY, "The login did not work", format!("{failure}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_to_pages_of_this_site_only() {
        assert_eq!(here("/approvals/1?namespace=acme"), "/approvals/1?namespace=acme");
        for elsewhere in
            ["", "https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example"]
        {
            assert_eq!(here(elsewhere), "/", "{elsewhere:?}");
        }
        let many =
            format!("/review?{}", "approval=01a28571-6b3e-71c5-b7fe-506124a39a90&".repeat(99));
        assert_eq!(here(&many), "/", "no cookie has room for it");
    }

    #[test]
    fn a_link_works_once_and_not_for_ever() {
        let (link, path) = Link::new("token".to_owned(), Duration::from_secs(60));
        let key = path.strip_prefix("/open?key=").expect("a path");
        assert!(!link.take("another"));
        assert!(link.take(key));
        assert!(!link.take(key));
        let (late, path) = Link::new("token".to_owned(), Duration::ZERO);
        assert!(!late.take(path.strip_prefix("/open?key=").expect("a path")));
    }
}
