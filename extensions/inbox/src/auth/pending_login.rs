//! Logins in progress. The browser keeps the state of each in a cookie, so any server can finish
//! what another began.

use axum::http::HeaderMap;
use jiff::{SignedDuration, Timestamp};

use super::links::{login_again_path, renew_login_path};
use crate::Inbox;

/// The name prefix of the cookies for pending logins. Each login has its own cookie, so that people
/// can open several links before they log in.
const LOGIN_COOKIE_PREFIX: &str = "login-";

/// The maximum total size of these cookies. Servers and proxies limit the size of request headers.
const MAX_LOGIN_COOKIE_BYTES: usize = 6_000;

const LOGIN_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// The cookie outlives its login, so that a late one can start over and still return to its link.
const LOGIN_COOKIE_SECS: u64 = 24 * 60 * 60;

/// Ends the state of a login that is meant to confirm a decision.
pub(super) const CONFIRMATION_SUFFIX: &str = "-confirm";

/// A login in progress, stored in the browser's cookie.
pub(super) struct PendingLogin<'a> {
    pub(super) state: &'a str,
    /// The verifier, or the port of a terminal that has it, and the challenge.
    pub(super) verifier: &'a str,
    pub(super) time: Timestamp,
    /// The page to show after the login.
    pub(super) next: &'a str,
}

impl<'a> PendingLogin<'a> {
    fn parse(cookie: &'a str) -> Option<Self> {
        let mut parts = cookie.splitn(4, '.');
        let state = parts.next()?;
        let verifier = parts.next()?;
        let time = Timestamp::from_second(parts.next()?.parse().ok()?).ok()?;
        Some(Self { state, verifier, time, next: parts.next()? })
    }

    pub(super) fn decoded_next(&self) -> String {
        let decoded = form_urlencoded::parse(self.next.as_bytes()).next();
        decoded.map(|(next, _)| next.into_owned()).unwrap_or_default()
    }

    pub(super) fn has_expired(&self, now: Timestamp) -> bool {
        now.duration_since(self.time) > LOGIN_TIMEOUT
    }

    pub(super) fn is_confirmation(&self) -> bool {
        self.state.ends_with(CONFIRMATION_SUFFIX)
    }

    /// The path that starts the same login again.
    pub(super) fn retry_path(&self) -> String {
        match self.terminal() {
            Some((port, challenge)) => format!("/terminal?port={port}&challenge={challenge}"),
            None if self.is_confirmation() => login_again_path(&self.decoded_next()),
            None => renew_login_path(&self.decoded_next()),
        }
    }

    /// The port and the challenge, if a terminal has started the login.
    pub(super) fn terminal(&self) -> Option<(&'a str, &'a str)> {
        self.verifier.strip_prefix(TERMINAL_PREFIX)?.split_once('-')
    }
}

/// The prefix of the verifier field in the cookie if a terminal holds the verifier.
pub(super) const TERMINAL_PREFIX: &str = "port-";

impl Inbox {
    /// The cookies that store a login, and make room for it.
    pub(super) fn store_login(&self, headers: &HeaderMap, login: &PendingLogin<'_>) -> Vec<String> {
        let PendingLogin { state, verifier, time, next } = login;
        let value = format!("{state}.{verifier}.{}.{next}", time.as_second());
        let room = MAX_LOGIN_COOKIE_BYTES.saturating_sub(value.len());

        let mut cookies =
            vec![self.set_cookie(&login_cookie_name(state), &value, LOGIN_COOKIE_SECS)];
        cookies.extend(self.evict_old_logins(headers, room));
        cookies
    }

    pub(super) fn pending_login<'a>(
        &self,
        headers: &'a HeaderMap,
        state: &str,
    ) -> Option<PendingLogin<'a>> {
        let login = PendingLogin::parse(self.cookie(headers, &login_cookie_name(state))?)?;
        (login.state == state).then_some(login)
    }

    /// The header that deletes a login's cookie.
    pub(super) fn forget_login(&self, login: &PendingLogin<'_>) -> String {
        self.set_cookie(&login_cookie_name(login.state), "", 0)
    }

    /// Deletes the cookies of the oldest logins, until the rest fit into `bytes`.
    pub(super) fn evict_old_logins(&self, headers: &HeaderMap, mut bytes: usize) -> Vec<String> {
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
}

fn login_cookie_name(state: &str) -> String {
    let letters = state.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c));
    format!("{LOGIN_COOKIE_PREFIX}{}", letters.take(8).collect::<String>())
}
