//! Finds out who sends a request, and makes them wait behind their own requests. Only this
//! middleware gives a handler its user, so no page can forget its limits.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use approval_api::names::Principal;
use approval_runtime::{http_server::HttpLimits, listener::Peer};
use approval_service::{
    extension::{
        limits::{Limit, MAX_PAGE_CONNECTIONS, Share},
        logins::{KeyHash, Session},
    },
    transport::call_slot::CallSlot,
};
use axum::{
    Extension,
    body::Body,
    extract::{Request, State},
    http::{StatusCode, header, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use jiff::Timestamp;

use crate::{
    Inbox,
    auth::{
        current_user::AdmittedUser,
        problems::{check_shown_name, database_response, is_navigation, sign_in_first},
        session::identity,
    },
    form::RawFields,
    view::layout::{Problem, redirect},
};

/// Open pages keep a connection each. Behind a proxy, connections stay open between requests.
pub(crate) const HTTP_LIMITS: HttpLimits = HttpLimits {
    connections: MAX_PAGE_CONNECTIONS,
    max_connection_age: Duration::from_hours(1),
    header_timeout: Duration::from_secs(75),
    write_timeout: Duration::from_secs(60),
    header_bytes: 16 * 1024,
    keep_alive: true,
};

/// How a route admits a signed-in person.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RouteKind {
    /// Is built in a turn, and refused if the person has too many requests.
    Page,
    /// Is built in a turn that other pages don't use, and is never refused.
    StopPage,
    /// Commits without a turn, and is never refused. A page in its response takes a turn.
    Form,
    /// A `Form` whose response is one of the stop's pages.
    StopForm,
    /// A passkey's prompt. A denial may need one, so it is never refused, and does not count
    /// towards the total of pages.
    Challenge,
    /// Builds nothing, and is refused if the person has too many streams.
    Stream,
}

impl RouteKind {
    /// Fails with the limit that has refused the request.
    fn slot(self, inbox: &Inbox, person: &Principal, peer: &Peer) -> Result<Arc<CallSlot>, Limit> {
        let limit = match self {
            Self::Page => Limit::PageRequests,
            Self::Stream => Limit::PageStreams,
            Self::StopPage | Self::Form | Self::StopForm | Self::Challenge => {
                return Ok(inbox.slots.take_urgent(person, peer));
            }
        };
        inbox.slots.take(limit, person, peer).map_err(|refusal| {
            refusal.report(Some(person));
            limit
        })
    }

    fn turns(self, inbox: &Inbox, person: &Principal) -> Share {
        let limiter = inbox.service.limiter();
        match self {
            Self::Page | Self::Form | Self::Stream => limiter.share(Limit::Pages, person),
            Self::StopPage | Self::StopForm => limiter.share(Limit::StopPages, person),
            Self::Challenge => limiter.share(Limit::StopPages, person).without_total(),
        }
    }
}

/// The middleware of the routes that need a session. It runs after a form has arrived.
pub(crate) async fn admit(
    State((inbox, kind)): State<(Arc<Inbox>, RouteKind)>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Result<Response, Response> {
    let (mut parts, body) = request.into_parts();
    let key = inbox.session_key(&parts.headers).ok_or_else(|| sign_in_first(&parts))?;
    let (session, read_time) = read_session(&inbox, key, kind, &parts).await?;
    let slot = kind.slot(&inbox, &session.principal, &peer).map_err(too_many_requests)?;

    let queued = Instant::now();
    let turns = kind.turns(&inbox, &session.principal);
    let turn = match kind {
        RouteKind::Page | RouteKind::StopPage | RouteKind::Challenge => Some(turns.turn().await),
        RouteKind::Form | RouteKind::StopForm | RouteKind::Stream => None,
    };

    // The person may have signed out during the wait. The turn already limits these reads.
    if let Some(turn) = &turn
        && turn.has_queued()
    {
        let current = inbox.session(&key, false).await.map_err(database_response)?;
        current.ok_or_else(|| sign_in_first(&parts))?;
    }
    let now = read_time + queued.elapsed();

    // After the wait, so that the roles come from the current policy.
    let Ok(caller) = inbox.sign_in.caller(identity(&session), session.passkey, now) else {
        // The session stays deleted even if its authenticator is restored.
        inbox.logins.end_session(&key).await.map_err(database_response)?;
        return Err(sign_in_first(&parts));
    };
    if let Some(form) = parts.extensions.get::<RawFields>() {
        check_shown_name(form, &caller).map_err(IntoResponse::into_response)?;
    }

    let call = caller.call().clone();
    call.set_database_time(now);
    if let Some(turn) = turn {
        call.keep_turn(turn);
    }

    let is_page = matches!(kind, RouteKind::Page | RouteKind::StopPage);
    parts.extensions.insert(AdmittedUser { caller, key, session, now, turns, is_page });
    let mut response = next.run(Request::from_parts(parts, body)).await;

    // A form queues after its commit, so this response must not say that nothing was changed.
    let is_form = matches!(kind, RouteKind::Form | RouteKind::StopForm);
    if is_form && call.has_queued() && matches!(inbox.session(&key, false).await, Ok(None)) {
        response = redirect("/");
    }

    // A download keeps its caller while it waits for the client.
    call.end_turn();
    response.extensions_mut().insert(slot);
    Ok(response)
}

/// The session and the database's time.
async fn read_session(
    inbox: &Inbox,
    key: KeyHash,
    kind: RouteKind,
    parts: &Parts,
) -> Result<(Session, Timestamp), Response> {
    let _permit = inbox.service.limiter().share(Limit::SessionReads, (key, kind)).acquire().await;
    // An automatic refresh does not count as user activity.
    let found = inbox.session(&key, is_navigation(parts)).await.map_err(database_response)?;
    found.ok_or_else(|| sign_in_first(parts))
}

fn too_many_requests(limit: Limit) -> Response {
    let text = format!(
        "Too many pages are loading at once (limit: {}). Wait a moment, and reload this page.",
        limit.name()
    );
    let problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, "Too many requests", text);
    let next = ("Back to inbox", "/".to_owned());
    ([(header::RETRY_AFTER, "1")], Problem { next, ..problem }).into_response()
}

/// The middleware that counts the memory of every response until the client has read it.
pub(crate) async fn count_response(
    State(inbox): State<Arc<Inbox>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    let slot = response.extensions_mut().remove::<Arc<CallSlot>>();
    inbox.slots.send(response, slot, &peer).map(Body::new)
}
