//! The requests that approvers sent back before a pending one.

use std::cmp::Reverse;

use approval_core::{
    approval::{ApprovalView, Request},
    error::Error,
};
use approval_display::questions::{MAX_SHOWN_QUESTIONS, distances};
use approval_engine::auth::{Caller, permissions::Rpc};
use approval_store::approvals::questions::{DistinctQuestions, SentBackRequest};
use uuid::Uuid;

use crate::rpc::ApprovalService;

/// How many requests are read to find the closest ones, and the total size of their contexts. That
/// size is enough for [`MAX_SHOWN_QUESTIONS`] of the largest.
const MAX_RANKED_REQUESTS: usize = 100;
const MAX_RANKED_BYTES: usize = 512 * 1024;

/// The requests that were sent back before a pending one, as far as the reader may see them.
#[derive(Default)]
pub struct SentBack {
    /// At most [`MAX_SHOWN_QUESTIONS`], closest first.
    pub closest: Vec<ApprovalView>,
    pub others: Vec<Uuid>,
}

impl SentBack {
    pub(super) fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.closest.iter().map(|one| one.id()).chain(self.others.iter().copied())
    }
}

impl ApprovalService {
    /// The questions for a group's page, from the workspaces that the caller may list. `oldest` is
    /// the group's oldest request, so that no request's own page reaches further back.
    pub async fn group_questions(
        &self,
        caller: &Caller,
        oldest: &Request,
    ) -> Result<DistinctQuestions, Error> {
        let scope = caller.scope_for(Rpc::ListApprovals, &oldest.namespace);
        let scope = scope.ok_or(Error::RoleMissing)?;

        let store = self.store.of(caller);
        let questions =
            store.distinct_questions(oldest, scope.roots(), MAX_SHOWN_QUESTIONS).await?;
        caller.check_again()?;
        Ok(questions)
    }

    /// `requests` are those that the caller may list, newest first. If there are too many to read,
    /// those of the approval's own workspace come first, and the rest follow unranked.
    pub(super) async fn rank_sent_back(
        &self,
        caller: &Caller,
        approval: &ApprovalView,
        mut requests: Vec<SentBackRequest>,
    ) -> Result<SentBack, Error> {
        if requests.is_empty() {
            return Ok(SentBack::default());
        }

        let namespace = &approval.request.namespace;
        let operation = &approval.request.operation;
        requests.sort_by_key(|request| request.workspace_id != operation.workspace_id);
        let ids: Vec<Uuid> = requests.iter().map(|request| request.id).collect();
        let (ranked_ids, unranked_ids) = ids.split_at(count_within_limits(&requests));

        // A request may have been erased or moved since it was listed.
        let scope = caller.scope_for(Rpc::ListApprovals, namespace);
        let mut found = self.store.of(caller).approvals_with_paths(namespace, ranked_ids).await?;
        found.retain(|(earlier, path)| {
            earlier.erase_time.is_none() && scope.as_ref().is_some_and(|scope| scope.covers(path))
        });

        // A title names the target, so it settles a tie. Then the newest comes first.
        let policy = caller.policy();
        let title = policy.title(operation);
        let distances = distances(operation, found.iter().map(|(one, _)| &one.request.operation));
        let mut ranked: Vec<_> =
            distances.into_iter().zip(found.into_iter().map(|(one, _)| one)).collect();
        ranked.sort_by_cached_key(|(distance, earlier)| {
            let has_other_title = policy.title(&earlier.request.operation) != title;
            (*distance, has_other_title, Reverse(earlier.status.decide_time))
        });

        let mut ranked = ranked.into_iter().map(|(_, earlier)| earlier);
        Ok(SentBack {
            closest: ranked.by_ref().take(MAX_SHOWN_QUESTIONS).collect(),
            others: ranked
                .map(|earlier| earlier.id())
                .chain(unranked_ids.iter().copied())
                .collect(),
        })
    }
}

fn count_within_limits(requests: &[SentBackRequest]) -> usize {
    let totals = requests.iter().scan(0, |total, request| {
        *total += request.context_bytes;
        Some(*total)
    });
    totals.take(MAX_RANKED_REQUESTS).take_while(|total| *total <= MAX_RANKED_BYTES).count()
}

#[cfg(test)]
mod tests {
    use approval_api::names::WorkspaceId;

    use super::*;

    #[test]
    fn page_reads_a_bounded_number_of_contexts() {
        for (context_bytes, expected) in [(100, 100), (64 * 1024, 8)] {
            let workspace_id = WorkspaceId::parse("w1").unwrap();
            let request = || SentBackRequest {
                id: Uuid::nil(),
                workspace_id: workspace_id.clone(),
                context_bytes,
            };
            let requests: Vec<_> = std::iter::repeat_with(request).take(1_000).collect();

            assert_eq!(count_within_limits(&requests), expected);
        }
    }
}
