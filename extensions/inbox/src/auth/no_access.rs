//! The page for somebody who has signed in, but has no role.
//!
//! A login answers a one-time code, so its response cannot be reloaded. It redirects to [`PATH`]
//! instead. Such a person gets no session, so a cookie carries the explanation there.

use std::sync::Arc;

use approval_api::escape::Visible;
use approval_service::{extension::auth::Caller, proto::grpc_status};
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;

use super::links::{local_path, login_again_path, login_path, with_next};
use crate::{
    Inbox,
    form::{Query, Trimmed},
    view::layout::{Layout, Problem, add_cookies, display_name, redirect, redirect_with_cookies},
};

pub(crate) const PATH: &str = "/no-access";

const COOKIE: &str = "no-access";
const COOKIE_SECS: u64 = 60;

/// In base64, this fits into a cookie's 4,096 bytes (RFC 6265, section 6.1).
const MAX_EXPLANATION_BYTES: usize = 2_800;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NoAccessQuery {
    /// The page that the person wanted.
    next: Trimmed,
}

/// Shows the explanation once. A reload signs in again, because the person may have a role by then.
pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Query { query, .. }: Query<NoAccessQuery>,
) -> Response {
    let back = local_path(&query.next);
    let stored = inbox.cookie(&headers, COOKIE).and_then(|it| URL_SAFE_NO_PAD.decode(it).ok());
    let stored = stored.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let Some((who, text)) = stored.split_once('\n') else { return redirect(&login_path(back)) };

    let mut response = inbox.no_access(who, text.to_owned(), back).into_response();
    add_cookies(&mut response, &[inbox.set_cookie(COOKIE, "", 0)]);
    response
}

impl Inbox {
    /// The error page for a user without a role, who wanted the page `back`.
    pub(crate) fn no_role(&self, caller: &Caller, back: &str) -> Problem {
        self.no_access(display_name(caller), explanation(caller), back)
    }

    /// Like [`Self::no_role`], as the response to a login.
    pub(super) fn redirect_to_no_access(&self, caller: &Caller, back: &str) -> Response {
        let mut stored = format!("{}\n{}", display_name(caller), explanation(caller));
        stored.truncate(stored.floor_char_boundary(MAX_EXPLANATION_BYTES));
        let cookie = self.set_cookie(COOKIE, &URL_SAFE_NO_PAD.encode(stored), COOKIE_SECS);
        redirect_with_cookies(&with_next(PATH, back), &[cookie])
    }

    fn no_access(&self, who: &str, text: String, back: &str) -> Problem {
        let layout = Layout { who: who.to_owned(), ..Layout::signed_out("You don't have access") };
        Problem {
            layout: Box::new(layout),
            status: StatusCode::FORBIDDEN,
            text,
            next: ("Sign in with another account", login_again_path(back)),
            alternative: self.group_update_link(back),
        }
    }
}

fn explanation(caller: &Caller) -> String {
    let mut text = format!(
        "You are signed in as {}, and the policy gives this name no role.",
        caller.principal()
    );
    if let Some(alias) = caller.alias() {
        text += &format!(" Your alias is {}.", Visible(alias.as_str()));
    }
    if let Some(why) = caller.missing_groups_reason() {
        text += &format!(" Your sign-in has no groups: {why}.");
    } else if let Some(groups) = grpc_status::groups_without_role(caller) {
        text += &format!(" Your groups are {groups}.");
    }
    text + " Ask your administrator for a role."
}
