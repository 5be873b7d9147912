//! Reads what a person needs to know about some approvals, besides the approvals themselves.

use std::collections::HashMap;

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{Approval, Request, history::Ending};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    history,
    questions::{SentBackRequest, sent_back_before},
};
use crate::{
    Store, StoreError,
    log::retention::clock,
    workspaces::{NamedPaths, has_tree, named_paths},
};

/// Selects the facts to read. No statement is sent for an empty list or a known fact.
#[derive(Default)]
pub struct FactsQuery<'a> {
    /// The workspaces whose paths are read.
    pub workspaces: Vec<WorkspaceId>,
    /// See [`Store::named_paths`].
    pub named_levels: usize,
    /// Whether to read [`Facts::has_tree`].
    pub needs_has_tree: bool,
    /// The pending requests whose history is read.
    pub pending: Vec<&'a Request>,
    /// The maximum length of a reason in that history.
    pub max_quote_chars: usize,
    /// The approval for which [`Facts::last_approved`] is read.
    pub to_compare: Option<&'a Approval>,
    /// The request for which [`Facts::sent_back`] is read.
    pub successor: Option<&'a Request>,
    /// The database's time, if the caller has already read it.
    pub now: Option<Timestamp>,
}

/// The facts are not filtered by anybody's permissions.
pub struct Facts {
    /// The database's time.
    pub now: Timestamp,
    pub paths: NamedPaths,
    /// See [`Store::has_tree`]. False if it was not asked for.
    pub has_tree: bool,
    /// Whether [`Store::check_nothing_is_lost`] fails.
    pub has_lost_commits: bool,
    /// See [`Store::history`].
    pub history: HashMap<Uuid, Vec<Ending>>,
    /// The request for the same workspace and action that was most recently approved or used. Once
    /// [`FactsQuery::to_compare`] is no longer pending, later ones don't count.
    pub last_approved: Option<Uuid>,
    /// The requests that were sent back before [`FactsQuery::successor`], newest first.
    pub sent_back: Vec<SentBackRequest>,
}

impl Store {
    /// Takes one round trip on one connection. Each statement has its own snapshot.
    pub async fn facts(
        &self,
        namespace: &Namespace,
        query: &FactsQuery<'_>,
    ) -> Result<Facts, StoreError> {
        let lease = self.reading_connection().await?;
        let now = async {
            match query.now {
                Some(now) => Ok(now),
                None => clock(&lease).await,
            }
        };
        let has_tree = async {
            if query.needs_has_tree { has_tree(&lease, namespace).await } else { Ok(false) }
        };
        let last_approved = async {
            match query.to_compare {
                Some(approval) => history::last_approved(&lease, approval).await,
                None => Ok(None),
            }
        };
        let sent_back = async {
            match query.successor {
                Some(request) => sent_back_before(&lease, request).await,
                None => Ok(Vec::new()),
            }
        };

        // A cancelled page must not leave these statements to the connection's next user.
        lease.mark_broken();
        let (now, paths, has_tree, last_approved, sent_back, history) = tokio::try_join!(
            biased;
            now,
            named_paths(&lease, namespace, &query.workspaces, query.named_levels),
            has_tree,
            last_approved,
            sent_back,
            history::read(&lease, namespace, &query.pending, query.max_quote_chars),
        )?;
        lease.mark_healthy();

        let has_lost_commits = self.check_nothing_is_lost().is_err();
        Ok(Facts { now, paths, has_tree, has_lost_commits, history, last_approved, sent_back })
    }
}
