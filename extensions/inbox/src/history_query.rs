//! The query behind the history. The page and its exports read their rows only through it, so they
//! have the same ones.

use std::time::{Duration, Instant};

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_service::{
    extension::{Page, auth::Caller},
    rpc::read::ApprovalQuery,
};
use uuid::Uuid;

use crate::Inbox;

/// How many rows a search or an export reads at once.
pub(crate) const BATCH_SIZE: usize = 500;

/// After this time, a page reads no further batch, and shows its results so far.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct HistoryQuery {
    /// The filters that the store applies. It has no index for the words or the topic.
    pub(crate) filters: ApprovalQuery,
    pub(crate) words: String,
    /// The key of one of the most frequent requests in Insights. Empty for all rows.
    pub(crate) topic: String,
    /// The list starts below this id.
    pub(crate) before: Option<Uuid>,
    /// The list ends with this id.
    pub(crate) oldest: Option<Uuid>,
}

impl Inbox {
    /// The matching rows among the next `size`. It can be empty before the end of the list.
    pub(crate) async fn history_batch(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        query: &HistoryQuery,
        size: usize,
    ) -> Result<Page, Error> {
        let HistoryQuery { filters, words, topic, before, oldest } = query;
        let mut page = self.service.find(caller, namespace, filters.clone(), *before, size).await?;

        if let Some(oldest) = *oldest {
            page.approvals.retain(|one| one.id() >= oldest);
            page.uses.retain(|event| event.used.id >= oldest);
            page.rest = page.rest.filter(|rest| *rest > oldest);
        }
        if !topic.is_empty() {
            page.approvals.retain(|one| caller.policy().has_topic(one, topic));
            page.uses.clear();
        }

        self.retain_matching(caller, namespace, &mut page.approvals, words).await?;
        self.retain_matching_uses(caller, namespace, &mut page.uses, words).await?;
        Ok(page)
    }

    /// The rows of a page. A search continues until it has at least `wanted` rows, or
    /// [`SEARCH_TIMEOUT`] has passed. Each of its batches takes a new turn.
    pub(crate) async fn history_page(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        mut query: HistoryQuery,
        wanted: usize,
    ) -> Result<Page, Error> {
        if query.words.is_empty() && query.topic.is_empty() {
            return self.history_batch(caller, namespace, &query, wanted).await;
        }

        let started = Instant::now();
        let mut found = self.history_batch(caller, namespace, &query, BATCH_SIZE).await?;
        while found.rest.is_some()
            && found.approvals.len() + found.uses.len() < wanted
            && started.elapsed() < SEARCH_TIMEOUT
        {
            caller.call().next_turn().await;
            query.before = found.rest;
            let older = self.history_batch(caller, namespace, &query, BATCH_SIZE).await?;
            found.approvals.extend(older.approvals);
            found.uses.extend(older.uses);
            found.rest = older.rest;
            found.deleted_until = older.deleted_until;
        }
        Ok(found)
    }
}
