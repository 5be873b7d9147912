//! The impact of stops: what they cancel, and whether they match anybody.

use std::{collections::BTreeSet, time::Duration};

use approval_api::names::Namespace;
use approval_core::{
    approval::{ApprovalView, State, people::People, stop::Stop, stop_match::StopMatch},
    error::Error,
};
use approval_display::{MAX_COUNTED_APPROVALS, workspace_names::suggest_ids};
use approval_engine::auth::{Caller, permissions::Rpc};
use approval_store::{Store, StoreError, approvals::listing::Selection};
use tokio::time::{error::Elapsed, timeout};
use uuid::Uuid;

use super::{NewStop, resume_scope};
use crate::rpc::{ApprovalService, workspace_names::Deleted};

/// How many open approvals a preview lists. Their titles need their contexts, but the count
/// doesn't.
const MAX_LISTED_APPROVALS: usize = 10;

/// The time limit for counting.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time limit for a search of the recent requests.
pub(super) const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The impact of some stops together.
#[derive(Debug, Default)]
pub struct Impact {
    /// How many requests and unused approvals they close, [`MAX_COUNTED_APPROVALS`] at most. `None`
    /// if those could not be counted in time.
    pub cancelled: Option<u32>,
    /// `Nobody` only if none of the stops matches anybody.
    pub matched: StopMatch,
    /// Whether they may apply to the caller, who then cannot resume them.
    pub bars_caller: bool,
    /// Whether the caller has no role that resumes them. Only a preview checks this.
    pub lacks_resume_role: bool,
    /// The ids of a few affected approvals that are still open.
    examples: Vec<Uuid>,
}

impl ApprovalService {
    /// The impact that stops would have, and a few of the approvals that they would close. The
    /// stops must have the same namespace and requester.
    pub async fn preview_impact(
        &self,
        caller: &Caller,
        stops: Vec<NewStop>,
    ) -> Result<(Impact, Vec<ApprovalView>), Error> {
        let stops: Vec<Stop> = stops.into_iter().map(|stop| stop.by(caller)).collect();
        for stop in &stops {
            self.check_scope(caller, Rpc::Stop, stop).await?;
        }
        let Some(namespace) = stops.first().map(|stop| stop.namespace.clone()) else {
            return Err(Error::NotAnApprover);
        };

        let lacks_resume_role = self.lacks_resume_role(caller, &stops).await;
        let impact = Impact { lacks_resume_role, ..self.impact(caller, stops).await };
        let store = self.store.of(caller);
        let examples = timeout(COUNT_TIMEOUT, store.approvals_by_id(&namespace, &impact.examples));
        let examples = log_failure(examples.await).unwrap_or_default();
        caller.check_again()?;
        Ok((impact, examples))
    }

    /// False if the tree cannot be read, because that must not keep anybody from stopping.
    async fn lacks_resume_role(&self, caller: &Caller, stops: &[Stop]) -> bool {
        for stop in stops {
            if resume_scope(caller, &stop.namespace).is_none()
                || self.check_scope(caller, Rpc::Resume, stop).await == Err(Error::NotAnApprover)
            {
                return true;
            }
        }
        false
    }

    /// The impact of existing stops, if the caller may create them.
    pub async fn past_impact(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Impact, Error> {
        let stops = self.store.of(caller).stops_by_id(namespace, ids).await?;
        for stop in &stops {
            self.check_scope(caller, Rpc::Stop, stop).await?;
        }
        Ok(self.impact(caller, stops).await)
    }

    /// A failure leaves parts of the result unknown, because it must not keep anybody from
    /// stopping.
    pub(super) async fn impact(&self, caller: &Caller, mut stops: Vec<Stop>) -> Impact {
        let store = self.store.of(caller);
        let people = caller.policy().people();
        let counted = timeout(COUNT_TIMEOUT, count(&store, &mut stops, people)).await;
        let mut impact = log_failure(counted).unwrap_or_default();

        let actor = caller.actor();
        let resumer = caller.may_approve().then_some(&actor);
        impact.bars_caller =
            stops.iter().any(|stop| stop.check_resumer(resumer, &[], people).is_err());

        impact.matched = if impact.cancelled.is_some_and(|count| count > 0) {
            StopMatch::Somebody
        } else {
            let matched = timeout(SEARCH_TIMEOUT, match_any(&store, &stops, people)).await;
            log_failure(matched).unwrap_or_default()
        };
        impact
    }

    /// The warning for a stop whose workspace is a display name.
    pub(super) async fn suggest_workspace_ids(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        workspace: &str,
    ) -> Option<String> {
        let matches = timeout(
            COUNT_TIMEOUT,
            self.workspaces_named(caller, namespace, workspace, Deleted::Excluded),
        );
        suggest_ids(workspace, &matches.await.ok()?.ok()?)
    }

    /// `None` if the tree cannot be read in time.
    pub(super) async fn is_workspace_unregistered(
        &self,
        caller: &Caller,
        stop: &Stop,
    ) -> Option<bool> {
        let store = self.store.of(caller);
        let ids = std::slice::from_ref(&stop.workspace_id);
        let found = timeout(COUNT_TIMEOUT, store.unregistered_ids(&stop.namespace, ids)).await;
        let unregistered = found.ok()?.ok()?;
        Some(!unregistered.is_empty())
    }
}

pub(super) fn log_failure<T>(result: Result<Result<T, StoreError>, Elapsed>) -> Option<T> {
    let result = result.unwrap_or_else(|_| Err(StoreError::Busy("it timed out".to_owned())));
    result.inspect_err(|failure| tracing::info!(%failure, "cannot check a stop's impact")).ok()
}

/// Also updates the stops' `users`, which a new stop lacks.
async fn count(store: &Store, stops: &mut [Stop], people: &People) -> Result<Impact, StoreError> {
    let mut open = BTreeSet::new();
    let mut cancelled = BTreeSet::new();
    for stop in stops {
        if stop.requester.is_some() {
            stop.users = store.users_of_aliases(&stop.aliases).await?;
        }

        let mut pages = store.open_requesters(&stop.namespace, Selection::of_stop(stop));
        while open.len() < MAX_COUNTED_APPROVALS as usize
            && let Some(page) = pages.next_page().await?
        {
            for one in page.into_iter().filter(|one| one.requester.is_stopped_by(stop, people)) {
                open.insert((one.state == Some(State::Approved), one.id));
                cancelled.insert(one.id);
            }
        }
        // Read the closed approvals last, because servers keep closing them while we count.
        cancelled.extend(store.ended_since(stop).await?);
    }

    let cancelled = u32::try_from(cancelled.len())
        .map_or(MAX_COUNTED_APPROVALS, |cancelled| cancelled.min(MAX_COUNTED_APPROVALS));
    // Approved requests come first, because closing them is more surprising. Then the newest.
    let examples = open.into_iter().rev().take(MAX_LISTED_APPROVALS).map(|(_, id)| id).collect();
    Ok(Impact { cancelled: Some(cancelled), examples, ..Impact::default() })
}

async fn match_any(
    store: &Store,
    stops: &[Stop],
    people: &People,
) -> Result<StopMatch, StoreError> {
    let mut matched = StopMatch::Unchecked;
    for stop in stops {
        matched = store.match_stop(stop, people).await?;
        if matched == StopMatch::Somebody {
            break;
        }
    }
    Ok(matched)
}
