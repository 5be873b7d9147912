//! The signed-in user, as the handlers of pages and forms get them.

use std::sync::Arc;

use approval_api::{names::Namespace, selector::Selector};
use approval_core::error::Error;
use approval_service::{
    extension::{
        auth::{Caller, Rpc, SignIn},
        limits::Share,
        logins::{KeyHash, Session},
    },
    proto::{
        grpc_status,
        links::{NAMESPACE, link, page_of},
    },
};
use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use serde::Deserialize;
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::{
    links::login_again_path,
    problems::{database_response, is_navigation, return_path},
};
use crate::{
    Inbox,
    compression::accepts_gzip,
    form::{NamespaceField, Query},
    view::{
        approval::card::MAX_REVIEW_REQUESTS,
        layout::{Layout, Problem, display_name},
        stops::Banner,
    },
};

/// A session's user. Admission puts this into the extensions of a request.
#[derive(Clone)]
pub(crate) struct AdmittedUser {
    pub(crate) caller: Caller,
    pub(crate) key: KeyHash,
    pub(crate) session: Session,
    pub(crate) now: Timestamp,
    pub(crate) turns: Share,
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
    pub(crate) accepts_gzip: bool,
    /// The turns in which this request's page is built.
    pub(crate) turns: Share,
    /// See [`Inbox::group_update_link`].
    group_update_link: Option<(&'static str, String)>,
    session: Session,
    sign_in: SignIn,
    /// [`Self::begin_page`] reads it, so that no form waits for the stops before it commits.
    banner: OnceCell<Banner>,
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
        Box::pin(self.banner.get_or_init(|| inbox.banner(&self.caller, &self.namespace))).await;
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
                let is_page = self.banner.initialized();
                let user = Self { namespace, banner: OnceCell::new(), ..self };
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
        let layout = Layout::new(
            title.into(),
            current_path,
            display_name(&self.caller),
            &self.namespace,
            has_several,
        );

        let banner = self.banner.get().cloned().unwrap_or_default();
        let observed_backends = match self.caller.scope_for(Rpc::ListApprovals, &self.namespace) {
            Some(_) => self.caller.policy().backends().observed_in(&self.namespace),
            None => Vec::new(),
        };
        let principal = self.caller.principal().to_string();
        let has_passkeys = self.has_passkey();
        Layout { principal, stop, banner, observed_backends, has_passkeys, ..layout }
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

        let next = match self.home_namespace() {
            Some(namespace) => ("Back to inbox", link("/", &namespace, &[])),
            None => ("Sign in with another account", login_again_path("/")),
        };
        let alternative = match status {
            StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => self.group_update_link.clone(),
            _ => None,
        };
        Problem { layout: Box::new(self.layout(title, "")), status, text, next, alternative }
    }

    /// The page's namespace if the person has an inbox there, or else the first where they do.
    pub(crate) fn home_namespace(&self) -> Option<Namespace> {
        match self.caller.calling(Rpc::ListApprovals).namespaces() {
            Selector::Some(listed) if !listed.contains(&self.namespace) => listed.first().cloned(),
            Selector::Some(_) | Selector::All => Some(self.namespace.clone()),
        }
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

    /// The caller, with their login time only if they signed in for a page that `is_this` accepts.
    pub(crate) fn logged_in_for(&self, is_this: impl Fn(&str) -> bool) -> Caller {
        let page = self.session.login_for.as_deref().map(without_ignored_fields);
        let is_for_it = page.as_deref().is_some_and(is_this);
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
            return Err(inbox.no_role(&caller, return_path(parts)).into_response());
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
            accepts_gzip: accepts_gzip(&parts.headers),
            turns,
            group_update_link: inbox.group_update_link(return_path(parts)),
            session,
            sign_in: inbox.sign_in.clone(),
            banner: OnceCell::new(),
        };
        if is_page {
            user.begin_page(inbox).await;
        }
        Ok(user)
    }
}

/// A page's address with only the fields that select what it shows. Mail and chat programs add
/// others to a link, such as `utm_source`.
fn without_ignored_fields(page: &str) -> String {
    let (path, query) = page.split_once('?').unwrap_or((page, ""));
    let default = Namespace::default_namespace();
    let fields: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
    let mut fields: Vec<(&str, &str)> = fields.iter().map(|(name, it)| (&**name, &**it)).collect();
    fields.retain(|field| match *field {
        (NAMESPACE, namespace) => namespace != default.as_str(),
        (name, _) => ["approval", "excluded", "stop"].contains(&name),
    });
    link(path, &default, &fields)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fields_that_select_something_tell_pages_apart() {
        for (page, expected) in [
            ("/approvals/1?utm_source=mail", "/approvals/1"),
            ("/approvals/1?namespace=default", "/approvals/1"),
            ("/resume?fbclid=7&namespace=acme&stop=1", "/resume?namespace=acme&stop=1"),
            ("/review?approval=1&excluded=1&x", "/review?approval=1&excluded=1"),
        ] {
            assert_eq!(without_ignored_fields(page), expected);
        }
    }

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
