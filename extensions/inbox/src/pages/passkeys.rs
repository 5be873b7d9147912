//! The list of one's passkeys, and the forms that need a passkey: registration, sign-in, and the
//! confirmation of a decision.
//!
//! Before `passkeys.js` submits such a form to `/PATH`, it posts the same fields to
//! `/challenge/PATH`, opens the browser's prompt, and adds the answer to the form.

use std::sync::Arc;

use approval_api::{escape::exact, names::Principal};
use approval_core::approval::signature::Signature;
use approval_evidence::passkey::Statement;
use approval_service::{
    extension::{
        auth::{Caller, Identity},
        logins::{LIFETIME, MAX_NAME_CHARS, PasskeyState},
    },
    proto::convert,
};
use askama::Template;
use axum::{
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use serde::Deserialize;
use uuid::Uuid;

use crate::{
    Inbox,
    auth::{
        current_user::CurrentUser,
        links::{local_path, login_again_path},
        passkeys::{Answer, Invitation, PasskeyError, Passkeys, Prompt, Purpose, open_invitation},
        problems::database_problem,
    },
    form::{Posted, RawFields, Trimmed},
    view::layout::{Layout, Problem, render},
};

/// The fields that say what a form does. `approval` has the id and the request's hash.
///
/// A confirmation covers every raw value of these fields. The handler's struct is parsed from the
/// same bytes, so it cannot have a value in them that the passkey did not confirm.
const CONFIRMED_FIELDS: [&str; 4] = ["namespace", "approval", "change", "stop"];

/// The fields that `passkeys.js` adds to a form. Empty if no passkey was used.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PasskeyFields {
    challenge: Trimmed,
    credential: Trimmed,
}

impl PasskeyFields {
    fn answer(&self) -> Answer<'_> {
        Answer { challenge: &self.challenge, credential: &self.credential }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RegistrationForm {
    invitation: Trimmed,
    secret: Trimmed,
    /// The person's name for the new passkey.
    name: Trimmed,
    #[serde(flatten)]
    passkey: PasskeyFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct SignInForm {
    /// The page to show after the login.
    next: Trimmed,
    #[serde(flatten)]
    passkey: PasskeyFields,
}

#[derive(Template)]
#[template(path = "invitation.html", whitespace = "minimize")]
struct InvitationPage<'a> {
    layout: Layout,
    id: &'a str,
    name: &'a str,
}

#[derive(Template)]
#[template(path = "passkeys.html", whitespace = "minimize")]
struct PasskeysPage {
    layout: Layout,
    keys: Vec<ListedPasskey>,
}

struct ListedPasskey {
    id: Uuid,
    name: String,
    register_time: prost_types::Timestamp,
    use_time: prost_types::Timestamp,
    /// Whether this session signed in with it.
    is_current: bool,
}

/// The signed-in person's passkeys. Only the schema's owner can remove one.
pub(crate) async fn list(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
) -> Result<Response, Problem> {
    enabled(&inbox)?;
    let records = inbox.logins.passkeys(Some(user.caller.principal())).await;
    let records = records.map_err(database_problem)?;

    let keys = records.iter().filter_map(|record| {
        if record.state != PasskeyState::Registered {
            return None;
        }
        let registered = record.register_time?;
        Some(ListedPasskey {
            id: record.id,
            name: exact(&record.name),
            register_time: convert::timestamp(registered),
            use_time: convert::timestamp(record.use_time.unwrap_or(registered)),
            is_current: user.caller.passkeys().contains(&record.id),
        })
    });

    let page = PasskeysPage { layout: user.layout("Your passkeys", ""), keys: keys.collect() };
    Ok(render(StatusCode::OK, &page))
}

/// The page of an invitation's link. It changes nothing, because chat apps fetch links for
/// previews.
pub(crate) async fn invitation(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Path(id): Path<String>,
) -> Result<Response, Problem> {
    enabled(&inbox)?;
    if let Some(page) = own_passkey_page(&inbox, &headers, &id).await? {
        return Ok(page);
    }

    let invitation = open_invitation(&inbox.logins, &id).await.map_err(not_registered)?;
    let layout = Layout::signed_out("Create your passkey");
    let page = InvitationPage { layout, id: &id, name: invitation.principal.subject() };
    Ok(render(StatusCode::OK, &page))
}

/// The page for somebody who returns to the invitation with whose passkey they are signed in.
/// Anybody else is warned that it was used.
async fn own_passkey_page(
    inbox: &Inbox,
    headers: &HeaderMap,
    invitation: &str,
) -> Result<Option<Response>, Problem> {
    let (Some(key), Ok(id)) = (inbox.session_key(headers), Uuid::try_parse(invitation)) else {
        return Ok(None);
    };
    let session = inbox.session(&key, false).await.map_err(database_problem)?;
    if session.is_none_or(|(session, _)| session.passkey != Some(id)) {
        return Ok(None);
    }

    let text = "You have created it with this invitation, and are signed in with it.";
    let page = Problem::new(StatusCode::OK, "Your passkey is ready", text);
    Ok(Some(Problem { next: ("Go to inbox", "/".to_owned()), ..page }.into_response()))
}

pub(crate) async fn registration_challenge(
    State(inbox): State<Arc<Inbox>>,
    Posted { form, .. }: Posted<RegistrationForm>,
) -> Result<Response, Problem> {
    let passkeys = enabled(&inbox)?;
    let invitation = check_invitation(&inbox, &form).await?;
    let prompt = passkeys.start_registration(&inbox.logins, &invitation).await;
    prompt.and_then(json).map_err(not_registered)
}

/// Registers a passkey, and signs its owner in.
pub(crate) async fn register(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Posted { form, .. }: Posted<RegistrationForm>,
) -> Result<Response, Problem> {
    let passkeys = enabled(&inbox)?;
    if let Some(page) = own_passkey_page(&inbox, &headers, &form.invitation).await? {
        return Ok(page);
    }
    let invitation = check_invitation(&inbox, &form).await?;

    let name = passkey_name(&form.name);
    passkeys
        .register(&inbox.logins, &invitation, &name, form.passkey.answer())
        .await
        .map_err(not_registered)?;

    let record = invitation.record;
    inbox.begin_session(identity(record.principal), Some(record.id), "/", false, &headers).await
}

/// The device has already created the passkey, so an unusable name is fixed instead of refused.
fn passkey_name(typed: &str) -> String {
    let name: String = typed.chars().filter(|c| !c.is_control()).take(MAX_NAME_CHARS).collect();
    match name.trim() {
        "" => "Unnamed".to_owned(),
        name => name.to_owned(),
    }
}

/// The invitation of a form. A name without a role gets no passkey, because it would become usable
/// if the name were later given to someone else.
async fn check_invitation<'a>(
    inbox: &Inbox,
    form: &'a RegistrationForm,
) -> Result<Invitation<'a>, Problem> {
    let invitation = Invitation::check(&inbox.logins, &form.invitation, &form.secret);
    let invitation = invitation.await.map_err(not_registered)?;

    let principal = &invitation.record.principal;
    let caller = inbox.sign_in.caller(identity(principal.clone()), None, Timestamp::now());
    if caller.is_ok_and(|caller| caller.has_any_role()) {
        return Ok(invitation);
    }

    let text = format!(
        "The server's policy gives {principal} no role. Ask whoever invited you to reload the policy, and then try again."
    );
    Err(Problem::new(StatusCode::FORBIDDEN, "Cannot create a passkey", text))
}

pub(crate) async fn sign_in_challenge(
    State(inbox): State<Arc<Inbox>>,
) -> Result<Response, Problem> {
    let passkeys = enabled(&inbox)?;
    let prompt = passkeys.start_authentication(&inbox.logins, &Purpose::SignIn, None).await;
    prompt.and_then(json).map_err(|error| problem("You are not signed in", error))
}

pub(crate) async fn sign_in(
    State(inbox): State<Arc<Inbox>>,
    headers: HeaderMap,
    Posted { form, .. }: Posted<SignInForm>,
) -> Result<Response, Problem> {
    let passkeys = enabled(&inbox)?;
    let next = local_path(&form.next);
    let key =
        passkeys.authenticate(&inbox.logins, &Purpose::SignIn, None, form.passkey.answer()).await;
    let (key, _) = key.map_err(|error| Problem {
        next: ("Sign in", login_again_path(next)),
        ..problem("You are not signed in", error)
    })?;

    inbox.begin_session(identity(key.principal), Some(key.id), next, false, &headers).await
}

pub(crate) async fn confirmation_challenge(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Path(path): Path<String>,
    raw: RawFields,
) -> Result<Response, Problem> {
    prompt(&inbox, &user, &confirmation(&user, &format!("/{path}"), &raw)).await
}

/// The prompt that signs the decisions of one form.
pub(super) async fn decision_challenge(
    inbox: &Inbox,
    user: &CurrentUser,
    statements: &[Statement],
) -> Result<Response, Problem> {
    prompt(inbox, user, &Purpose::Decide { session: user.session_hash, statements }).await
}

async fn prompt(
    inbox: &Inbox,
    user: &CurrentUser,
    purpose: &Purpose<'_>,
) -> Result<Response, Problem> {
    let passkeys = enabled(inbox)?;
    let person = Some(user.caller.principal());
    let prompt = passkeys.start_authentication(&inbox.logins, purpose, person).await;
    prompt.and_then(json).map_err(|error| problem("Nothing was changed", error))
}

/// Gives a caller a fresh login for this one form, if the form has the signature of their passkey.
/// Without a signature the caller is unchanged, and the call refuses if it needs a confirmation.
/// The error is a notice for the person.
pub(super) async fn confirm(
    inbox: &Inbox,
    user: &CurrentUser,
    caller: Caller,
    path: &str,
    raw: &RawFields,
    passkey: &PasskeyFields,
) -> Result<Caller, String> {
    let purpose = confirmation(user, path, raw);
    check_answer(inbox, caller, &purpose, passkey).await.map(|(caller, _)| caller)
}

/// [Confirms](confirm) a form with decisions. Also returns the signature of each statement, or none
/// at all.
pub(super) async fn sign(
    inbox: &Inbox,
    user: &CurrentUser,
    caller: Caller,
    statements: &[Statement],
    passkey: &PasskeyFields,
) -> Result<(Caller, Vec<Signature>), String> {
    let purpose = Purpose::Decide { session: user.session_hash, statements };
    check_answer(inbox, caller, &purpose, passkey).await
}

async fn check_answer(
    inbox: &Inbox,
    caller: Caller,
    purpose: &Purpose<'_>,
    passkey: &PasskeyFields,
) -> Result<(Caller, Vec<Signature>), String> {
    let answer = passkey.answer();
    let passkeys = match inbox.passkeys() {
        Some(passkeys) if !answer.credential.is_empty() => passkeys,
        _ => return Ok((caller, Vec::new())),
    };

    let checked =
        passkeys.authenticate(&inbox.logins, purpose, Some(caller.principal()), answer).await;
    match checked {
        Ok((key, signatures)) => {
            Ok((inbox.sign_in.confirmed(caller, key.id, Timestamp::now()), signatures))
        }
        // The first submission may have changed something.
        Err(PasskeyError::ChallengeUsed) => Err("This passkey response was already used, so the \
            form was not applied again. This page shows the current state."
            .to_owned()),
        Err(error) => {
            if let PasskeyError::Database(failure) = &error {
                failure.log("cannot check a passkey");
            }
            Err(format!("Nothing was changed. {error}"))
        }
    }
}

fn confirmation<'a>(user: &CurrentUser, path: &'a str, raw: &'a RawFields) -> Purpose<'a> {
    let fields = CONFIRMED_FIELDS.iter().map(|name| raw.values(name)).collect();
    Purpose::Confirm { session: user.session_hash, path, fields }
}

/// The identity of a new session. It has no login time, because signing in confirms no decision.
fn identity(principal: Principal) -> Identity {
    Identity::new(principal, Some(Timestamp::now() + LIFETIME))
}

fn enabled(inbox: &Inbox) -> Result<&Passkeys, Problem> {
    let text = "This server does not use passkeys.";
    inbox.passkeys().ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "Page not found", text))
}

fn json(prompt: Prompt) -> Result<Response, PasskeyError> {
    let body = serde_json::to_vec(&prompt).map_err(PasskeyError::internal)?;
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

fn not_registered(error: PasskeyError) -> Problem {
    problem("Cannot create a passkey", error)
}

fn problem(title: &str, error: PasskeyError) -> Problem {
    match error {
        PasskeyError::Database(failure) => database_problem(failure),
        refusal => Problem::new(StatusCode::FORBIDDEN, title, refusal.to_string()),
    }
}
