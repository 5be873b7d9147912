//! Notifies open pages of the number of changes, through server-sent events. The page then reloads
//! itself or offers to, so nothing is rendered here.

use std::{convert::Infallible, sync::Arc, time::Duration};

use approval_service::rpc::watch::{self, Watch, WatchQuery};
use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::{FutureExt, stream};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{Query, Trimmed},
};

/// The shortest interval between two messages. Changes within it are reported together.
const MIN_MESSAGE_INTERVAL: Duration = Duration::from_secs(1);

/// A message that the browser ignores. It shows whether the browser is still connected.
const KEEP_ALIVE_MESSAGE: &str = ":\n\n";

/// The header with the last id that the browser has seen, when it reconnects.
const LAST_EVENT_ID_HEADER: &str = "last-event-id";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ChangesQuery {
    /// The cursor at which the page was read.
    after: Trimmed,
}

pub(crate) async fn stream(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    headers: HeaderMap,
    Query { query, .. }: Query<ChangesQuery>,
) -> Response {
    let service = &inbox.service;
    let caller = user.caller.clone();

    let last = headers.get(LAST_EVENT_ID_HEADER).and_then(|last| last.to_str().ok());
    let cursor = last.unwrap_or(&query.after).to_owned();
    let events = WatchQuery::after(user.namespace.clone(), cursor);
    let watch = match watch::start(service, caller, events).await {
        Ok(watch) => watch,
        // The page tries again.
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
    };

    let draining = service.draining();
    let state = (inbox.clone(), headers, watch, draining);
    let messages = stream::unfold(state, async |(inbox, headers, mut watch, draining)| {
        let message = next(&mut watch, &draining).await?;
        // The person may have signed out, or their passkey may have been removed.
        inbox.is_signed_in(&headers).await.ok().filter(|is_signed_in| *is_signed_in)?;
        Some((Ok::<_, Infallible>(message), (inbox, headers, watch, draining)))
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream")];
    // Otherwise nginx holds the messages back until its buffer is full.
    let unbuffered = [("x-accel-buffering", "no")];
    (kind, unbuffered, Body::from_stream(messages)).into_response()
}

/// The next message. None if the subscription has ended, for example because the person has no role
/// any more.
async fn next(watch: &mut Watch, draining: &CancellationToken) -> Option<String> {
    let mut last = watch.next(draining).await.ok()?;
    if !last.is_event() {
        return Some(KEEP_ALIVE_MESSAGE.to_owned());
    }

    let mut count = 1;
    tokio::time::sleep(MIN_MESSAGE_INTERVAL).await;
    while let Some(more) = watch.next(draining).now_or_never() {
        last = more.ok()?;
        count += u32::from(last.is_event());
    }

    // With the id, the browser misses nothing and counts nothing twice.
    Some(format!("id: {}\ndata: {count}\n\n", last.cursor()))
}
