//! Tells open pages how much has changed, by server-sent events. The page then fetches itself
//! again, or offers to do so. So nothing is shown here.

use std::{
    convert::Infallible,
    sync::{Arc, PoisonError, Weak},
    time::Duration,
};

use approval_api::{names::Principal, proto::WatchApprovalsRequest};
use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::{FutureExt, stream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::{
    auth::permissions::Rpc,
    inbox::{Inbox, auth::session::CurrentUser, form::FormFields},
    rpc::watch::{self, Watch},
};

/// Most open pages of one person that listen. Hidden pages do not.
const MAX_STREAMS_PER_PERSON: usize = 10;

/// The shortest interval between two messages. Changes within it are reported together.
const MIN_MESSAGE_INTERVAL: Duration = Duration::from_secs(1);

/// A message that the browser ignores. It shows whether the browser is still there.
const KEEP_ALIVE_MESSAGE: &str = ":\n\n";

/// The header with the last id that the browser has seen, when it connects again.
const LAST_EVENT_ID_HEADER: &str = "last-event-id";

pub(in crate::inbox) async fn stream(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    headers: HeaderMap,
    query: FormFields,
) -> Response {
    let service = &inbox.service;
    let caller = user.caller.calling(Rpc::WatchApprovals);
    let Ok(permit) = inbox.refresh_streams(&caller.principal).try_acquire_owned() else {
        return StatusCode::TOO_MANY_REQUESTS.into_response();
    };
    let last = headers.get(LAST_EVENT_ID_HEADER).and_then(|last| last.to_str().ok());
    let request = WatchApprovalsRequest {
        namespace: user.namespace.to_string(),
        after_cursor: last.unwrap_or_else(|| query.get("after")).to_owned(),
        ..Default::default()
    };
    let watch = match watch::start(service, caller, request).await {
        Ok(watch) => watch,
        // The page tries again.
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
    };
    let draining = service.draining.clone();
    let state = (inbox.clone(), headers, watch, draining, permit);
    let messages = stream::unfold(state, async |(inbox, headers, mut watch, draining, permit)| {
        let message = next(&mut watch, &draining).await?;
        // The person may have signed out, or their passkey may have been removed.
        inbox.is_signed_in(&headers).await.ok().filter(|is_signed_in| *is_signed_in)?;
        Some((Ok::<_, Infallible>(message), (inbox, headers, watch, draining, permit)))
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream")];
    (kind, Body::from_stream(messages)).into_response()
}

impl Inbox {
    /// The semaphore that limits a person's open streams.
    fn refresh_streams(&self, principal: &Principal) -> Arc<Semaphore> {
        let mut all = self.refresh_streams.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, permits| permits.strong_count() > 0);
        let known = all.get(principal).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(MAX_STREAMS_PER_PERSON));
            all.insert(principal.clone(), Arc::downgrade(&permits));
            permits
        })
    }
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
