//! A moved workspace gets its own copies of the stops that it would otherwise escape.
//!
//! Refusing the move would let the old approvers keep the workspace, just by stopping anybody. So
//! the move succeeds, and the workspace gets stops of its own.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use approval_api::names::{OnBehalfOf, Text};
use jiff::Timestamp;
use uuid::Uuid;

use super::Change;
use crate::{
    approval::{people::Person, stop::Stop, workspace::MovePaths},
    error::Error,
};

/// If a move needs more stops, it creates one for everybody instead. Otherwise the old approvers
/// could make the move too slow to commit, and leave the new ones thousands of stops to resume.
const MAX_CARRIED_STOPS: usize = 10;

/// A new stop of a moved workspace. It has no id yet, because the rules use no random numbers.
#[derive(Clone, Debug)]
pub struct CarriedStop(Stop);

impl CarriedStop {
    pub fn with_id(self, id: Uuid) -> Stop {
        Stop { id, ..self.0 }
    }
}

/// The start time of the latest resumed stop that a move leaves behind. The gate no longer finds
/// that stop, so the subtree must remember which idempotency keys it invalidated.
pub(super) fn cutoff_after_move(paths: &MovePaths, stops: &[Arc<Stop>]) -> Option<Timestamp> {
    let resumed = stops.iter().filter(|stop| stop.is_resumed && is_left_behind(stop, paths));
    resumed.map(|stop| stop.stop_time).max()
}

/// The stops that keep a moved workspace from escaping the active ones that it leaves behind.
///
/// A stop of a new ancestor is no substitute, because it may be about another incident, and be
/// resumed by somebody who has never heard of this one.
pub(super) fn carry_stops(
    change: &Change,
    paths: &MovePaths,
    stops: &[Arc<Stop>],
    now: Timestamp,
) -> Result<Vec<CarriedStop>, Error> {
    let active = stops.iter().map(Arc::as_ref).filter(|stop| !stop.is_resumed);
    let own = by_requester(active.clone().filter(|stop| stop.workspace_id == change.id));
    let mut escaped = by_requester(active.filter(|stop| is_left_behind(stop, paths)));
    escaped.retain(|requester, originals| {
        own.get(requester).is_none_or(|own| !can_replace(own, originals))
    });

    if escaped.len() <= MAX_CARRIED_STOPS {
        return escaped
            .into_values()
            .map(|originals| merge(&originals, change, now).map(CarriedStop))
            .collect();
    }

    // Any other stop of the workspace may be a stopped approver's own, which they can resume.
    if own.get(&None).is_some_and(|own| has_merged(own)) {
        return Ok(Vec::new());
    }

    let originals: Vec<&Stop> = escaped.into_values().flatten().collect();
    let merged = merge(&originals, change, now)?;
    let for_everybody = Stop {
        requester: None,
        aliases: Vec::new(),
        people: Vec::new(),
        users: Vec::new(),
        is_merged: true,
        ..merged
    };
    Ok(vec![CarriedStop(for_everybody)])
}

fn is_left_behind(stop: &Stop, paths: &MovePaths) -> bool {
    paths.from.contains(&stop.workspace_id) && !paths.to.contains(&stop.workspace_id)
}

/// The key `None` has the stops for everybody.
fn by_requester<'a>(
    stops: impl Iterator<Item = &'a Stop>,
) -> BTreeMap<Option<&'a str>, Vec<&'a Stop>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for stop in stops {
        groups.entry(stop.requester.as_ref().map(OnBehalfOf::as_str)).or_default().push(stop);
    }
    groups
}

/// Whether the workspace's `own` stops of a requester make a copy of `originals` redundant.
fn can_replace(own: &[&Stop], originals: &[&Stop]) -> bool {
    let own_people = people(own);
    aliases(originals).is_subset(&aliases(own))
        && people(originals).iter().all(|person| own_people.contains(person))
        && (has_merged(own) || !has_merged(originals))
}

fn has_merged(stops: &[&Stop]) -> bool {
    stops.iter().any(|stop| stop.is_merged)
}

/// Stops of the same name have different aliases if the policy changed between them.
fn aliases<'a>(stops: &[&'a Stop]) -> BTreeSet<&'a String> {
    stops.iter().flat_map(|stop| &stop.aliases).collect()
}

/// Like [`aliases`], for the entries of `[[people]]`.
fn people<'a>(stops: &[&'a Stop]) -> Vec<&'a Person> {
    let mut seen = HashSet::new();
    stops.iter().flat_map(|stop| &stop.people).filter(|person| seen.insert(*person)).collect()
}

/// One stop of the moved workspace in place of `originals`, for the requester of the first. It
/// omits their reasons, which can be about workspaces that the new approvers may not see.
fn merge(originals: &[&Stop], change: &Change, now: Timestamp) -> Result<Stop, Error> {
    let (first, others) =
        originals.split_first().ok_or_else(|| Error::internal("no stop to carry"))?;
    let reason = match others.len() {
        0 => format!("the workspace was moved out of stop {}", first.id),
        count => format!("the workspace was moved out of stop {} and {count} more", first.id),
    };
    let users: BTreeSet<_> = originals.iter().flat_map(|stop| &stop.users).collect();
    Ok(Stop {
        id: Uuid::nil(),
        namespace: first.namespace.clone(),
        workspace_id: change.id.clone(),
        requester: first.requester.clone(),
        aliases: aliases(originals).into_iter().cloned().collect(),
        people: people(originals).into_iter().cloned().collect(),
        users: users.into_iter().cloned().collect(),
        reason: Text::parse(&reason).map_err(Error::internal)?,
        stopped_by: change.actor.clone(),
        stopped_by_alias: change.actor_alias.clone(),
        // It must invalidate the same idempotency keys, even if the clock was set back.
        stop_time: originals.iter().map(|stop| stop.stop_time).fold(now, Timestamp::max),
        is_resumed: false,
        is_merged: has_merged(originals),
    })
}
