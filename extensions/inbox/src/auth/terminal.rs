//! The login that `approvalctl login` starts. The terminal never shares its verifier, so the code
//! that the browser hands over is useless to anyone else.

use std::sync::Arc;

use approval_display::{LOGIN_WARNING_HEADER, confirmation_code};
use approval_service::extension::auth::Caller;
use askama::Template;
use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use serde::Deserialize;

use super::{
    login::LoginMethod,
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
    if let Some(why) = why_unsupported(&inbox) {
        let text = format!("This login cannot work, because {why}.");
        let problem = Problem::new(StatusCode::NOT_FOUND, "Terminals cannot sign in here", text);
        return Ok(([(LOGIN_WARNING_HEADER, why)], problem).into_response());
    }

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

/// Why no terminal can sign in at this page, and what to do instead.
fn why_unsupported(inbox: &Inbox) -> Option<String> {
    match inbox.login {
        LoginMethod::OidcProvider(_) => None,
        LoginMethod::Passkeys(_) => Some(format!(
            "people sign in here with passkeys, which work only in a browser; decide at {} and \
             stop an agent at {}",
            inbox.public_url.join("/"),
            inbox.public_url.join("/stop")
        )),
        LoginMethod::OneTimeLink(_) => Some(
            "this server has no identity provider; paste the line that `approval-authority dev` \
             has printed instead"
                .to_owned(),
        ),
    }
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
    let logged_in = logged_in
        .map_err(|failure| (StatusCode::BAD_GATEWAY, failure.to_string()).into_response())?;

    let in_terminal = inbox.sign_in.holder_of(&logged_in.token, Timestamp::now()).await;
    let in_terminal =
        in_terminal.map_err(|error| (StatusCode::FORBIDDEN, error.to_string()).into_response())?;
    if let Some(why) = refusal(&logged_in, &in_terminal) {
        return Err((StatusCode::FORBIDDEN, why).into_response());
    }

    let warning = warning(&inbox, &logged_in, &in_terminal);
    let header = warning.map(|warning| [(LOGIN_WARNING_HEADER, warning)]);
    Ok((header, logged_in.token).into_response())
}

/// Why the terminal must not get the token: it could approve what the page refuses as the person's
/// own request.
fn refusal(logged_in: &LoggedIn, in_terminal: &Caller) -> Option<String> {
    let mut claims = logged_in.userinfo_names.iter();
    let (claim, _) = claims.find(|(_, names)| in_terminal.approves_without_address(names))?;
    Some(format!(
        "your ID token lacks the address that your provider's userinfo has in the claim {claim}, \
         so a terminal could approve your own requests; ask the operator to add that claim to the \
         ID token, or to list you and that address in the policy's [[people]]; you can still \
         decide and stop on the inbox page"
    ))
}

/// What an approver cannot do in the terminal, which gets the ID token without the userinfo.
fn warning(inbox: &Inbox, logged_in: &LoggedIn, in_terminal: &Caller) -> Option<String> {
    let on_page = inbox.sign_in.caller(logged_in.identity.clone(), None, Timestamp::now()).ok()?;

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
