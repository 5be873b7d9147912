//! A series is a set of operations that replace one another, such as the deployments of one
//! service.
//!
//! The rule is that of Terraform's saved plans: a request is **stale** if a different operation of
//! its series ran after this operation was first requested. An operation "runs" when it consumes an
//! approval or a budget allows it.
//!
//! Behind a proxy, each comparison errs towards staleness. Any other request hash is a different
//! operation, but a new request continues earlier ones with the same denial hash, which is wider.

use std::{collections::BTreeMap, sync::Arc};

use approval_api::{
    digest::RequestHash,
    names::{Namespace, Text},
};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::{
    Event, EventKind, Operation, PartialApproval, State,
    transition::{HasStatus, change, expire, revoke_by},
};
use crate::duration::after;
pub use crate::model::series::{Membership, Run, SeriesHash};

/// A new request continues an earlier one for the same operation that closed this recently.
/// Otherwise a poller would lose the warning as soon as its request expired.
const CONTINUATION_WINDOW: SignedDuration = SignedDuration::from_hours(24);

/// The resolution of PostgreSQL's timestamps.
const TIMESTAMP_RESOLUTION: SignedDuration = SignedDuration::from_micros(1);

/// A namespace and a [`Membership::series`].
pub type SeriesKey = (Namespace, SeriesHash);

/// The requests for one operation since it last ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FirstRequest {
    /// When the first of them was made.
    pub time: Timestamp,
    /// The request hash of the first of them.
    pub request_hash: RequestHash,
    /// The last run that does not make them stale. `None`: every run does.
    pub preceding_run: Option<Timestamp>,
    /// When one of them was last made or closed.
    pub update_time: Timestamp,
}

/// What a new request inherits from an earlier one for the same operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Continuation {
    /// As in [`Request::first_request_time`](super::Request::first_request_time).
    pub first_request_time: Timestamp,
    /// As in [`FirstRequest::request_hash`].
    pub first_request_hash: RequestHash,
    /// As in [`ApprovalStatus::stale_time`](super::ApprovalStatus::stale_time).
    pub stale_time: Option<Timestamp>,
}

/// The stored state of a series.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Series {
    /// `None`: nothing has run yet.
    pub last_run: Option<Arc<Run>>,
    /// The first request of each operation, by denial hash. A batch reads only the entries for the
    /// operations that it handles.
    pub first_requests: BTreeMap<RequestHash, FirstRequest>,
}

impl Series {
    /// The earlier request that a new one would continue. `open` has the open approvals with the
    /// operation's denial hash.
    pub(super) fn continuation(
        &self,
        series: SeriesHash,
        operation: &Operation,
        open: &[&PartialApproval],
        now: Timestamp,
    ) -> Option<Continuation> {
        let is_recent = |time| now < after(time, CONTINUATION_WINDOW);
        // Expiry is recorded some time after it happens.
        let recent: Vec<_> =
            open.iter().filter(|approval| is_recent(approval.status.expire_time)).collect();
        let first = self.first_requests.get(&operation.denial_hash);
        let first = first.filter(|first| is_recent(first.update_time) || !recent.is_empty());

        // A request has no entry if it predates the reload that put its action into this series.
        let unlisted = recent.iter().filter(|approval| approval.request.series != Some(series));
        let unlisted =
            unlisted.map(|one| (one.request.create_time, one.request.operation.request_hash)).min();

        let listed = first.map(|first| (first.time, first.request_hash));
        let (first_request_time, first_request_hash) = listed.into_iter().chain(unlisted).min()?;

        let superseding_run = self.last_run.as_deref().filter(|run| {
            first.is_some_and(|first| first.preceding_run < Some(run.time))
                || run.operation != operation.request_hash
                    && unlisted.is_some_and(|(time, _)| time <= run.time)
        });
        let stale_time = superseding_run.map(|run| run.time);
        Some(Continuation { first_request_time, first_request_hash, stale_time })
    }

    /// Records that a call has made a request, or has closed one that a later request continues.
    pub(super) fn record_request(
        &mut self,
        operation: &Operation,
        earlier: Option<Continuation>,
        now: Timestamp,
    ) {
        let is_stale = earlier.is_some_and(|earlier| earlier.stale_time.is_some());
        let first = FirstRequest {
            time: earlier.map_or(now, |earlier| earlier.first_request_time),
            request_hash: earlier
                .map_or(operation.request_hash, |earlier| earlier.first_request_hash),
            preceding_run: if is_stale { None } else { self.last_run.as_ref().map(|run| run.time) },
            update_time: now,
        };
        self.first_requests.insert(operation.denial_hash, first);
    }

    /// Updates the state for an event of one of the series' approvals.
    pub(super) fn record_event(&mut self, event: &Event<PartialApproval>) {
        let PartialApproval { request, status, .. } = &event.approval;
        let operation = request.denial_hash;
        match event.kind {
            EventKind::Denied
            | EventKind::Expired
            | EventKind::Withdrawn
            | EventKind::Revoked
            | EventKind::Cancelled => {
                if let Some(first) = self.first_requests.get_mut(&operation) {
                    first.update_time = first.update_time.max(event.time.min(status.expire_time));
                }
            }
            EventKind::ResultReported => {
                let own = self.last_run.as_mut().filter(|run| run.approval_id == Some(request.id));
                if let Some(run) = own {
                    Arc::make_mut(run).result = status.result;
                }
            }
            EventKind::Requested
            | EventKind::Escalated
            | EventKind::Reviewed
            | EventKind::Approved
            | EventKind::Consumed
            | EventKind::ReasonAdded
            | EventKind::DenialLifted
            | EventKind::MarkedStale
            | EventKind::VerdictVoided => {}
        }
    }

    /// Records that an operation runs, and returns the events that make the other requests stale.
    /// `open` must have all open approvals of the series. `is_plain`: the call contains nothing
    /// beyond what its denial hash covers.
    pub(super) fn record_run<'a>(
        &mut self,
        operation: &Operation,
        is_plain: bool,
        title: &str,
        approval_id: Option<Uuid>,
        open: impl Iterator<Item = &'a PartialApproval>,
        now: Timestamp,
    ) -> Vec<Event<PartialApproval>> {
        let previous = self.last_run.take();
        let time =
            previous.as_ref().map_or(now, |run| now.max(after(run.time, TIMESTAMP_RESOLUTION)));
        let run = Run {
            time,
            operation: operation.request_hash,
            title: Some(title.to_owned()),
            approval_id,
            result: None,
            last_consume_time: match approval_id {
                Some(_) => Some(time),
                None => previous.and_then(|run| run.last_consume_time),
            },
        };

        let first = self.first_requests.get(&operation.denial_hash);
        if is_plain || first.is_some_and(|first| first.request_hash == run.operation) {
            self.first_requests.remove(&operation.denial_hash);
        }

        let mut events = Vec::new();
        for other in open.filter(|open| open.request.operation.request_hash != run.operation) {
            // The entry is gone if the same operation ran for another requester. This request is
            // still stale, and so is the one that follows it.
            let request = &other.request;
            self.first_requests.entry(request.denial_hash).or_insert(FirstRequest {
                time: request.first_request_time.unwrap_or(request.create_time),
                request_hash: request.operation.request_hash,
                preceding_run: None,
                update_time: request.create_time,
            });
            events.extend(make_stale(other, &run, now));
        }

        self.last_run = Some(Arc::new(run));
        events
    }
}

/// Marks an open approval as stale and voids its verdicts.
///
/// A run on a budget spares the verdicts that were given for a stale request. Otherwise an
/// autoscaler that runs every minute would prevent every quorum.
fn make_stale(
    approval: &PartialApproval,
    run: &Run,
    now: Timestamp,
) -> Option<Event<PartialApproval>> {
    let status = &approval.status;
    if status.has_expired(now) {
        return Some(expire(approval, now));
    }
    let voids_verdicts = run.approval_id.is_some() && !status.verdicts.is_empty();
    if status.stale_time.is_some() && !voids_verdicts {
        return None;
    }
    let mut event = match status.state {
        State::Approved => revoke_stale(approval, now),
        State::Pending => change(approval, EventKind::MarkedStale, None, now, |status| {
            status.verdicts.clear();
        }),
        State::Denied
        | State::Consumed
        | State::Expired
        | State::Withdrawn
        | State::Revoked
        | State::Cancelled => {
            return None;
        }
    };
    event.approval.status.stale_time.get_or_insert(run.time);
    Some(event)
}

/// Revokes an approval whose approvers did not know of a run.
pub(super) fn revoke_stale<A: HasStatus>(approval: &A, now: Timestamp) -> Event<A> {
    let reason = "another operation of its series ran; ask again if this one should still run";
    revoke_by(approval, None, Text::parse(reason).ok().as_ref(), now)
}
