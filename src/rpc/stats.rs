//! `GetStats`.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto::v1alpha,
};
use approval_core::{
    approval::{category::Category, period::Period},
    error::Error,
    stats::{self, Stats, Tally},
};
use approval_display::stats::hints;
use approval_engine::auth::{Caller, permissions::Rpc};
use approval_store::approvals::{listing::Selection, stats::Counted};

use super::ApprovalService;
use crate::proto::{convert::timestamp, fields::FieldParser};

/// Counting stops after this time, so that the response arrives well before the call's deadline.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

impl ApprovalService {
    /// `GetStats`.
    pub async fn stats(
        self: Arc<Self>,
        caller: Caller,
        request: v1alpha::GetStatsRequest,
    ) -> Result<v1alpha::GetStatsResponse, Error> {
        let (namespace, workspaces, period) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let workspaces = fields.workspace_filter(&request.workspace_ids);
            let period = fields.period(request.start_time, request.end_time);
            Some((namespace?, workspaces?, period?))
        })?;
        self.stats_of(&caller, &namespace, &workspaces, request.include_descendants, period).await
    }

    /// The figures of those workspaces that the caller may see. An empty list means all of them.
    pub async fn stats_of(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        workspaces: &[WorkspaceId],
        include_descendants: bool,
        period: Period,
    ) -> Result<v1alpha::GetStatsResponse, Error> {
        let scope = caller.scope_for(Rpc::GetStats, namespace).ok_or(Error::RoleMissing)?;
        let store = self.store.of(caller);
        let now = match caller.call().database_time() {
            Some(now) => now,
            None => store.clock().await?,
        };
        let period = stats::period(period.since, period.until, now)
            .map_err(|why| Error::invalid("start_time", why.to_string()))?;
        let selection = Selection::of(workspaces, include_descendants);
        let roots = scope.roots();
        let counted = store
            .stats(namespace, &selection, roots, period, COUNT_TIMEOUT, || {
                caller.call().next_turn()
            })
            .await?;
        caller.check_again()?;
        Ok(response(counted))
    }
}

fn response(counted: Counted) -> v1alpha::GetStatsResponse {
    let Stats { period, total, days, actions } = counted.stats;
    let mut actions = Vec::from_iter(actions);
    actions
        .sort_by_key(|(name, tally)| (name.is_empty(), Reverse(tally.count(Category::Requests))));
    let actions = actions.into_iter().map(|(action, tally)| {
        let stats = figures(tally);
        let hints = if action.is_empty() { Vec::new() } else { hints(&stats) };
        v1alpha::ActionStats { action, stats: Some(stats), hints }
    });
    let days = days.into_iter().map(|(date, tally)| v1alpha::DayStats {
        date: date.to_string(),
        stats: Some(figures(tally)),
    });
    v1alpha::GetStatsResponse {
        start_time: Some(timestamp(period.start)),
        end_time: Some(timestamp(period.end)),
        total: Some(figures(total)),
        days: days.collect(),
        actions: actions.collect(),
        truncated: counted.is_truncated,
        deleted_until_time: counted.deleted_until.map(timestamp),
    }
}

fn figures(mut tally: Tally) -> v1alpha::Stats {
    let [decision_median, decision_p90] = [50, 90].map(|percent| {
        let seconds = tally.decision_percentile(percent)?.into();
        Some(prost_types::Duration { seconds, nanos: 0 })
    });
    let count = |category| tally.count(category).cast_signed();
    v1alpha::Stats {
        requests: count(Category::Requests),
        approved: count(Category::Approved),
        denied: count(Category::Denied),
        expired: count(Category::ExpiredUndecided),
        withdrawn: count(Category::WithdrawnUndecided),
        cancelled: count(Category::CancelledUndecided),
        pending: count(Category::Pending),
        used: count(Category::Used),
        unused: count(Category::NeverUsed),
        succeeded: count(Category::Succeeded),
        unreported: count(Category::Unreported),
        failed: count(Category::Failed),
        unknown: count(Category::Unknown),
        budget_uses: count(Category::Allowed),
        decision_median,
        decision_p90,
    }
}
