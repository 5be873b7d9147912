//! `WatchApprovals`: sends a subscription's events with cursors and bookmarks.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use approval_api::{
    names::{Namespace, Principal, WorkspaceId},
    proto::{
        EventType, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart,
        event::Subject,
        watch_approvals_response::Message,
        {self},
    },
};
use approval_core::{
    approval::{Approval, Entry, stop::is_everywhere},
    error::Error,
};
use approval_engine::{
    auth::{Caller, ReadScope, Scope},
    feed::{Feed, Subscription, cursor::Cursor},
};
use approval_policy::Policy;
use approval_store::{
    Store,
    approvals::listing::Selection,
    log::{Log, events::LoggedEvent},
};
use futures_util::Stream;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};
use uuid::Uuid;

pub(crate) use self::query::WatchQuery;
use super::{ApprovalService, renewed_caller::RenewedCaller};
use crate::{
    proto::convert,
    rpc::scope::selection,
    transport::{
        auth_layer::{
            AuthenticatedCall, {self},
        },
        deadline::{OnTimeout, with_deadline},
        timeout_header,
    },
};

mod delivery;
mod query;

/// The interval between bookmarks on a quiet stream.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(15);

const PENDING_PAGE_SIZE: usize = 16;

/// `WatchApprovals`. The client's deadline limits only the start of the stream.
pub(super) async fn watch_approvals(
    service: Arc<ApprovalService>,
    mut request: Request<WatchApprovalsRequest>,
) -> Result<impl Stream<Item = Result<WatchApprovalsResponse, Status>>, Error> {
    let deadline = timeout_header::of(request.metadata());
    let AuthenticatedCall { caller, slot } = auth_layer::authenticated(&mut request)?;
    let write_timeout = service.write_timeout;
    let draining = service.draining.clone();
    let start =
        Box::pin(
            async move { start(&service, caller, WatchQuery::parse(request.into_inner())?).await },
        );
    let on_timeout = OnTimeout::Continue(Error::TimedOut);
    let watch = with_deadline(deadline, Duration::ZERO, slot.clone(), on_timeout, start).await?;
    Ok(delivery::stream(watch, slot, write_timeout, draining))
}

/// A message before its conversion. A converted context takes more memory.
pub(crate) struct Update {
    payload: Payload,
    namespace: Namespace,
    /// Empty while the stream cannot be resumed.
    cursor: String,
    /// Provides the titles of approvals.
    policy: Arc<Policy>,
    subscriber: Principal,
}

enum Payload {
    Event(Arc<LoggedEvent>),
    Pending(Box<Approval>),
    Bookmark(proto::Bookmark),
}

impl Update {
    fn new(payload: Payload, namespace: Namespace, cursor: String, subscriber: &Caller) -> Self {
        let policy = subscriber.policy.clone();
        let subscriber = subscriber.principal.clone();
        Self { payload, namespace, cursor, policy, subscriber }
    }

    /// The approximate size of the message in memory.
    pub(crate) fn bytes(&self) -> usize {
        match &self.payload {
            Payload::Event(logged) => logged.bytes(),
            Payload::Pending(approval) => approval.text_bytes(),
            Payload::Bookmark(_) => 0,
        }
    }

    /// The position after the message. Empty while the stream cannot be resumed.
    pub(crate) fn cursor(&self) -> &str {
        &self.cursor
    }

    /// Whether the message is an event.
    pub(crate) fn is_event(&self) -> bool {
        matches!(self.payload, Payload::Event(_))
    }

    pub(crate) fn into_message(self) -> Result<WatchApprovalsResponse, Error> {
        let policy = &*self.policy;
        let message = match self.payload {
            Payload::Event(logged) => {
                let mut event =
                    convert::event(&self.namespace, logged.revision, &logged.entry, policy)?;
                if let Some(Subject::Approval(approval)) = &mut event.subject {
                    convert::hide_last_run(approval, &self.subscriber);
                }
                Message::Event(event)
            }
            Payload::Pending(approval) => {
                let mut approval = convert::approval(&approval, policy)?;
                convert::hide_last_run(&mut approval, &self.subscriber);
                Message::PendingApproval(approval)
            }
            Payload::Bookmark(bookmark) => Message::Bookmark(bookmark),
        };
        Ok(WatchApprovalsResponse { message: Some(message), cursor: self.cursor })
    }
}

/// The events that a subscriber gets.
struct EventFilter {
    read_scope: ReadScope,
    workspaces: Vec<WorkspaceId>,
    include_descendants: bool,
    types: Vec<EventType>,
}

impl EventFilter {
    fn matches(&self, logged: &LoggedEvent) -> bool {
        let applies_to_all = match &logged.entry {
            Entry::Stop(event) => is_everywhere(&event.workspace_id),
            Entry::Approval(_) | Entry::Workspace(_) | Entry::BudgetUsed(_) => false,
        };
        let has_type =
            self.types.is_empty() || self.types.contains(&convert::entry_type(logged.entry.kind()));
        if applies_to_all {
            return has_type && self.read_scope.scope != Scope::Subtrees(Vec::new());
        }
        let is_visible = |path| self.is_own(logged) || self.is_in_scope(logged, path);
        // Both must hold on the same side of a move, or a filter could reveal the other side.
        has_type && logged.paths().any(|path| self.selects(path) && is_visible(path))
    }

    /// Whether the subscriber has asked for the first workspace of a path.
    fn selects(&self, path: &[WorkspaceId]) -> bool {
        let levels = if self.include_descendants { path.len() } else { 1 };
        self.workspaces.is_empty()
            || path.iter().take(levels).any(|id| self.workspaces.contains(id))
    }

    /// An event as the subscriber sees it. The reason for a namespace-wide stop of a requester is
    /// shown only to subscribers who can see the whole namespace.
    fn redact(&self, logged: Arc<LoggedEvent>) -> Arc<LoggedEvent> {
        let scope = &self.read_scope.scope;
        let entry = match &logged.entry {
            _ if *scope == Scope::All => return logged,
            Entry::Stop(event) => Entry::Stop(event.redacted()),
            Entry::Workspace(event) => Entry::Workspace(event.redacted(|path| scope.covers(path))),
            Entry::Approval(_) | Entry::BudgetUsed(_) => return logged,
        };
        Arc::new(LoggedEvent { entry, ..(*logged).clone() })
    }

    /// An escalation also needs the right to its approval, which may have moved away since.
    fn is_in_scope(&self, logged: &LoggedEvent, path: &[WorkspaceId]) -> bool {
        let scope = &self.read_scope.scope;
        scope.covers(path) && (logged.approval_event().is_none() || scope.covers(&logged.origin))
    }

    /// Whether the subscriber has requested the approval or used the budget. It does not learn
    /// which other workspaces an approval was escalated to.
    fn is_own(&self, logged: &LoggedEvent) -> bool {
        let subscriber = self.read_scope.requested_by.as_ref();
        match &logged.entry {
            Entry::Approval(event) => {
                let operation = &event.approval.request.operation;
                subscriber == Some(&operation.requested_by)
                    && event.workspace_id == operation.workspace_id
            }
            Entry::BudgetUsed(event) => subscriber == Some(&event.actor),
            Entry::Workspace(_) | Entry::Stop(_) => false,
        }
    }
}

/// A validated subscription and its starting position.
pub(crate) struct Watch {
    store: Store,
    /// The remaining pending approvals, as they were at the start.
    pending: VecDeque<Uuid>,
    /// Messages to send before the first event: pending approvals, and then the bookmark.
    first: VecDeque<Update>,
    subscription: Subscription,
    filter: EventFilter,
    namespace: Namespace,
    epoch: Uuid,
    /// The position: everything up to here was sent or filtered out.
    revision: i64,
    tag: i64,
    /// The time of the next bookmark.
    next_bookmark: Instant,
    rights: RenewedCaller,
    /// During a shutdown: the last revision to send.
    last: Option<i64>,
}

/// Checks the caller's rights and finds the start of the subscription.
pub(crate) async fn start(
    service: &ApprovalService,
    caller: Caller,
    query: WatchQuery,
) -> Result<Watch, Error> {
    let store = &service.store.for_reader(&caller.principal);
    let feed = &service.feed.for_reader(&caller.principal);
    let WatchQuery { namespace, workspaces, include_descendants, types, from, after_cursor } =
        query;
    let mut rights = RenewedCaller::new(&service.access, caller, namespace.clone());
    let read_scope = rights.read_scope()?;
    let filter = EventFilter { read_scope, workspaces, include_descendants, types };
    let mut pending = None;
    let cursor = match from {
        _ if !after_cursor.is_empty() => {
            let checked = Cursor::decode(&after_cursor, &namespace)?.check(store).await;
            checked.inspect_err(|error| {
                if *error == Error::HistoryChanged {
                    // Only a hint, because anyone can forge such a cursor.
                    let hint = "was the database restored without `migrate --new-history`?";
                    tracing::info!(%namespace, hint, "a cursor is ahead of the log, or belongs to another log");
                }
            })?
        }
        WatchStart::Unspecified => {
            Cursor::at_end(&namespace, &store.confirmed_log(&namespace).await?)
        }
        WatchStart::Oldest => {
            let log = store.log(&namespace).await?;
            let revision = log.floor;
            let tag = log.floor_tag;
            Cursor { namespace, epoch: log.epoch, revision, tag }
        }
        WatchStart::Pending => {
            let ReadScope { scope, requested_by } = &filter.read_scope;
            let addressed = Selection::of(&filter.workspaces, include_descendants);
            let visible = (&selection(scope), requested_by.as_ref());
            let (ids, log) = store.pending(&namespace, visible, &addressed).await?;
            pending = Some(ids);
            Cursor::at_end(&namespace, &log)
        }
    };
    Ok(Watch::at(store, feed, filter, cursor, pending, rights))
}

impl Watch {
    fn at(
        store: &Store,
        feed: &Feed,
        filter: EventFilter,
        cursor: Cursor,
        pending: Option<Vec<Uuid>>,
        rights: RenewedCaller,
    ) -> Self {
        let pending_complete = pending.is_some();
        let mut watch = Self {
            store: store.clone(),
            pending: pending.unwrap_or_default().into(),
            first: VecDeque::new(),
            subscription: feed.subscribe(&cursor.namespace, cursor.position()),
            filter,
            namespace: cursor.namespace,
            epoch: cursor.epoch,
            revision: cursor.revision,
            tag: cursor.tag,
            next_bookmark: Instant::now() + BOOKMARK_INTERVAL,
            rights,
            last: None,
        };
        let bookmark = watch.bookmark(pending_complete);
        watch.first.push_back(bookmark);
        watch
    }

    /// Waits for the next message. An error ends the stream.
    pub(crate) async fn next(&mut self, draining: &CancellationToken) -> Result<Update, Error> {
        if self.rights.are_stale() {
            let read_scope = self.rights.read_scope()?;
            if read_scope != self.filter.read_scope && !self.first.is_empty() {
                // The remaining messages were chosen for the old rights.
                return Err(Error::StoreUnavailable);
            }
            self.filter.read_scope = read_scope;
        }
        if !self.first.is_empty() && draining.is_cancelled() {
            return Err(Error::Draining);
        }
        while !self.pending.is_empty() && self.first.len() <= 1 {
            Box::pin(self.read_pending()).await?;
        }
        if let Some(first) = self.first.pop_front() {
            return Ok(first);
        }
        loop {
            if self.last.is_some_and(|last| self.revision >= last) {
                return Err(Error::Draining);
            }
            // The page has another event, so there is nothing to wait for.
            let logged = match self.subscription.next_buffered() {
                Some(logged) => logged,
                None => tokio::select! {
                    biased;
                    // Events up to now are still sent.
                    () = draining.cancelled(), if self.last.is_none() => {
                        self.last = Some(Box::pin(self.subscription.head()).await?);
                        continue;
                    }
                    () = self.rights.recheck_due() => {
                        self.filter.read_scope = self.rights.read_scope()?;
                        continue;
                    }
                    () = tokio::time::sleep_until(self.next_bookmark) => {
                        self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                        return Ok(self.bookmark(false));
                    }
                    logged = self.subscription.next() => logged?,
                },
            };
            if self.epoch == Log::NONE.epoch {
                // The log was created after the stream started.
                self.epoch = Box::pin(self.store.log(&self.namespace)).await?.epoch;
            }
            (self.revision, self.tag) = (logged.revision, logged.tag);
            if self.filter.matches(&logged) {
                self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                return Ok(self.update(Payload::Event(self.filter.redact(logged))));
            }
        }
    }

    /// The approximate memory used by prefetched messages.
    pub(crate) fn buffered_bytes(&self) -> usize {
        let first: usize = self.first.iter().map(Update::bytes).sum();
        self.pending.len() * size_of::<Uuid>() + first + self.subscription.buffered_bytes()
    }

    /// Drops the prefetched messages. They are read again when the client continues.
    pub(crate) fn drop_read_ahead(&mut self) {
        self.subscription.drop_read_ahead();
    }

    /// Reads more pending approvals, and the bookmark at their end.
    async fn read_pending(&mut self) -> Result<(), Error> {
        let ids: Vec<Uuid> =
            self.pending.drain(..PENDING_PAGE_SIZE.min(self.pending.len())).collect();
        if self.pending.is_empty() {
            // Otherwise its memory would be kept until the stream ends.
            self.pending = VecDeque::new();
        }
        let bookmark = self.first.pop_back();
        let approvals = self.store.approvals_as_of(&self.namespace, &ids, self.revision).await?;
        if approvals.len() < ids.len() {
            // Retention has deleted events that are needed to restore these approvals.
            return Err(Error::CursorExpired);
        }
        let caller = self.rights.caller();
        self.first.extend(approvals.into_iter().map(|approval| {
            let payload = Payload::Pending(Box::new(approval));
            Update::new(payload, self.namespace.clone(), String::new(), caller)
        }));
        self.first.extend(bookmark);
        Ok(())
    }

    /// A bookmark with the current position.
    fn bookmark(&self, pending_complete: bool) -> Update {
        let revision = self.revision;
        self.update(Payload::Bookmark(proto::Bookmark { revision, pending_complete }))
    }

    fn update(&self, payload: Payload) -> Update {
        let Self { namespace, epoch, revision, tag, .. } = self;
        let cursor =
            Cursor { namespace: namespace.clone(), epoch: *epoch, revision: *revision, tag: *tag };
        Update::new(payload, namespace.clone(), cursor.encode(), self.rights.caller())
    }
}
