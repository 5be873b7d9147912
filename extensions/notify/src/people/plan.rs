//! Chooses what to send next. It has no I/O and no clock.

use tokio::time::Instant;
use uuid::Uuid;

use super::state::{Background, Route, State, Step, Unsent};
use crate::channels::Capabilities;

/// Returns its step if that may be taken now.
pub(super) type Priority = fn(&State, Capabilities, Instant) -> Option<Step>;

/// The first of these that has a step wins. Posts come first, and the loop waits for each. The last
/// two run in the background, one at a time, so they never delay a post.
pub(super) const PRIORITIES: [Priority; 6] =
    [stop, separate_message, digest, failed_message, follow_ups, edit_or_clear];

pub(super) fn next(state: &State, channel: Capabilities, now: Instant) -> Step {
    next_by(&PRIORITIES, state, channel, now)
}

pub(super) fn next_by(
    priorities: &[Priority],
    state: &State,
    channel: Capabilities,
    now: Instant,
) -> Step {
    let step = priorities.iter().find_map(|priority| priority(state, channel, now));
    step.unwrap_or_else(|| Step::WaitUntil(state.next_deadline(now)))
}

/// A stop or a resume waits for nothing but the backoff, with one exception: a request that one
/// stop has overtaken goes before the next stop, so that many stops cannot starve the requests.
fn stop(state: &State, channel: Capabilities, now: Instant) -> Option<Step> {
    let (source, namespaces) = state.stops.next()?;
    let requests: [Priority; 3] = [separate_message, digest, failed_message];
    let is_request_due = requests.iter().any(|priority| priority(state, channel, now).is_some());
    if state.posts.is_paused(now) || is_request_due && state.attempts_before_next_stop > 0 {
        return None;
    }
    Some(Step::Stop { source: source.clone(), namespaces, overtakes_request: is_request_due })
}

/// A request's own message, a reminder or a direct message.
fn separate_message(state: &State, channel: Capabilities, now: Instant) -> Option<Step> {
    let (id, unsent) = most_urgent(state, channel, now)?;
    if state.posts.failure_rank(id).is_some() { None } else { post(id, unsent, state, channel) }
}

/// One message for all requests that get none of their own.
fn digest(state: &State, channel: Capabilities, now: Instant) -> Option<Step> {
    if state.posts.is_paused(now) || now < state.digest_time()? {
        return None;
    }

    let shared = state.unsent.iter().filter(|(_, one)| is_for_digest(one, state, channel, now));
    let ids: Vec<Uuid> = shared.map(|(id, _)| *id).collect();
    if ids.is_empty() {
        return None;
    }
    Some(after_follow_ups(state, Step::Digest { ids, follow_ups: due_follow_ups(state, channel) }))
}

/// A separate message that has failed lets the others go first, in case the receiver refuses only
/// this one. After any success, it has its usual priority again.
fn failed_message(state: &State, channel: Capabilities, now: Instant) -> Option<Step> {
    let (id, unsent) = most_urgent(state, channel, now)?;
    if state.posts.failure_rank(id).is_some() { post(id, unsent, state, channel) } else { None }
}

/// Follow-ups get a message of their own only if no request is unsent, because a request takes them
/// along. They are rare, because requests need the chat's rate limit.
fn follow_ups(state: &State, channel: Capabilities, now: Instant) -> Option<Step> {
    let ids = due_follow_ups(state, channel);
    let is_idle = state.background.is_none() && state.stops.is_empty() && state.unsent.is_empty();
    if !is_idle || ids.is_empty() || now < state.follow_up_time()? {
        return None;
    }
    Some(Step::FollowUps(ids))
}

/// These wait for the stops, so that people read why a request was cancelled before they see it.
/// An edit that has failed lets the others go first, and so does one about a pending request,
/// because a reload outdates all of those.
fn edit_or_clear(state: &State, channel: Capabilities, now: Instant) -> Option<Step> {
    if state.background.is_some() || state.edits.is_paused(now) || !state.stops.is_empty() {
        return None;
    }

    if channel.clears {
        // A post that has failed may have arrived, and its retry must not come after its clearing.
        let is_retrying = state.posts.has_failed() && !state.unsent.is_empty();
        let ids: Vec<Uuid> = state.outdated.iter().map(|one| one.id).collect();
        return if ids.is_empty() || is_retrying { None } else { Some(Step::Clear(ids)) };
    }
    let editable = state.outdated.iter().filter(|one| one.is_edited(channel));
    editable
        .min_by_key(|one| (state.edits.failure_rank(one.id), one.is_pending))
        .map(|one| Step::Edit(one.id))
}

/// The request for the next separate message, if one is due. Those that have failed take turns, and
/// so do the requesters of direct messages. Then high severity goes first, then new requests before
/// reminders, and then the oldest.
fn most_urgent(state: &State, channel: Capabilities, now: Instant) -> Option<(Uuid, &Unsent)> {
    if state.posts.is_paused(now) || now < state.batch_time()? {
        return None;
    }

    let separate = state.unsent.iter().filter(|(_, one)| !is_for_digest(one, state, channel, now));
    separate.map(|(id, one)| (*id, one)).min_by_key(|(id, one)| {
        let fairness =
            (state.posts.failure_rank(*id), state.recipients.last_served(&one.requested_by));
        let is_new_request = one.is_pending && !matches!(one.route, Some(Route::Reminder(_)));
        (fairness, !one.is_severe, !is_new_request, *id)
    })
}

fn post(id: Uuid, unsent: &Unsent, state: &State, channel: Capabilities) -> Option<Step> {
    let route = unsent.route.clone()?;
    let follow_ups = due_follow_ups(state, channel);
    Some(after_follow_ups(state, Step::Post { id, route, follow_ups }))
}

/// A full digest must go at once, because no more events are read until then.
fn is_for_digest(unsent: &Unsent, state: &State, channel: Capabilities, now: Instant) -> bool {
    let has_room = state.own_messages.has_room(now) && !state.is_full();
    !channel.edits || unsent.route == Some(Route::Channel) && !has_room
}

/// The requests that need a follow-up, except those that are about to be posted again.
fn due_follow_ups(state: &State, channel: Capabilities) -> Vec<Uuid> {
    let due = state.outdated.iter().filter(|one| one.gets_follow_up(channel));
    due.map(|one| one.id).filter(|id| !state.unsent.contains_key(id)).collect()
}

/// A follow-up must never arrive after the message about a later request, or a chat's last word
/// could be "Approved" for an operation that is waiting again. So one that is on its way is
/// abandoned first, and then goes with the request.
fn after_follow_ups(state: &State, post: Step) -> Step {
    if state.background == Some(Background::FollowUps) { Step::AbandonFollowUps } else { post }
}
