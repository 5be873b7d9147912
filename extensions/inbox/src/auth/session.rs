//! The signed-in user and their session.
//!
//! The browser has a random key in a cookie, and the database has its hash, with the principal of
//! the login. Permissions come from the current policy at each request. So a session ends when a
//! reload removes the person's last role.

use std::sync::Arc;

use approval_api::{
    names::{Alias, Namespace, Principal},
    proto,
};
use approval_core::error::Error;
use approval_service::{
    extension::{
        StoreError, TurnQueue,
        auth::{Caller, Identity, Rpc, SignIn},
        logins::{KeyHash, Session},
    },
    proto::{
        grpc_status,
        links::{link, page_of},
    },
};
use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use cookie::{Cookie, SameSite, time::Duration};
use jiff::Timestamp;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;
use uuid::Uuid;

use crate::{
    Inbox,
    form::{NamespaceField, Query},
    view::{
        approval::card::MAX_REVIEW_REQUESTS,
        layout::{ActiveStop, Layout, Problem},
        text,
    },
};

/// A session's user. Admission puts this into the extensions of a request.
#[derive(Clone)]
pub(crate) struct AdmittedUser {
    pub(crate) caller: Caller,
    pub(crate) key: KeyHash,
    pub(crate) session: Session,
    pub(crate) now: Timestamp,
    pub(crate) turns: TurnQueue,
    /// Whether every response of the route is a page.
    pub(crate) is_page: bool,
}

/// A signed-in user, and the namespace that the page shows.
pub(crate) struct CurrentUser {
    /// The person, with their current permissions.
    pub(crate) caller: Caller,
    pub(crate) namespace: Namespace,
    /// The database's time, by which requests expire. The clock of this server may differ.
    pub(crate) now: Timestamp,
    /// The hash of the session's key.
    pub(crate) session_hash: KeyHash,
    /// Whether a script fetches the page to update it.
    pub(crate) is_refresh: bool,
    /// The turns in which this request's page is built.
    pub(crate) turns: TurnQueue,
    session: Session,
    sign_in: SignIn,
    /// The namespace's stops that the person may see, each with its workspace for a sentence.
    /// [`Self::begin_page`] reads them, so that no form waits for them before it commits.
    stops: OnceCell<Vec<(proto::Stop, String)>>,
}

impl CurrentUser {
    /// Waits for a turn, and reads the banner's stops, unless the request has already done so. A
    /// form calls this only if it responds with a page, and must commit nothing afterwards.
    pub(crate) async fn begin_page(&self, inbox: &Inbox) {
        let call = self.caller.call();
        if !call.has_turn() {
            call.keep_turn(self.turns.turn().await);
        }
        // Boxed, because many handlers' futures would contain this one.
        Box::pin(self.stops.get_or_init(|| visible_stops(inbox, &self.caller, &self.namespace)))
            .await;
    }

    /// The same person, in the namespace of a form.
    pub(crate) async fn in_namespace_of(
        self,
        inbox: &Inbox,
        field: &NamespaceField,
    ) -> Result<Self, Problem> {
        match field.parse() {
            Ok(namespace) if namespace == self.namespace => Ok(self),
            Ok(namespace) => {
                let is_page = self.stops.initialized();
                let user = Self { namespace, stops: OnceCell::new(), ..self };
                if is_page {
                    user.begin_page(inbox).await;
                }
                Ok(user)
            }
            Err(why) => Err(self.problem(&Error::invalid("namespace", why))),
        }
    }

    /// The header of a page for this person.
    pub(crate) fn layout(&self, title: impl Into<String>, current_path: &'static str) -> Layout {
        let can_stop = self.caller.scope_for(Rpc::Stop, &self.namespace).is_some();
        let stop = if can_stop { link("/stop", &self.namespace, &[]) } else { String::new() };
        let has_several = self.caller.has_role_outside(&self.namespace);
        let layout =
            Layout::new(title.into(), current_path, self.name(), &self.namespace, has_several);

        let mut stops = Vec::new();
        for (stop, workspace) in self.stops.get().into_iter().flatten() {
            stops.push(ActiveStop::new(stop, layout.stop_target(workspace, &stop.requester)));
        }

        let observed_backends = match self.caller.scope_for(Rpc::ListApprovals, &self.namespace) {
            Some(_) => self.caller.policy().backends().observed_in(&self.namespace),
            None => Vec::new(),
        };
        Layout { stop, stops, observed_backends, has_passkeys: self.has_passkey(), ..layout }
    }

    /// The error page for a failed call.
    pub(crate) fn problem(&self, error: &Error) -> Problem {
        let (status, title) = match error {
            Error::ApprovalNotFound => (StatusCode::NOT_FOUND, "Request not found"),
            Error::RoleMissing | Error::NotAnApprover => {
                (StatusCode::FORBIDDEN, "You don't have access")
            }
            Error::Invalid(_) => (StatusCode::BAD_REQUEST, "Invalid request"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "Something went wrong"),
        };

        let text = match error {
            Error::ApprovalNotFound => {
                "It may be in another namespace, it may have been deleted, or you may not have access to it.".to_owned()
            }
            Error::RoleMissing | Error::NotAnApprover => {
                let principal = self.caller.principal();
                let mut text = format!(
                    "The policy gives {principal} no role that can view requests in this namespace."
                );
                if let Some(groups) = grpc_status::groups_without_role(&self.caller) {
                    text += &format!(" Your groups are {groups}.");
                }
                text
            }
            error => grpc_status::message(error),
        };

        let next = ("Back to inbox", link("/", &self.namespace, &[]));
        Problem { layout: Box::new(self.layout(title, "")), status, text, next }
    }

    /// The name to display for the person.
    pub(crate) fn name(&self) -> &str {
        let alias = self.caller.alias().map(Alias::as_str);
        alias.unwrap_or_else(|| self.caller.principal().subject())
    }

    /// Whether the person confirms decisions with a passkey, instead of signing in again.
    pub(crate) fn has_passkey(&self) -> bool {
        self.session.passkey.is_some()
    }

    /// The caller for a decision on these approvals. A fresh login counts only for the page from
    /// which it was started.
    pub(crate) fn deciding_on(&self, ids: &[Uuid]) -> Caller {
        self.logged_in_for(|page| is_page_of(page, &self.namespace, ids))
    }

    /// The caller for resuming stops. Its fresh login counts only if it was made for the stop page.
    pub(crate) fn resuming_stops(&self) -> Caller {
        self.logged_in_for(|page| page == link("/stop", &self.namespace, &[]))
    }

    fn logged_in_for(&self, is_this: impl Fn(&str) -> bool) -> Caller {
        let is_for_it = self.session.login_for.as_deref().is_some_and(is_this);
        let login_time = if is_for_it { self.caller.login_time() } else { None };
        self.sign_in.logged_in_at(self.caller.clone(), login_time)
    }
}

/// The part of the query that all pages share.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NamespaceQuery {
    namespace: NamespaceField,
}

/// A signed-in user, who may have no role.
pub(crate) struct SignedIn(pub(crate) CurrentUser);

impl FromRequestParts<Arc<Inbox>> for SignedIn {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, inbox: &Arc<Inbox>) -> Result<Self, Response> {
        CurrentUser::read(parts, inbox, false).await.map(Self)
    }
}

impl FromRequestParts<Arc<Inbox>> for CurrentUser {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, inbox: &Arc<Inbox>) -> Result<Self, Response> {
        Self::read(parts, inbox, true).await
    }
}

impl CurrentUser {
    async fn read(
        parts: &mut Parts,
        inbox: &Arc<Inbox>,
        needs_role: bool,
    ) -> Result<Self, Response> {
        // Only a route that is listed as anonymous lacks this.
        let Some(admitted) = parts.extensions.remove::<AdmittedUser>() else {
            return Err(StatusCode::INTERNAL_SERVER_ERROR.into_response());
        };
        let AdmittedUser { caller, key, session, now, turns, is_page } = admitted;

        if needs_role && !caller.has_any_role() {
            // The session stays deleted even if the permissions are restored.
            inbox.logins.end_session(&key).await.map_err(database_response)?;
            return Err(no_role(&session.principal, None).into_response());
        }

        let Query { query, .. } = Query::<NamespaceQuery>::from_request_parts(parts, &()).await?;
        let namespace = query.namespace.parse().map_err(|why| {
            let text = format!("The namespace {why}.");
            Problem::new(StatusCode::BAD_REQUEST, "Invalid request", text).into_response()
        })?;

        let user = Self {
            caller,
            namespace,
            now,
            session_hash: key,
            is_refresh: !is_navigation(parts),
            turns,
            session,
            sign_in: inbox.sign_in.clone(),
            stops: OnceCell::new(),
        };
        if is_page {
            user.begin_page(inbox).await;
        }
        Ok(user)
    }
}

/// The active stops that the person may see. Empty if the database is down, because the page itself
/// reports that error.
async fn visible_stops(
    inbox: &Inbox,
    caller: &Caller,
    namespace: &Namespace,
) -> Vec<(proto::Stop, String)> {
    let stops = inbox.service.cached_stops(caller, namespace).await.unwrap_or_default();
    let ids: Vec<&str> = stops.iter().map(|stop| stop.workspace_id.as_str()).collect();
    let names = inbox.service.workspace_names(caller, namespace, &ids).await;
    let scope = caller.scope_for(Rpc::ListWorkspaces, namespace);
    let roots = scope.as_ref().and_then(|scope| scope.roots());

    let mut visible = Vec::new();
    for stop in stops {
        let id = &stop.workspace_id;
        let may_be_ancestor = !id.is_empty()
            && roots.is_some_and(|roots| roots.iter().all(|root| root.as_str() != id.as_str()));
        let workspace = match &names {
            _ if stop.workspace_unregistered() => {
                format!("{} {}", text::name(id), approval_display::UNREGISTERED_NOTE)
            }
            Ok(names) if names.contains(id) => text::workspace(id, names.get(id)),
            // The person may not know the name of an ancestor.
            Ok(_) if may_be_ancestor => {
                format!("{} (above your workspaces)", text::short_workspace_id(id))
            }
            // An unknown id stays whole, because it may have a typo.
            Ok(_) | Err(_) => text::name(id),
        };
        visible.push((stop, workspace));
    }
    visible
}

/// Whether `page` is the page of an approval, or a summary page that includes these approvals. The
/// whole URL is compared, because ids can also appear in places where they have no effect.
fn is_page_of(page: &str, namespace: &Namespace, ids: &[Uuid]) -> bool {
    let (_, query) = page.split_once('?').unwrap_or_default();
    let selected = form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| name == "approval");
    let selected = selected.filter_map(|(_, id)| Uuid::try_parse(&id).ok());
    let selected: Vec<Uuid> = selected.take(MAX_REVIEW_REQUESTS).collect();
    page == page_of(namespace, ids)
        || page == page_of(namespace, &selected) && ids.iter().all(|id| selected.contains(id))
}

pub(crate) fn identity(session: &Session) -> Identity {
    let Session { principal, groups, alias, may_approve, login_time, expire_time, .. } =
        session.clone();
    let expires = Some(expire_time);
    Identity { groups, alias, may_approve, login_time, ..Identity::new(principal, expires) }
}

/// The error page for a database failure.
pub(crate) fn database_problem(failure: StoreError) -> Problem {
    let text = grpc_status::message(&failure.into());
    let next = ("Back to inbox", "/".to_owned());
    Problem { next, ..Problem::new(StatusCode::SERVICE_UNAVAILABLE, "Something went wrong", text) }
}

pub(crate) fn database_response(failure: StoreError) -> Response {
    database_problem(failure).into_response()
}

/// The error page for a user without a role.
pub(crate) fn no_role(principal: &Principal, missing_groups_reason: Option<&str>) -> Problem {
    let explanation =
        missing_groups_reason.map(|why| format!(" Your sign-in has no groups: {why}."));
    let text = format!(
        "You are signed in as {principal}, and the policy gives this name no role.{} Ask your administrator for one.",
        explanation.unwrap_or_default()
    );
    let next = ("Sign in with another account", login_again_path("/"));
    Problem { next, ..Problem::new(StatusCode::FORBIDDEN, "You don't have access", text) }
}

/// Whether a person follows a link or sends a form, according to the browser's Fetch Metadata
/// headers.
pub(crate) fn is_navigation(parts: &Parts) -> bool {
    parts.headers.get("sec-fetch-mode").is_none_or(|mode| mode == "navigate")
}

/// Pages redirect to the login and back. Forms that change something, and scripts, get an error.
pub(crate) fn sign_in_first(parts: &Parts) -> Response {
    // For a form, `resubmit` knows the page.
    let back = match parts.method {
        Method::GET => parts.uri.path_and_query().map(|path| path.as_str()),
        _ => None,
    };
    let login = login_path(back.unwrap_or("/"));

    if parts.method == Method::GET && is_navigation(parts) {
        // Not a redirect, because the content security policy blocks redirects to another site
        // after a form, such as the one that selects requests.
        let refresh = [(header::REFRESH, format!("0;url={login}"))];
        let next = ("Sign in", login);
        let page = Problem { next, ..Problem::new(StatusCode::OK, "Sign in first", "") };
        return (refresh, page).into_response();
    }

    let text = "Your session has expired, and nothing was changed.";
    let next = ("Sign in", login);
    Problem { next, ..Problem::new(StatusCode::UNAUTHORIZED, "Sign in again", text) }
        .into_response()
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

pub(super) const SESSION_COOKIE: &str = "session";

/// A new key with 244 random bits from the operating system.
pub(super) fn new_key() -> String {
    let bytes = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat();
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The hash under which the database stores a key.
pub(super) fn key_hash(key: &str) -> KeyHash {
    Sha256::digest(key).into()
}

impl Inbox {
    pub(crate) fn session_key(&self, headers: &HeaderMap) -> Option<KeyHash> {
        self.cookie(headers, SESSION_COOKIE).map(key_hash)
    }

    /// The session of a key, and the database's time. Passkey sessions are valid only if the page
    /// uses passkeys, and other sessions only if it does not.
    pub(crate) async fn session(
        &self,
        key: &KeyHash,
        is_use: bool,
    ) -> Result<Option<(Session, Timestamp)>, StoreError> {
        let found = self.logins.session(key, is_use).await?;
        Ok(found.filter(|(session, _)| session.passkey.is_some() == self.passkeys().is_some()))
    }

    /// Browsers accept a cookie with the prefix `__Host-` only from this host, over TLS, and for
    /// all paths (RFC 6265bis, section 4.1.3.2). On plaintext loopback, not all of them do.
    fn cookie_name(&self, name: &str) -> String {
        let prefix = if self.is_plaintext() { "" } else { "__Host-" };
        format!("{prefix}{name}")
    }

    fn is_plaintext(&self) -> bool {
        self.public_url.url().scheme() == "http"
    }

    pub(crate) fn cookie<'a>(&self, headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
        let cookies = self.cookies(headers, name);
        cookies.into_iter().find(|(rest, _)| rest.is_empty()).map(|(_, value)| value)
    }

    /// The cookies whose names have a prefix, as pairs of the rest of the name and the value.
    pub(crate) fn cookies<'a>(
        &self,
        headers: &'a HeaderMap,
        prefix: &str,
    ) -> Vec<(&'a str, &'a str)> {
        let prefix = self.cookie_name(prefix);
        let sent = headers.get_all(header::COOKIE).into_iter().filter_map(|one| one.to_str().ok());
        sent.flat_map(Cookie::split_parse)
            .flatten()
            .filter_map(|cookie| {
                Some((cookie.name_raw()?.strip_prefix(&prefix)?, cookie.value_raw()?))
            })
            .collect()
    }

    /// The header that sets a cookie for `seconds`; 0 deletes it. Scripts cannot read it. Other
    /// sites cannot use it, except to link here.
    pub(super) fn set_cookie(&self, name: &str, value: &str, seconds: u64) -> String {
        Cookie::build((self.cookie_name(name), value))
            .path("/")
            .max_age(Duration::seconds(seconds.cast_signed()))
            .http_only(true)
            .same_site(SameSite::Lax)
            .secure(!self.is_plaintext())
            .to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fresh_login_covers_one_approval_or_one_review_page() {
        let [one, two, three] = [1, 2, 3].map(Uuid::from_u128);
        let [usual, acme] = ["default", "acme"].map(|name| Namespace::parse(name).unwrap());
        let review = |ids: &[Uuid]| page_of(&usual, ids);

        for (page, ids, is_for_them) in [
            (format!("/approvals/{one}"), &[one][..], true),
            (format!("/approvals/{one}"), &[two], false),
            (format!("/approvals/{one}"), &[one, two], false),
            (format!("/approvals/{one}?and={two}"), &[two], false),
            (format!("/approvals/{one}?and={two}"), &[one], false),
            (format!("/approvals/{one}?approval={two}"), &[two], false),
            (format!("/approvals/{one}?namespace=acme"), &[one], false),
            (review(&[one, two]), &[one, two], true),
            // Some were decided meanwhile.
            (review(&[one, two]), &[two], true),
            (review(&[one, two]), &[one, three], false),
            (review(&[one, two]) + &format!("&also={three}"), &[three], false),
            (String::new(), &[one], false),
            ("/".to_owned(), &[one], false),
        ] {
            assert_eq!(is_page_of(&page, &usual, ids), is_for_them, "{page} {ids:?}");
        }
        assert!(is_page_of(&page_of(&acme, &[one]), &acme, &[one]));

        let many: Vec<Uuid> = (1..=MAX_REVIEW_REQUESTS as u128 + 1).map(Uuid::from_u128).collect();
        assert!(!is_page_of(&page_of(&usual, &many), &usual, &[one]), "more than the page shows");
    }
}
