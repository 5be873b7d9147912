//! Reads what the commands of a batch depend on, after their logs were locked.
//!
//! Each read is a statement of its own, so it sees all that was committed while the lock was waited
//! for. A statement is omitted only if the commands or the locked rows show that it is not needed.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{
    ApprovalKey, PartialApproval, batch::Snapshot, gate::RequireInputs, workspace::Placement,
};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    budgets, counts,
    jobs::{Calls, Inputs, JobId, inputs_of},
    lookup::{self, CallInputs},
    related, review,
    series::{self, KnownSeries},
};
use crate::{
    Lease, StoreError,
    approvals::{
        self,
        locks::{self, Locked},
    },
    client::{read_limit::ReadLimit, transaction::Transaction},
    log::{self, history::History},
    removed_passkeys, stops, workspaces,
};

/// The logs and rows that a batch must lock and read for its commands.
#[derive(Debug, Default)]
pub struct Subjects<'a> {
    pub namespaces: BTreeSet<Namespace>,
    /// The approvals that commands such as `Decide` and `Withdraw` act on. An approval whose id is
    /// given in a call to the gate is not listed here.
    pub targets: Vec<ApprovalKey>,
    /// The `targets` that are being denied.
    pub denied: Vec<ApprovalKey>,
    /// The `targets` whose command depends on the stops that cover their workspace.
    pub with_stops: Vec<ApprovalKey>,
    /// The `targets` whose command depends on their workspace's ancestors.
    pub with_path: Vec<ApprovalKey>,
    /// The calls to the gate.
    pub calls: Calls<'a>,
    /// The passkeys that the commands depend on.
    pub passkeys: Vec<Uuid>,
}

impl Subjects<'_> {
    /// Sorted, so that two batches cannot deadlock.
    pub(super) fn logs(&self) -> Vec<&str> {
        self.namespaces.iter().map(Namespace::as_str).collect()
    }

    /// Drops the approvals and calls outside the `locked` namespaces. `namespaces` stays complete,
    /// so that `has_all_logs` can tell a missing log from a busy one.
    pub(super) fn within(&self, locked: &BTreeSet<Namespace>) -> Self {
        let keys = |keys: &[ApprovalKey]| {
            keys.iter().filter(|(namespace, _)| locked.contains(namespace)).cloned().collect()
        };
        let mut calls = self.calls.clone();
        calls.retain(|_, call| locked.contains(&call.namespace));
        Self {
            namespaces: self.namespaces.clone(),
            targets: keys(&self.targets),
            denied: keys(&self.denied),
            with_stops: keys(&self.with_stops),
            with_path: keys(&self.with_path),
            calls,
            passkeys: self.passkeys.clone(),
        }
    }

    /// How many commands read related approvals. If there are several, the read has a size limit,
    /// and a batch over that limit is split. The calls of one series count as one command, because
    /// they need the same rows, and a split would not make the read smaller.
    fn count_related_readers(&self) -> usize {
        let mut series = BTreeSet::new();
        let mut others = self.denied.len();
        for call in self.calls.values().filter(|call| call.reads_other_approvals()) {
            if let Some(membership) = &call.terms.series {
                series.insert((&call.namespace, membership.series));
            } else {
                others += 1;
            }
        }
        series.len() + others
    }

    /// The approvals to look up stops for: those in `with_stops`. If the batch has a denial, it is
    /// all locked approvals, because a denial also closes the other approvals for its operation.
    fn needing_stops<'a>(
        &self,
        locked: &'a BTreeMap<ApprovalKey, PartialApproval>,
    ) -> Vec<&'a PartialApproval> {
        let has_denial = !self.denied.is_empty();
        locked
            .iter()
            .filter(|(key, _)| has_denial || self.with_stops.contains(key))
            .map(|(_, approval)| approval)
            .collect()
    }

    /// The passkeys of the commands, and of the verdicts of some approvals.
    fn passkeys(&self, approvals: &BTreeMap<ApprovalKey, PartialApproval>) -> Vec<Uuid> {
        let open = approvals.values().filter(|approval| approval.status.state.is_open());
        let verdicts = open.flat_map(|approval| &approval.status.verdicts);
        verdicts.flat_map(|verdict| &verdict.passkeys).chain(&self.passkeys).copied().collect()
    }
}

/// The rows that a batch depends on, read under its locks.
#[derive(Debug)]
pub struct BatchReads {
    /// The last revision of each log that is locked.
    pub heads: BTreeMap<Namespace, i64>,
    /// The locked approvals, their series, and the time.
    pub snapshot: Snapshot,
    /// The approvals that are needed, but that another transaction has locked.
    pub blocked: BTreeSet<ApprovalKey>,
    /// The inputs of each call. A call is left out if its log was not locked, or if another
    /// transaction has locked an approval that the call's lookup found.
    pub inputs: Inputs,
    /// For each locked approval in `with_path`, its workspace and ancestors, nearest first.
    pub paths: BTreeMap<ApprovalKey, Vec<WorkspaceId>>,
}

impl BatchReads {
    pub(super) fn add_paths(&mut self, placements: Vec<(ApprovalKey, Placement)>) {
        for (key, placement) in placements {
            if let Some(approval) = self.snapshot.approvals.get(&key) {
                let workspace = &approval.request.operation.workspace_id;
                self.paths.insert(key, workspaces::into_path(placement, workspace));
            }
        }
    }
}

/// Every statement that this module can send.
pub(super) fn statements() -> [&'static str; 16] {
    [
        &locks::LOCK,
        &related::LOCK,
        &lookup::LOCKING_LOOKUP,
        &lookup::LOOKUP,
        counts::REQUEST_COUNTS,
        review::HISTORIES,
        workspaces::PATHS,
        workspaces::PATHS_OF_APPROVALS,
        series::READ,
        log::HEADS_AND_TIME,
        budgets::USAGES,
        stops::OF_CALLS,
        stops::OF_APPROVALS,
        stops::SINCE,
        removed_passkeys::REMOVED,
        &approvals::READ,
    ]
}

/// The reads that depend only on the commands. They share one round trip.
pub(super) struct FirstReads {
    heads: BTreeMap<Namespace, i64>,
    now: Timestamp,
    /// As in [`log::HeadsAndTime`].
    has_stops: bool,
    pub(super) history: History,
    locked: Locked,
    inputs: Inputs,
    /// The calls whose inputs are incomplete.
    blocked_calls: BTreeSet<JobId>,
    /// For each approval in `with_path`, its workspace's ancestors and tags.
    placements: Vec<(ApprovalKey, Placement)>,
    series: KnownSeries,
}

impl FirstReads {
    /// Sends all statements when it is first polled.
    pub(super) async fn read(
        tx: &Transaction,
        subjects: &Subjects<'_>,
    ) -> Result<Self, StoreError> {
        let calls = &subjects.calls;
        let logs = subjects.logs();
        let limit = ReadLimit::for_commands(subjects.targets.len() + calls.len());
        let related_limit = ReadLimit::for_commands(subjects.count_related_readers());

        // The batch's time is read after the count of pending requests, which reads the clock
        // itself. So a request that the count left out as expired is expired for the batch, too. If
        // budgets are read, their later time becomes the batch's time.
        //
        // Not `try_join!`, because only the first failure says why the others failed.
        let (targets, related, of_calls, placements, series, heads, usages) = tokio::join!(
            biased;
            locks::lock_approvals(tx, &subjects.targets, limit),
            related::lock_related(tx, calls, &subjects.denied, related_limit),
            inputs_of_calls(tx, calls),
            workspaces::placements_of_approvals(tx, &subjects.with_path),
            KnownSeries::of_calls(tx, calls, related_limit),
            log::heads_and_time(tx, &logs),
            budgets::usages_of(tx, calls),
        );
        let targets = targets?;

        // Related approvals were read only in part, so whole copies replace them: first the targets
        // of commands, then each call's open approval and the one that its idempotency key
        // consumed.
        let mut locked = related?.merge(targets);
        let CallInputs { mut inputs, blocked } = of_calls?;
        for call_inputs in inputs.values() {
            for approval in
                [&call_inputs.open, &call_inputs.consumed_with_key].into_iter().flatten()
            {
                locked.approvals.insert(approval.key(), approval.clone().into());
            }
        }

        let mut blocked_calls = BTreeSet::new();
        for (job, key) in blocked {
            blocked_calls.insert(job);
            locked.blocked.insert(key);
        }

        let placements = placements?;
        let series = series?;
        let log::HeadsAndTime { heads, mut now, has_stops, history } = heads?;
        if let Some(usages) = usages? {
            now = usages.now;
            for (job, usages) in usages.of_calls {
                inputs_of(&mut inputs, job)?.usages = usages;
            }
        }

        Ok(Self {
            heads,
            now,
            has_stops,
            history,
            locked,
            inputs,
            blocked_calls,
            placements,
            series,
        })
    }

    pub(super) fn has_all_logs(&self, subjects: &Subjects<'_>) -> bool {
        self.heads.len() == subjects.namespaces.len()
    }

    /// Adds the reads that depend on the first ones. Most batches need none of them, and the others
    /// need one more round trip. The first reads were for the subjects in the `locked_logs`.
    pub(super) async fn finish(
        self,
        tx: &Lease,
        all_subjects: &Subjects<'_>,
        locked_logs: &BTreeSet<Namespace>,
    ) -> Result<BatchReads, StoreError> {
        let Self {
            mut heads,
            now,
            has_stops,
            history,
            locked,
            mut inputs,
            blocked_calls,
            placements,
            mut series,
        } = self;
        let Locked { approvals, lifted_denials, blocked } = locked;
        let subjects = all_subjects.within(locked_logs);
        let calls_to_check = if has_stops { &subjects.calls } else { &Calls::new() };
        let approvals_to_check =
            if has_stops { subjects.needing_stops(&approvals) } else { Vec::new() };
        let denial_keys = Vec::from_iter(inputs.values().filter_map(denial_of_named));
        let (call_stops, retry_stops, stops, removed_passkeys, denials, review_histories, ()) = tokio::try_join!(
            biased;
            stops::of_calls(tx, calls_to_check),
            stops::of_retries(tx, &subjects.calls, &inputs),
            stops::of_approvals(tx, &approvals_to_check),
            removed_passkeys::among(tx, subjects.passkeys(&approvals)),
            approvals::find(tx, &denial_keys, ReadLimit::for_commands(denial_keys.len())),
            review::histories_of_targets(tx, &subjects.targets, &approvals),
            series.read_for_approvals(tx, &approvals),
        )?;
        for (job, stop) in call_stops.into_iter().chain(retry_stops.stops) {
            inputs_of(&mut inputs, job)?.stops.push(stop);
        }
        for job in retry_stops.incomplete {
            inputs_of(&mut inputs, job)?.replay_cutoff = Some(Timestamp::MAX);
        }
        for inputs in inputs.values_mut() {
            let denial = denial_of_named(inputs).and_then(|key| denials.get(&key));
            inputs.denial_of_named = denial.map(|view| view.approval.clone());
            inputs.replay_cutoff = inputs.replay_cutoff.max(history.replay_cutoff);
        }

        inputs.retain(|job, _| !blocked_calls.contains(job));
        heads.retain(|namespace, _| locked_logs.contains(namespace));
        let series = series.by_key;
        let snapshot = Snapshot {
            approvals,
            series,
            stops,
            removed_passkeys,
            lifted_denials,
            review_histories,
            now,
        };
        let mut reads = BatchReads { heads, snapshot, blocked, inputs, paths: BTreeMap::new() };
        reads.add_paths(placements);
        Ok(reads)
    }
}

/// Like [`lookup::look_up_and_lock`], with the inputs that only a batch needs.
async fn inputs_of_calls(tx: &Lease, calls: &Calls<'_>) -> Result<CallInputs, StoreError> {
    let (looked_up, variants, counts, placements, histories) = tokio::join!(
        biased;
        lookup::look_up_and_lock(tx, calls),
        lookup::path_variants(tx, calls),
        counts::request_counts(tx, calls),
        placements_of_calls(tx, calls),
        review::histories(tx, calls),
    );
    let CallInputs { mut inputs, blocked } = looked_up?;
    for (job, variant) in variants? {
        let inputs = inputs_of(&mut inputs, job)?;
        let cooldown_end = variant.denial.and_then(|denial| denial.status.cooldown_end);
        inputs.variant_cooldown_end = inputs.variant_cooldown_end.max(cooldown_end);
        inputs.variant_block_start = inputs.variant_block_start.max(variant.block_start);
    }
    for (job, counts) in counts? {
        let inputs = inputs_of(&mut inputs, job)?;
        inputs.parent = counts.parent;
        inputs.pending = counts.pending;
    }
    for (job, placement) in placements? {
        inputs_of(&mut inputs, job)?.placement = placement;
    }
    for (job, history) in histories? {
        inputs_of(&mut inputs, job)?.review_history = Some(history);
    }
    Ok(CallInputs { inputs, blocked })
}

/// If the policy's terms for a call depended on its workspace's ancestors or tags, reads these
/// again under the lock, so that the gate notices a change.
async fn placements_of_calls(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, Placement)>, StoreError> {
    let dependent = calls.iter().filter(|(_, call)| call.terms.placement.is_some());
    let (jobs, keys): (Vec<_>, Vec<_>) = dependent
        .map(|(job, call)| (*job, (&call.namespace, &call.operation.workspace_id)))
        .unzip();
    Ok(jobs.into_iter().zip(workspaces::placements(tx, &keys).await?).collect())
}

/// A call can give the id of an approval that was cancelled because another request for the same
/// operation was denied. Returns the key of that denied approval.
fn denial_of_named(inputs: &RequireInputs) -> Option<ApprovalKey> {
    let named = inputs.named.as_ref()?;
    Some((named.request.namespace.clone(), named.cancellation()?.denial_id()?))
}
