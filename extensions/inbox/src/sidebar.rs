//! Reads the list beside a request, and finds the request to offer after a decision. Describing a
//! request costs several times more than reading it, so only the requests that can appear in the
//! list are described, each with its whole group.

use std::collections::HashMap;

use approval_api::names::{Action, OnBehalfOf, Principal};
use approval_core::{
    approval::{Approval, ApprovalView, State},
    error::Error,
};
use approval_display::groups::MIN_GROUP_SIZE;
use approval_service::{extension::auth::Caller, rpc::read::ApprovalQuery};
use uuid::Uuid;

use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    position::Position,
    view::list::queue::{self, MAX_SIDEBAR_LINES, Queue, window_around},
};

/// The part of the list that a page needs.
#[derive(Clone, Copy)]
pub(crate) enum Focus<'a> {
    /// The page's own requests, for which it can ask [`Queue::outlier_label`]. The sidebar lists
    /// the neighbours of the first.
    On(&'a [Uuid]),
    /// The request that follows one which the person has just decided.
    After(&'a Approval),
}

/// Where the list has a request. Sorts by row, and then within a group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    row: Position,
    request: Position,
}

/// Requests with different keys never share a row.
#[derive(PartialEq, Eq, Hash)]
enum GroupKey<'a> {
    Severe(Uuid),
    Group(&'a Action, &'a Principal, Option<&'a str>),
}

impl<'a> GroupKey<'a> {
    fn of(approval: &'a Approval, position: Position) -> Self {
        if position.is_severe() {
            return Self::Severe(position.id());
        }
        let operation = &approval.request.operation;
        let on_behalf_of = operation.on_behalf_of.as_ref().map(OnBehalfOf::as_str);
        Self::Group(&operation.action, &operation.requested_by, on_behalf_of)
    }
}

impl Inbox {
    /// The requests that the person can approve. Empty if they cannot be listed, because the page
    /// that shows them in its sidebar is useful without them.
    pub(super) async fn queue(&self, user: &CurrentUser, focus: Focus<'_>) -> Queue {
        self.read_queue(user, focus).await.unwrap_or_default()
    }

    async fn read_queue(&self, user: &CurrentUser, focus: Focus<'_>) -> Result<Queue, Error> {
        let CurrentUser { caller, namespace, now, .. } = user;
        let search = ApprovalQuery { states: vec![State::Pending], ..ApprovalQuery::default() };
        let found = self.find_pending(user, search, None, "", |_| true).await?;
        let is_partial = found.rest.is_some() || found.omitted > 0;

        let mut pending = found.approvals;
        pending.retain(|one| !one.has_expired(*now));
        // A short list is described completely, which shows what the person can approve anyway.
        let mut unlisted = Vec::new();
        if pending.len() > MAX_SIDEBAR_LINES || matches!(focus, Focus::After(_)) {
            unlisted = self.service.retain_approvable(caller, namespace, &mut pending).await?;
        }

        let places = places(&pending, caller);
        let wanted = match focus {
            Focus::On(ids) => ids.to_vec(),
            Focus::After(decided) => {
                // An approval changes the expiry time, and so the position.
                let expire_time = self.service.pending_expire_time(caller, decided).await?;
                let position = Position::of(decided, caller).with_expire_time(expire_time);
                let place = former_place(decided, position, &pending, &places);
                let next = places.iter().filter(|other| **other > place).min();
                next.map(|next| next.request.id()).into_iter().collect()
            }
        };

        let mut queue = Queue { focus: wanted.first().copied(), is_partial, ..Queue::default() };
        let listed_rows = rows_around(&places, &wanted);
        let mut listed = Vec::new();
        for (one, place) in pending.into_iter().zip(places) {
            if listed_rows.contains(&place.row) {
                listed.push(one);
                continue;
            }
            if Some(&place.row) < listed_rows.first() {
                queue.skipped_above.push(place.request);
            } else {
                queue.skipped_below.push(place.request);
            }
            unlisted.push(one);
        }

        let mut rows = self.pending_rows(user, listed, unlisted).await?;
        rows.retain(|row| row.card.buttons.is_mine());
        queue.rows = queue::rows(rows);
        Ok(queue)
    }
}

/// The place of each request, in the same order.
fn places(pending: &[ApprovalView], caller: &Caller) -> Vec<Place> {
    let positions: Vec<Position> = pending.iter().map(|one| Position::of(one, caller)).collect();
    let mut groups: HashMap<GroupKey<'_>, Vec<Position>> = HashMap::new();
    for (one, &position) in pending.iter().zip(&positions) {
        groups.entry(GroupKey::of(one, position)).or_default().push(position);
    }

    let requests = pending.iter().zip(positions);
    requests.map(|(one, own)| place_among(own, &groups[&GroupKey::of(one, own)])).collect()
}

/// The place that a decided request would have if it were still among `pending`.
fn former_place(
    decided: &Approval,
    position: Position,
    pending: &[ApprovalView],
    places: &[Place],
) -> Place {
    let key = GroupKey::of(decided, position);
    let mut group = vec![position];
    for (one, place) in pending.iter().zip(places) {
        if GroupKey::of(one, place.request) == key {
            group.push(place.request);
        }
    }
    place_among(position, &group)
}

/// `group` has the positions of all requests with the same [`GroupKey`], including this one.
fn place_among(request: Position, group: &[Position]) -> Place {
    let first = group.iter().min().filter(|_| group.len() >= MIN_GROUP_SIZE);
    Place { row: first.copied().unwrap_or(request), request }
}

/// The rows around the first of the `wanted` requests, in order, and then the rows of the others.
fn rows_around(places: &[Place], wanted: &[Uuid]) -> Vec<Position> {
    let mut rows: Vec<Position> = places.iter().map(|place| place.row).collect();
    rows.sort();
    rows.dedup();

    let wanted_rows: Vec<Position> = wanted
        .iter()
        .filter_map(|id| places.iter().find(|place| place.request.id() == *id))
        .map(|place| place.row)
        .collect();
    let index = rows.iter().position(|row| Some(row) == wanted_rows.first()).unwrap_or(0);
    [&rows[window_around(index, rows.len())], &wanted_rows].concat()
}
