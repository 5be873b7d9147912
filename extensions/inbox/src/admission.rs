//! Finds out who sends a request, and makes them wait behind their own requests. Only this
//! middleware gives a handler its user, so no page can forget its limits.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use approval_api::names::Principal;
use approval_core::error::Error;
use approval_runtime::{http_server::HttpLimits, listener::Peer, shares::Shares};
use approval_service::{
    extension::{
        Class, TurnQueue,
        logins::{KeyHash, Session},
    },
    transport::{
        limits::{CallSlot, Limits},
        page_limits::PageLimits,
    },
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
use tokio::sync::Semaphore;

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

pub const MAX_CONNECTIONS: usize = 1_000;

/// The maximum number of pages that are built at once, for all users. A page can hold megabytes of
/// contexts while it is built. The stop's pages have the same number again.
pub(crate) const MAX_CONCURRENT_PAGES: usize = 8;

/// The maximum number of pages that are laid out at once. With only one, a large request would hold
/// up the pages of all others.
const MAX_CONCURRENT_LAYOUTS: usize = 2;

/// The maximum number of one person's concurrent downloads. Each holds a few megabytes while the
/// browser does not read.
const MAX_EXPORTS_PER_PERSON: usize = 2;

/// A form with hundreds of decisions takes megabytes, and queues many commands.
const MAX_GROUP_FORMS_PER_PERSON: usize = 2;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Open pages keep a connection each. Behind a proxy, connections stay open between requests.
pub(crate) const HTTP_LIMITS: HttpLimits = HttpLimits {
    connections: MAX_CONNECTIONS,
    max_connection_age: Duration::from_hours(1),
    header_timeout: Duration::from_secs(75),
    write_timeout: WRITE_TIMEOUT,
    header_bytes: 16 * 1024,
    keep_alive: true,
};

const CALL_LIMITS: Limits = Limits {
    connections: MAX_CONNECTIONS,
    calls: MAX_CONNECTIONS,
    calls_per_principal: 32,
    streams: MAX_CONNECTIONS,
    // Hidden pages don't hold a stream.
    streams_per_principal: 10,
    memory: 32 * 1024 * 1024,
    write_timeout: WRITE_TIMEOUT,
    // HTTP/1.1 has no pings.
    ping_interval: Duration::MAX,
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

/// The limits that all routes share. The semaphores are never closed.
pub(crate) struct Admission {
    pub(crate) slots: PageLimits,
    /// Limits the concurrent reads of each session. Until a session has been read, its key is all
    /// that tells people apart.
    session_reads: Shares<(KeyHash, RouteKind)>,
    pages: Arc<Semaphore>,
    stop_pages: Arc<Semaphore>,
    /// Held while requests are laid out and rendered, which takes the most memory.
    pub(crate) layouts: Semaphore,
    pub(crate) exports: Shares<Principal>,
    /// Held from before a form with several decisions is expanded until its page is built. Take it
    /// before a turn.
    pub(crate) group_forms: Shares<Principal>,
}

impl Admission {
    pub(crate) fn new() -> Self {
        Self {
            slots: PageLimits::new(CALL_LIMITS),
            session_reads: Shares::new(1),
            pages: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            stop_pages: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            layouts: Semaphore::new(MAX_CONCURRENT_LAYOUTS),
            exports: Shares::new(MAX_EXPORTS_PER_PERSON),
            group_forms: Shares::new(MAX_GROUP_FORMS_PER_PERSON),
        }
    }
}

impl RouteKind {
    fn slot(self, inbox: &Inbox, person: &Principal, peer: &Peer) -> Result<Arc<CallSlot>, Error> {
        let slots = &inbox.admission.slots;
        match self {
            Self::Page => slots.request(person, peer),
            Self::Stream => slots.stream(person, peer),
            Self::StopPage | Self::Form | Self::StopForm | Self::Challenge => {
                Ok(slots.urgent_request(person, peer))
            }
        }
    }

    fn turns(self, inbox: &Inbox, person: &Principal) -> TurnQueue {
        let turns = inbox.service.turns();
        let Admission { pages, stop_pages, .. } = &inbox.admission;
        match self {
            Self::Page | Self::Form | Self::Stream => {
                turns.queue(person, Class::Read).within(pages)
            }
            Self::StopPage | Self::StopForm => {
                turns.queue(person, Class::Emergency).within(stop_pages)
            }
            Self::Challenge => turns.queue(person, Class::Emergency),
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
    let slot = kind.slot(&inbox, &session.principal, &peer).map_err(|_| too_many_requests())?;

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
    let _permit = inbox.admission.session_reads.of(&(key, kind)).acquire_owned().await;
    // An automatic refresh does not count as user activity.
    let found = inbox.session(&key, is_navigation(parts)).await.map_err(database_response)?;
    found.ok_or_else(|| sign_in_first(parts))
}

fn too_many_requests() -> Response {
    let text = "Too many pages are loading at once. Wait a moment, and reload this page.";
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
    inbox.admission.slots.send(response, slot, &peer).map(Body::new)
}
