//! Calls to the gate within a batch. Their inputs were read before the batch, so each call first
//! gets the effects of the earlier ones.

use std::sync::Arc;

use uuid::Uuid;

use super::{Batch, Snapshot, cancel_if_stopped, open_approvals};
use crate::{
    approval::{
        Approval, Entry, Event, EventKind, OperationKey, PartialApproval,
        budget::{BudgetUseEvent, EarlierUse},
        gate::{self, Allowance, GateOutcome, Require, RequireInputs},
        people::People,
        series::Series,
        stop::Stop,
        transition::Transition,
    },
    error::Error,
};

impl Batch {
    pub(super) fn apply_call(
        &mut self,
        call: &Require,
        mut inputs: RequireInputs,
        people: &People,
        new_id: Uuid,
    ) -> Result<GateOutcome, Error> {
        // `evaluate` checks this too, but the statements before it can already record events.
        call.check_inputs(&inputs)?;

        self.cancel_stopped_for_others(call, &inputs.stops, people);
        if let Some(open) = &inputs.open {
            self.void_removed_passkeys(&open.key(), people);
        }
        self.update_inputs(call, &mut inputs);

        let Transition { events, answer } =
            gate::evaluate(call, &inputs, people, new_id, self.state.now);
        self.record_request_in_series(call, &inputs, &events);
        self.record(events);

        match &answer {
            Ok(GateOutcome::Approved { approval, replayed: false }) => {
                if !approval.is_decided_by_reviewer() {
                    self.update_block(call, &inputs);
                }
                self.record_run_in_series(call, Some(approval.id()));
            }
            Ok(GateOutcome::Allowed(Allowance::Used(event))) => {
                let entry = Entry::BudgetUsed((**event).clone());
                self.changes.entries.push((call.namespace.clone(), entry));
                self.record_run_in_series(call, None);
            }
            Ok(
                GateOutcome::Approved { replayed: true, .. }
                | GateOutcome::Allowed(Allowance::Replayed)
                | GateOutcome::BudgetHasRoom
                | GateOutcome::Pending { .. }
                | GateOutcome::Unused(_)
                | GateOutcome::Denied { .. },
            )
            | Err(_) => {}
        }
        answer
    }

    /// When a stop cancels an approval, that starts a budget block for the operation, whoever
    /// requests it. The stop's sweep may not have reached the approval yet, so this cancels other
    /// requesters' approvals now, before a budget can allow the call. The gate itself cancels the
    /// caller's approval.
    fn cancel_stopped_for_others(&mut self, call: &Require, stops: &[Arc<Stop>], people: &People) {
        if stops.is_empty() || call.terms.charges.is_empty() {
            return;
        }
        let own = call.operation.key();
        let others = open_approvals(&self.state.approvals, &call.namespace).filter(|open| {
            call.may_match(&open.request.denial_hash) && open.request.operation != own
        });
        let events: Vec<_> = others
            .filter_map(|open| cancel_if_stopped(open, stops, people, self.state.now))
            .collect();
        self.record(events);
    }

    /// Updates a call's inputs with what the earlier calls of this batch did. Then computes the
    /// inputs that depend on other approvals: `has_other_request_over_budget` and `continuation`.
    fn update_inputs(&self, call: &Require, inputs: &mut RequireInputs) {
        let Require { namespace, operation, .. } = call;
        let own = operation.key();
        for (_, entry) in self.changes.entries.iter().filter(|(other, _)| other == namespace) {
            match entry {
                Entry::Approval(event) => add_event(call, &own, inputs, event),
                Entry::BudgetUsed(event) => add_use(call, inputs, event),
                Entry::Workspace(_) | Entry::Stop(_) => {}
            }
        }

        let block = (namespace.clone(), operation.denial_hash);
        if self.changes.ended_blocks.contains(&block) {
            inputs.block_start = None;
        }
        let started = self.changes.started_blocks.get(&block);
        inputs.block_start = inputs.block_start.max(started.copied());

        if call.reads_other_approvals() {
            self.update_from_other_approvals(call, inputs);
        }
    }

    /// Updates the inputs that depend on path variants, other requesters and the series.
    fn update_from_other_approvals(&self, call: &Require, inputs: &mut RequireInputs) {
        let Require { namespace, operation, terms, .. } = call;
        let own = operation.key();
        for hash in call.other_denial_hashes() {
            let started = self.changes.started_blocks.get(&(namespace.clone(), *hash));
            inputs.variant_block_start = inputs.variant_block_start.max(started.copied());
        }

        let now = self.state.now;
        // The open approvals for the operation and for its path variants, from any requester.
        let with_variants: Vec<&PartialApproval> = open_approvals(&self.state.approvals, namespace)
            .filter(|open| call.may_match(&open.request.denial_hash))
            .collect();
        inputs.has_other_request_over_budget = with_variants.iter().any(|other| {
            let request = &other.request;
            request.is_over_budget
                && request.operation.requested_by == operation.requested_by
                && request.operation != own
                && !other.status.has_expired(now)
        });

        let same_denial_hash: Vec<&PartialApproval> = with_variants
            .into_iter()
            .filter(|open| open.request.denial_hash == operation.denial_hash)
            .collect();
        inputs.continuation = terms.series.as_ref().and_then(|membership| {
            let series = self.state.series.get(&(namespace.clone(), membership.series));
            series.unwrap_or(&Series::default()).continuation(
                membership.series,
                operation,
                &same_denial_hash,
                now,
            )
        });
    }

    /// Ends the operation's budget block after the call has consumed an approval. A person has
    /// approved the operation and it runs, so budgets may allow it again. A proxied variant, such
    /// as a dry run, does not end the block.
    fn update_block(&mut self, call: &Require, inputs: &RequireInputs) {
        if inputs.block_start.is_some() && call.is_plain() {
            let block = (call.namespace.clone(), call.operation.denial_hash);
            self.changes.started_blocks.remove(&block);
            self.changes.ended_blocks.insert(block);
        }
    }

    /// Records the operation in its series if the call creates a request, or revokes or cancels an
    /// approval that was approved. That approval may be older than the policy reload that put its
    /// action into the series, and the next request must still inherit its staleness.
    fn record_request_in_series(
        &mut self,
        call: &Require,
        inputs: &RequireInputs,
        events: &[Event],
    ) {
        let Some(membership) = &call.terms.series else { return };
        if events.iter().any(|event| event.is_request() || event.approval.status.was_overturned()) {
            let key = (call.namespace.clone(), membership.series);
            let series = self.state.series.entry(key).or_default();
            series.record_request(&call.operation, inputs.continuation, self.state.now);
        }
    }

    /// Records that the operation runs, which makes the other requests in its series stale.
    fn record_run_in_series(&mut self, call: &Require, approval_id: Option<Uuid>) {
        let Some(membership) = &call.terms.series else { return };
        let Snapshot { approvals, series, now, .. } = &mut self.state;
        let series = series.entry((call.namespace.clone(), membership.series)).or_default();
        let open = open_approvals(approvals, &call.namespace)
            .filter(|open| open.request.series == Some(membership.series));
        let events = series.record_run(
            &call.operation,
            call.is_plain(),
            &membership.title,
            approval_id,
            open,
            *now,
        );
        self.record(events);
    }
}

/// Adds an earlier event of the batch to the inputs of a call in the same namespace. `own` is the
/// call's operation.
fn add_event(
    call: &Require,
    own: &OperationKey,
    inputs: &mut RequireInputs,
    event: &Event<PartialApproval>,
) {
    let approval = &event.approval;
    let PartialApproval { request, status, .. } = approval;
    if call.shares_limit_with(&request.operation) {
        // Only cancelling a pending request frees a place under `max_pending`. Calls also close
        // approved and expired approvals, but those did not count towards the limit.
        let is_undecided = status.decide_time.is_none();
        let frees_place = event.kind == EventKind::Cancelled && is_undecided;
        inputs.pending += u32::from(event.is_request());
        inputs.pending = inputs.pending.saturating_sub(frees_place.into());
    }
    if let Some(history) = &mut inputs.review_history {
        history.has_open_approval |= event.is_request() && call.may_match(&request.denial_hash);
    }
    if request.operation == *own {
        inputs.open = if status.state.is_open() { approval.whole() } else { None };
    }
    if call.consumes.named() == Some(request.id) {
        // If the named approval is for another operation, the event may carry only its summary. In
        // that case, keep the complete copy from the inputs and update its status.
        let updated = inputs.named.take().map(|named| Approval { status: status.clone(), ..named });
        inputs.named = approval.whole().or(updated);
    }
    if let Some(consumption) = &status.consumption
        && call.key.is_some()
        && (&consumption.by, &consumption.key) == (&call.operation.requested_by, &call.key)
    {
        inputs.consumed_with_key = approval.whole();
    }
}

/// Adds an earlier use of a budget in the batch to the inputs of a call in the same namespace.
fn add_use(call: &Require, inputs: &mut RequireInputs, event: &BudgetUseEvent) {
    let operation = &call.operation;
    if event.actor != operation.requested_by {
        return;
    }
    for (charge, usage) in call.terms.charges.iter().zip(&mut inputs.usages) {
        if event.used.budget == charge.budget.name {
            usage.add(event);
        }
    }
    if call.key.is_some() && event.used.key == call.key {
        inputs.allowed_with_key = Some(EarlierUse::from(event));
    }
}
