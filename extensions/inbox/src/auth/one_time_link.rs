//! The link that `dev` prints, which signs in without a provider.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use approval_service::extension::{auth::Identity, logins::KeyHash};
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Deserialize;

use super::session::{key_hash, new_key};
use crate::{
    Inbox,
    form::{Query, Trimmed},
    view::layout::Problem,
};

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

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct LinkQuery {
    key: Trimmed,
}

/// Signs in with the link that `dev` has printed.
pub(crate) async fn open(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<LinkQuery>,
) -> Result<Response, Problem> {
    let Some(link) = inbox.one_time_link() else {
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

pub(super) fn link_required() -> Problem {
    let text = "Open the link that approval-authority dev has printed. It works once, within an hour. \
        Start dev again to get another.";
    Problem::new(StatusCode::UNAUTHORIZED, "You are not signed in", text)
}

#[cfg(test)]
mod tests {
    use super::*;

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
