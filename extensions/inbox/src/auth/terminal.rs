//! The login that `approvalctl login` starts. The terminal never shares its verifier, so the code
//! that the browser hands over is useless to anyone else.

use std::sync::Arc;

use approval_display::{LOGIN_WARNING_HEADER, confirmation_code};
use askama::Template;
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use serde::Deserialize;

use super::{
    oidc::{LoggedIn, LoginError, OidcProvider},
    pending_login::TERMINAL_PREFIX,
};
use crate::{
    Inbox,
    form::{Posted, Query, Trimmed},
    view::layout::{Layout, Problem, render},
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TerminalQuery {
    /// Where the terminal listens for the code.
    port: Trimmed,
    challenge: Trimmed,
    /// Any value forces a new login.
    again: Trimmed,
}

pub(crate) async fn start_login(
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

#[derive(Template)]
#[template(path = "terminal.html", whitespace = "minimize")]
struct TerminalPage {
    layout: Layout,
    /// Where the terminal listens, with the code.
    link: String,
    /// The terminal shows the same letters.
    letters: String,
}

/// The page whose link hands the code to the terminal that started the login.
pub(super) async fn page(
    provider: &OidcProvider,
    code: &str,
    port: &str,
    challenge: &str,
) -> Result<Response, LoginError> {
    let code = provider.sign_code(code).await?;
    let code: String = form_urlencoded::byte_serialize(code.as_bytes()).collect();
    let link = format!("http://127.0.0.1:{port}/?code={code}");
    let page = TerminalPage {
        layout: Layout::signed_out("Sign in a terminal"),
        link,
        letters: confirmation_code(challenge),
    };
    Ok(render(StatusCode::OK, &page))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TokenForm {
    code: Trimmed,
    verifier: Trimmed,
}

/// Gives a terminal the ID token for its code.
pub(crate) async fn issue_token(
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
        Ok(logged_in) => {
            let warning = warning(&inbox, &logged_in).await;
            let header = warning.map(|warning| [(LOGIN_WARNING_HEADER, warning)]);
            Ok((header, logged_in.token).into_response())
        }
        Err(failure) => Err((StatusCode::BAD_GATEWAY, failure.to_string()).into_response()),
    }
}

/// What an approver cannot do in the terminal, which gets the ID token without the userinfo.
async fn warning(inbox: &Inbox, logged_in: &LoggedIn) -> Option<String> {
    let now = Timestamp::now();
    let on_page = inbox.sign_in.caller(logged_in.identity.clone(), None, now).ok()?;
    let in_terminal = inbox.sign_in.holder_of(&logged_in.token, now).await.ok()?;

    if in_terminal.is_approver() {
        in_terminal.missing_name_warning()
    } else if on_page.is_approver() {
        let warning = "you can approve only on the inbox page, because your token lacks your \
                       groups; ask the operator to add them to the ID token";
        Some(warning.to_owned())
    } else {
        None
    }
}
