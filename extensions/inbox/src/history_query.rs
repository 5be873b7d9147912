//! The query behind the history. The page and its exports read their rows only through it, so they
//! have the same ones.

use std::time::{Duration, Instant};

use approval_api::names::Namespace;
use approval_core::{
    approval::{CancelCause, id_suffix::IdSuffix},
    error::Error,
};
use approval_display::SHORT_ID_DIGITS;
use approval_service::{
    extension::{BudgetUses, Page, auth::Caller},
    rpc::read::ApprovalQuery,
};
use uuid::{
    Uuid,
    fmt::{Hyphenated, Simple},
};

use crate::Inbox;

/// How many rows a search or an export reads at once.
pub(crate) const BATCH_SIZE: usize = 500;

/// After this time, a page reads no further batch, and shows its results so far.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct HistoryQuery {
    /// The filters that the store applies. It has no index for the words, the topic or the stop.
    pub(crate) filters: ApprovalQuery,
    pub(crate) words: String,
    /// The key of one of the most frequent requests in Insights. Empty for all rows.
    pub(crate) topic: String,
    /// Only the approvals that this stop has cancelled.
    pub(crate) stop: Option<Uuid>,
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
        let HistoryQuery { filters, words, topic, stop, before, oldest } = query;
        let mut page = match self.search_by_id(caller, namespace, query, size).await? {
            Some(page) => page,
            None => self.service.find(caller, namespace, filters.clone(), *before, size).await?,
        };

        if let Some(oldest) = *oldest {
            page.approvals.retain(|one| one.id() >= oldest);
            page.uses.retain(|event| event.used.id >= oldest);
            page.rest = page.rest.filter(|rest| *rest > oldest);
        }
        if let Some(stop) = *stop {
            page.approvals.retain(|one| one.cancellation() == Some(CancelCause::Stop(stop)));
            page.uses.clear();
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
        if query.words.is_empty() && query.topic.is_empty() && query.stop.is_none() {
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

    /// The result of a search for the id or the short id of an approval or a budget use, without a
    /// scan. `None` unless the caller may list such a row, because other digits, such as a
    /// workspace's UUID or an order number, are ordinary words.
    async fn search_by_id(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        query: &HistoryQuery,
        size: usize,
    ) -> Result<Option<Page>, Error> {
        // A search that continues has already had its first batch.
        let id_suffix = typed_id(&query.words);
        if id_suffix.is_none() || query.before.is_some() {
            return Ok(None);
        }

        let filtered = ApprovalQuery { id_suffix: id_suffix.clone(), ..query.filters.clone() };
        let page = self.service.find(caller, namespace, filtered, None, size).await?;
        if has_rows(&page) {
            return Ok(Some(page));
        }

        // If only the filters hide the row, the empty page is the result.
        let all = ApprovalQuery {
            id_suffix,
            budget_uses: BudgetUses::Included,
            ..ApprovalQuery::default()
        };
        let unfiltered = self.service.find(caller, namespace, all, None, 1).await?;
        Ok(if has_rows(&unfiltered) { Some(page) } else { None })
    }
}

/// The digits, if the words are nothing but an id or a short id in its usual form.
pub(crate) fn typed_id(words: &str) -> Option<IdSuffix> {
    let suffix = IdSuffix::parse(words).ok()?;
    match (words.len(), suffix.digits().len()) {
        (SHORT_ID_DIGITS, SHORT_ID_DIGITS) | (Hyphenated::LENGTH, Simple::LENGTH) => Some(suffix),
        _ => None,
    }
}

fn has_rows(page: &Page) -> bool {
    !page.approvals.is_empty() || !page.uses.is_empty()
}
