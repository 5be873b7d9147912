//! The reads behind the pages about existing stops.

use std::{slice, time::Duration};

use approval_api::{
    names::{Alias, Namespace, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{State, people::Actor, period::Period, stop::Stop},
    error::Error,
};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_store::approvals::listing::{BudgetUses, Page};
use jiff::SignedDuration;
use tokio::time::timeout;
use uuid::Uuid;

use super::{resume_scope, visibility::StopVisibility};
use crate::rpc::{ApprovalService, read::ApprovalQuery};

/// How long before a stop [`ApprovalService::runs_before_stops`] starts.
const REVIEWED_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// How many operations one read of that period has, and how many reads one page may take.
const RUNS_PER_READ: usize = 50;
const MAX_READS_PER_PAGE: usize = 20;

/// How long a refused call waits for the name of the stop's creator.
const ALIAS_TIMEOUT: Duration = Duration::from_millis(500);

/// A stop with its complete reason, and its end if it was resumed.
pub struct StopDetails {
    pub id: Uuid,
    pub stop: proto::Stop,
    pub is_active: bool,
    /// Why `Resume` would refuse the caller, apart from a missing confirmation.
    pub resume_refusal: Option<Error>,
}

impl ApprovalService {
    /// Names the creator of a stop in its error as the page does, if `lister` may list the stop.
    /// Other errors, and those whose stop cannot be read in time, stay as they are.
    pub(in crate::rpc) async fn with_stopper_alias(
        &self,
        mut error: Error,
        lister: &Caller,
        namespace: &Namespace,
    ) -> Error {
        if let Error::Stopped { id, by, .. } | Error::StoppedAfterUse { id, by, .. } = &mut error
            && let Ok(Some(alias)) =
                timeout(ALIAS_TIMEOUT, self.stopper_alias(*id, lister, namespace)).await
        {
            *by = approval_display::ActorName::new(by, alias.as_str()).name_and_principal();
        }
        error
    }

    async fn stopper_alias(
        &self,
        id: Uuid,
        lister: &Caller,
        namespace: &Namespace,
    ) -> Option<Alias> {
        let store = self.store.of(lister);
        let stop = store.stops_by_id(namespace, &[id]).await.ok()?.pop()?;
        let stops = slice::from_ref(&stop);
        let visibility =
            StopVisibility::read_overlaps(&store, lister, namespace, stops).await.ok()?;
        lister.check_again().ok()?;
        if visibility.overlaps(&stop) { stop.stopped_by_alias } else { None }
    }

    /// The stops with these ids that the caller may see, from the database and not from the cache.
    pub async fn stop_details(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Vec<StopDetails>, Error> {
        let reader = caller.calling(Rpc::ListStops);
        let store = self.store.of(caller);
        let stops = store.stops_by_id(namespace, ids).await?;
        let visibility = StopVisibility::read(&store, &reader, namespace, &stops).await?;
        let ends = store.resume_events(namespace, &stops).await?;

        let scope = resume_scope(caller, namespace);
        let paths = match scope {
            Some(Scope::Subtrees(_)) if !stops.is_empty() => {
                let ids: Vec<WorkspaceId> =
                    stops.iter().map(|stop| stop.workspace_id.clone()).collect();
                store.paths(namespace, &ids).await?
            }
            Some(_) | None => Default::default(),
        };
        let active = self.stops.active().await?;
        let active: Vec<Stop> = active.of(namespace).iter().map(|stop| Stop::clone(stop)).collect();
        let actor = caller.actor();
        let resumer = caller.may_approve().then_some(&actor);

        let mut details = Vec::new();
        for stop in &stops {
            let Some(view) = visibility.view_with_end(stop, ends.get(&stop.id)) else { continue };
            let path = paths.get(&stop.workspace_id).map_or(&[][..], |path| &path[..]);
            let resume_refusal = if stop.is_permanent() {
                Some(Error::stopped(stop))
            } else if scope.as_ref().is_some_and(|scope| scope.covers(path)) {
                stop.check_resumer(resumer, &active, caller.policy().people()).err()
            } else {
                Some(Error::RoleMissing)
            };
            details.push(StopDetails {
                id: stop.id,
                stop: view,
                is_active: !stop.is_resumed,
                resume_refusal,
            });
        }
        caller.check_again()?;
        Ok(details)
    }

    /// A page of the used approvals and budget uses that some stops would have blocked, from an
    /// hour before the first stop. It has only those that the caller may list.
    pub async fn runs_before_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        ids: &[Uuid],
        before: Option<Uuid>,
    ) -> Result<Page, Error> {
        let reader = caller.calling(Rpc::ListStops);
        let store = self.store.of(caller);
        let mut stops = store.stops_by_id(namespace, ids).await?;
        let visibility = StopVisibility::read_overlaps(&store, &reader, namespace, &stops).await?;
        stops.retain(|stop| visibility.overlaps(stop));
        let first = stops.iter().map(|stop| stop.stop_time).min().ok_or(Error::StopNotFound)?;
        // Operations run again after a resume, and would bury those from before the stop.
        let last = stops.iter().map(|stop| stop.stop_time).max();
        let until = last
            .filter(|_| stops.iter().all(|stop| stop.is_resumed))
            .and_then(|time| time.checked_add(SignedDuration::from_micros(1)).ok());

        let mut search = ApprovalQuery {
            include_descendants: true,
            states: vec![State::Consumed],
            period: Period { since: first.checked_sub(REVIEWED_PERIOD).ok(), until },
            budget_uses: BudgetUses::Included,
            ..ApprovalQuery::default()
        };
        if !stops.iter().any(Stop::is_everywhere) {
            search.workspaces = stops.iter().map(|stop| stop.workspace_id.clone()).collect();
        }

        let mut runs = self.find(caller, namespace, search.clone(), before, RUNS_PER_READ).await?;
        retain_stopped(&mut runs, &stops, caller);
        for _ in 1..MAX_READS_PER_PAGE {
            if runs.rest.is_none() || runs.approvals.len() + runs.uses.len() >= RUNS_PER_READ {
                break;
            }
            let mut page =
                self.find(caller, namespace, search.clone(), runs.rest, RUNS_PER_READ).await?;
            retain_stopped(&mut page, &stops, caller);
            runs.approvals.extend(page.approvals);
            runs.uses.extend(page.uses);
            runs.rest = page.rest;
        }
        Ok(runs)
    }
}

/// Keeps the operations whose requester one of the stops names.
fn retain_stopped(page: &mut Page, stops: &[Stop], caller: &Caller) {
    let people = caller.policy().people();
    page.approvals
        .retain(|approval| stops.iter().any(|stop| stop.applies_to_request(approval, people)));
    page.uses.retain(|used| {
        let actor = Actor::without_alias(&used.actor);
        stops.iter().any(|stop| stop.applies_to(&actor, used.on_behalf_of.as_ref(), people))
    });
}
