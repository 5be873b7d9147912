//! Finishes a login when the provider redirects back, and explains what the provider left out.

use std::sync::Arc;

use axum::{
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use super::{
    links::local_path,
    login::{SIGNED_OUT_COOKIE, login_problem},
    oidc::{LoggedIn, describe_refusal},
    pending_login::PendingLogin,
    terminal,
};
use crate::{
    Inbox,
    form::{Query, Trimmed},
    view::layout::{Problem, add_cookies, redirect, redirect_with_cookies},
};

/// Tolerated difference between the provider's clock and ours.
const CLOCK_LEEWAY: SignedDuration = SignedDuration::from_secs(30);

/// The provider's response (RFC 6749, sections 4.1.2 and 4.1.2.1).
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct CallbackQuery {
    state: Trimmed,
    code: Trimmed,
    /// Such as `access_denied`.
    error: Trimmed,
    error_description: Trimmed,
}

pub(crate) async fn finish_login(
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

    if query.code.is_empty() {
        // Some providers refuse a second login in the same browser. Its session is enough for the
        // page, but not for a terminal.
        if pending.terminal().is_none() && inbox.is_signed_in(&headers).await? {
            return Ok(redirect(local_path(&pending.decoded_next())));
        }
        return Err(refusal(&query, &pending));
    }

    // The provider usually has a session by now, so starting over prompts nobody.
    if pending.has_expired(Timestamp::now()) {
        return Ok(redirect_with_cookies(&pending.retry_path(), &[inbox.forget_login(&pending)]));
    }

    if let Some((port, challenge)) = pending.terminal() {
        let page = terminal::page(provider, &query.code, port, challenge).await;
        return page.map_err(|failure| login_problem(&failure, pending.retry_path()));
    }

    let logged_in = provider.redeem(&query.code, pending.verifier, &inbox.sign_in.issuers()).await;
    let logged_in = logged_in.map_err(|failure| login_problem(&failure, pending.retry_path()))?;
    let mut response = begin_session(&inbox, logged_in, &pending, &headers).await?;

    add_cookies(&mut response, &[inbox.forget_login(&pending)]);
    if inbox.cookie(&headers, SIGNED_OUT_COOKIE).is_some() {
        add_cookies(&mut response, &[inbox.set_cookie(SIGNED_OUT_COOKIE, "", 0)]);
    }
    Ok(response)
}

fn refusal(query: &CallbackQuery, pending: &PendingLogin<'_>) -> Problem {
    let answer = describe_refusal(&query.error, &query.error_description);
    let effect = if pending.terminal().is_some() {
        " Your terminal is still waiting, so try again, or press Ctrl-C there."
    } else {
        ""
    };
    let text = format!("The provider answered {answer}.{effect}");
    let problem = Problem::new(StatusCode::FORBIDDEN, "Sign-in was refused", text);
    Problem { next: ("Try again", pending.retry_path()), ..problem }
}

/// Starts the session, and redirects to the login's page, unless the person must first read what
/// the login lacks.
async fn begin_session(
    inbox: &Inbox,
    logged_in: LoggedIn,
    pending: &PendingLogin<'_>,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let LoggedIn { identity, userinfo_failure, .. } = logged_in;
    let next = pending.decoded_next();
    let next = local_path(&next);
    // The provider may have redirected a user whose login there is old.
    let is_fresh = identity.login_time.is_some_and(|time| time >= pending.time - CLOCK_LEEWAY);

    let caller = inbox.sign_in.caller(identity.clone(), None, Timestamp::now());
    let has_role = caller.is_ok_and(|caller| caller.has_any_role());

    let warning = if let Some(failure) = &userinfo_failure {
        if !has_role {
            return Err(login_problem(failure, pending.retry_path()));
        }
        let effect = if identity.may_approve {
            "you may not see or decide all of your requests"
        } else {
            "you cannot approve until you sign in again, and may not see all of your requests"
        };
        let text = format!("You are signed in, but {effect}: {failure}.");
        Some(Problem {
            alternative: Some(("Try again", pending.retry_path())),
            ..Problem::new(StatusCode::OK, "Your groups could not be read", text)
        })
    } else if has_role && pending.is_confirmation() && !is_fresh {
        let auth_time = identity.login_time.map(|time| time.to_string());
        tracing::warn!(auth_time, "the provider did not confirm a fresh login");
        Some(unconfirmed_login(identity.login_time))
    } else {
        None
    };

    let redirection = inbox.begin_session(identity, None, next, is_fresh, headers).await?;
    let Some(warning) = warning else { return Ok(redirection) };

    let mut response = Problem { next: ("Continue", next.to_owned()), ..warning }.into_response();
    for cookie in redirection.headers().get_all(header::SET_COOKIE) {
        response.headers_mut().append(header::SET_COOKIE, cookie.clone());
    }
    Ok(response)
}

fn unconfirmed_login(login_time: Option<Timestamp>) -> Problem {
    let (cause, remedy) = match login_time {
        None => ("did not say when you logged in", "send the claim auth_time"),
        Some(_) => ("reported an earlier login", "honour prompt=login, and check its clock"),
    };
    let text = format!(
        "You are signed in, but the provider {cause}. So you cannot decide requests that need a \
         fresh login, and signing in again will not help. Your operator can make the provider \
         {remedy}, switch the page to passkeys, or remove confirm = \"login\" from the policy."
    );
    Problem::new(StatusCode::OK, "The provider did not confirm your login", text)
}
