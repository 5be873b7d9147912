//! Whom a stop reaches. A name with a typing error stops nobody, so the response says so.

use std::{collections::BTreeSet, time::Duration};

use approval_api::{display::COUNTED, names::WorkspaceId};
use approval_core::approval::{
    Approval,
    people::People,
    stop::{Stop, target::Named},
};
use tokio::time::timeout;

use crate::{
    background::stops::open_approvals,
    rpc::ApprovalService,
    store::{
        StoreError,
        approvals::listing::{Filter, Selection},
        workspaces::is_below,
    },
};

/// Approvals that are read at once.
const PAGE: usize = 1_000;

/// How long they are counted. The stop holds already.
const PATIENCE: Duration = Duration::from_secs(1);

/// The warning for a name that may be wrong.
const NOBODY: &str = "nobody of this name has asked for an approval";

/// Whom a stop reaches.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// How many requests and unused approvals it ends, [`COUNTED`] at most. `None`: they could not
    /// be counted in time.
    pub(crate) ended: Option<u32>,
    /// Why it may not be what the approver meant. Empty: nothing seems wrong.
    pub(crate) warning: &'static str,
}

impl ApprovalService {
    /// Whom a stop reaches, or would reach.
    pub(crate) async fn reach(&self, stop: Stop, people: &People) -> Reach {
        let reach = timeout(PATIENCE, self.count(stop, people)).await;
        match reach.unwrap_or_else(|_| Err(StoreError::Busy("counting takes too long".to_owned())))
        {
            Ok(reach) => reach,
            Err(failure) => {
                tracing::info!(%failure, "cannot count what a stop ends");
                Reach::default()
            }
        }
    }

    async fn count(&self, mut stop: Stop, people: &People) -> Result<Reach, StoreError> {
        let store = self.store.for_reader(&stop.stopped_by);
        if let Some(name) = &stop.requester {
            stop.users = store.users_of_aliases(&Named::new(name, people).keys()).await?;
        }
        let (mut ended, mut before) = (BTreeSet::new(), None);
        loop {
            let (open, rest) = open_approvals(&store, &stop, people, before, PAGE).await?;
            ended.extend(open.iter().map(Approval::id));
            if rest.is_none() || ended.len() >= COUNTED as usize {
                break;
            }
            before = rest;
        }
        // Afterwards: servers end them meanwhile.
        let mut swept = store.ended_since(&stop).await?;
        swept.retain(|approval| stop.concerns_request(approval, people));
        let workspace = |approval: &Approval| approval.request.operation.workspace_id.clone();
        let workspaces: Vec<WorkspaceId> = swept.iter().map(workspace).collect();
        let paths = store.paths(&stop.namespace, &workspaces).await?;
        let roots = std::slice::from_ref(&stop.workspace_id);
        swept.retain(|one| stop.is_everywhere() || is_below(&paths, &workspace(one), roots));
        ended.extend(swept.iter().map(Approval::id));
        let is_known = !ended.is_empty() || self.is_known(&stop, people).await?;
        let ended = u32::try_from(ended.len()).map_or(COUNTED, |ended| ended.min(COUNTED));
        Ok(Reach { ended: Some(ended), warning: if is_known { "" } else { NOBODY } })
    }

    /// Whether the workspace and the requester of a stop occur in approvals or budget uses.
    async fn is_known(&self, stop: &Stop, people: &People) -> Result<bool, StoreError> {
        let store = self.store.for_reader(&stop.stopped_by);
        let (namespace, workspace) = (&stop.namespace, &stop.workspace_id);
        if let Some(name) = stop.requester.as_ref().filter(|_| stop.users.is_empty()) {
            let named = Named::new(name, people);
            if !store.has_budget_use(namespace, |who, name, _| named.reaches(who, name)).await?
                && !store.has_asked(namespace, |who, name| named.reaches(who, name)).await?
            {
                return Ok(false);
            }
        }
        if stop.is_everywhere() || store.known_path(namespace, workspace).await?.is_some() {
            return Ok(true);
        }
        let workspaces = Selection::These(vec![workspace.clone()]);
        let filter = Filter { workspaces, states: Vec::new(), actions: Vec::new(), person: None };
        Ok(!store.approvals(namespace, &filter, None, 1).await?.approvals.is_empty()
            || store.has_budget_use(namespace, |_, _, id| id == Some(workspace.as_str())).await?)
    }
}
