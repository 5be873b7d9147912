//! Checks a log against the documented rules for budgets, series, denials and stops. It keeps the
//! whole history and shares no state with the rules, which keep only a summary.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::interactions::{BUDGET_WINDOW, COOLDOWN, version_of};
use crate::approval::{Entry, Event, EventKind, budget::BudgetUseEvent, stop::Stop};

const DAY: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ObservedRun {
    version: usize,
    time: Timestamp,
    /// The principal whose budget allowed it. `None`: it consumed an approval.
    budget_of: Option<String>,
    key: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ObservedRequest {
    id: Uuid,
    version: usize,
    principal: String,
    is_over_budget: bool,
    is_open: bool,
    create_time: Timestamp,
    /// When it closed, or else when it expires.
    end_time: Timestamp,
    /// How many runs there were when its operation was first requested.
    runs_before: usize,
    /// Whether its operation has since run, with no other run after that while it was open.
    is_superseded: bool,
    is_marked_stale: bool,
    /// The request's approvers, each with the number of runs that they had seen.
    verdicts: Vec<(String, usize)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Observer {
    pub(super) runs: Vec<ObservedRun>,
    requests: Vec<ObservedRequest>,
    /// For each version: the end of its cooldown, and of its block from budgets.
    cooldown_end: [Option<Timestamp>; 2],
    block_end: [Option<Timestamp>; 2],
    /// The first rule that was violated.
    pub(super) violation: Option<&'static str>,
}

/// Facts about a batch that are missing from its log.
pub(super) struct BatchContext<'a> {
    pub(super) quorum: usize,
    pub(super) stop: Option<&'a Stop>,
    /// How many runs the approver of a verdict had seen.
    pub(super) runs_seen: &'a dyn Fn(&Event) -> usize,
    /// Whether the approver of a denial allowed asking again.
    pub(super) allows_retry: &'a dyn Fn(&Event) -> bool,
}

impl Observer {
    pub(super) fn observe(&mut self, entries: &[Entry], batch: &BatchContext<'_>) {
        for entry in entries {
            match entry {
                Entry::Approval(event) => self.observe_event(event, batch),
                Entry::BudgetUsed(event) => self.observe_use(event, batch),
                Entry::Workspace(_) | Entry::Stop(_) => {}
            }
        }
        let is_marked = |request: &ObservedRequest| {
            let other_run = self.first_other_run(request.version, request.runs_before);
            !request.is_open || other_run.is_none() || request.is_marked_stale
        };
        self.check(
            "a request is stale once another operation ran",
            self.requests.iter().all(is_marked),
        );
    }

    fn check(&mut self, rule: &'static str, holds: bool) {
        self.violation = self.violation.or((!holds).then_some(rule));
    }

    /// The index of the first run of another version, after the first `skipped` runs.
    fn first_other_run(&self, version: usize, skipped: usize) -> Option<usize> {
        (skipped..self.runs.len()).find(|index| self.runs[*index].version != version)
    }

    /// How many runs there were when a version was first requested, if it is requested now.
    fn runs_before(&self, version: usize, now: Timestamp) -> usize {
        let continued = self.requests.iter().filter(|earlier| {
            earlier.version == version && !earlier.is_superseded && now < earlier.end_time + DAY
        });
        continued.map(|earlier| earlier.runs_before).min().unwrap_or(self.runs.len())
    }

    /// Why a principal's budget must not allow a version, apart from staleness.
    fn budget_obstacle(
        &self,
        version: usize,
        principal: &str,
        now: Timestamp,
    ) -> Option<&'static str> {
        let is_counted = |run: &ObservedRun| {
            run.budget_of.as_deref() == Some(principal) && now < run.time + BUDGET_WINDOW
        };
        let is_waiting = |request: &ObservedRequest| {
            (request.version, &*request.principal) == (version, principal)
                && request.is_over_budget
                && request.is_open
                && now < request.end_time
        };
        if self.runs.iter().any(is_counted) {
            Some("the budget is never exceeded")
        } else if self.block_end[version] > Some(now) {
            Some("no budget allows what was denied, revoked or stopped")
        } else {
            let is_waiting = self.requests.iter().any(is_waiting);
            is_waiting.then_some("no budget allows what waits for approvers")
        }
    }

    fn observe_use(&mut self, event: &BudgetUseEvent, batch: &BatchContext<'_>) {
        let version = version_of(&event.used.request_hash);
        let principal = event.actor.to_string();
        self.violation = self.violation.or(self.budget_obstacle(version, &principal, event.time));
        let awaits_sweep = self.requests.iter().any(|request| {
            request.version == version
                && request.is_open
                && event.time < request.end_time
                && batch.stop.is_some_and(|stop| request.create_time <= stop.stop_time)
        });
        self.check("no budget allows what a stop has yet to end", !awaits_sweep);
        let other_run = self.first_other_run(version, self.runs_before(version, event.time));
        self.check("no budget allows a stale operation", other_run.is_none());
        let key = event.used.key.as_ref().map(ToString::to_string);
        self.run(ObservedRun { version, time: event.time, budget_of: Some(principal), key }, batch);
    }

    fn run(&mut self, run: ObservedRun, batch: &BatchContext<'_>) {
        self.check("nothing runs during a stop", batch.stop.is_none_or(|stop| stop.is_resumed));
        self.check(
            "nothing runs during a cooldown",
            self.cooldown_end[run.version] <= Some(run.time),
        );
        let is_repeated = run.key.is_some() && self.runs.iter().any(|other| other.key == run.key);
        self.check("a key runs once", !is_repeated);
        for request in &mut self.requests {
            if request.version == run.version {
                request.is_superseded = true;
            } else if request.is_open {
                request.is_superseded = false;
            }
        }
        self.runs.push(run);
    }

    fn observe_request(&mut self, event: &Event) {
        let request = &event.approval.request;
        let status = &event.approval.status;
        let version = version_of(&request.operation.request_hash.to_string());
        let principal = request.operation.requested_by.to_string();
        let is_marked_stale = status.stale_time.is_some();
        let was_requested = self.requests.iter().any(|earlier| earlier.version == version);
        let other_ran_last = self.runs.last().is_some_and(|run| run.version != version);
        self.check(
            "only a run makes a request stale",
            !is_marked_stale || was_requested && other_ran_last,
        );
        self.check(
            "nobody is asked during a cooldown",
            self.cooldown_end[version] <= Some(event.time),
        );
        let has_obstacle = self.budget_obstacle(version, &principal, event.time).is_some();
        let is_over_budget = request.excess.is_some();
        self.check(
            "nobody is asked within the budget",
            !is_over_budget || has_obstacle || is_marked_stale,
        );
        self.requests.push(ObservedRequest {
            id: request.id,
            version,
            principal,
            is_over_budget,
            is_open: true,
            create_time: request.create_time,
            end_time: status.expire_time,
            runs_before: self.runs_before(version, event.time),
            is_superseded: false,
            is_marked_stale,
            verdicts: Vec::new(),
        });
    }

    fn observe_event(&mut self, event: &Event, batch: &BatchContext<'_>) {
        if event.is_request() {
            return self.observe_request(event);
        }
        let approval = &event.approval;
        let now = event.time;
        let index = self.requests.iter().position(|request| request.id == approval.id()).unwrap();
        let before = self.requests[index].clone();
        let request = &mut self.requests[index];
        request.is_marked_stale = approval.status.stale_time.is_some();
        request.is_open = approval.state().is_open();
        if before.is_open {
            let expire_time = approval.status.expire_time;
            request.end_time = if request.is_open { expire_time } else { expire_time.min(now) };
        }
        if let EventKind::Reviewed | EventKind::Approved = event.kind {
            let approver = event.actor.as_ref().unwrap().to_string();
            request.verdicts.retain(|(other, _)| *other != approver);
            request.verdicts.push((approver, (batch.runs_seen)(event)));
        }
        let has_cleared = before.is_marked_stale && !request.is_marked_stale;
        self.check("staleness never clears", !has_cleared);

        let is_voided = matches!(event.kind, EventKind::MarkedStale | EventKind::Revoked)
            && event.actor.is_none();
        let ran_on_budget = self.runs.last().is_some_and(|run| run.budget_of.is_some());
        self.check(
            "a run on a budget spares the verdicts for a stale request",
            !(is_voided && ran_on_budget && before.is_marked_stale),
        );
        let is_stopped = batch.stop.is_some_and(|stop| before.create_time <= stop.stop_time);
        self.check(
            "what a stop ends cannot be withdrawn",
            !(is_stopped && event.kind == EventKind::Withdrawn),
        );
        let has_expired_early = event.kind == EventKind::Expired && now < before.end_time;
        self.check("an approval expires only when its time runs out", !has_expired_early);
        let block_end = &mut self.block_end[before.version];
        match event.kind {
            EventKind::Denied => {
                let end = if (batch.allows_retry)(event) { now } else { now + COOLDOWN };
                let cooldown_end = &mut self.cooldown_end[before.version];
                *cooldown_end = Some(end).max(*cooldown_end);
                *block_end = Some(end + DAY).max(*block_end);
            }
            EventKind::DenialLifted => {
                // Another denial of the same operation may still apply.
                self.cooldown_end[before.version] = None;
            }
            EventKind::Revoked | EventKind::Cancelled => {
                *block_end = Some(now + DAY).max(*block_end)
            }
            EventKind::Consumed => {
                *block_end = None;
                self.observe_consumption(event, &before, batch);
            }
            _ => {}
        }
    }

    fn observe_consumption(
        &mut self,
        event: &Event,
        request: &ObservedRequest,
        batch: &BatchContext<'_>,
    ) {
        let version = request.version;
        let approval = &event.approval;
        let made_stale = self.first_other_run(version, request.runs_before);
        let is_informed = |(_, seen): &&(String, usize)| {
            let is_other_approval =
                |run: &ObservedRun| run.version != version && run.budget_of.is_none();
            made_stale.is_none_or(|index| {
                index < *seen && !self.runs[*seen..].iter().any(is_other_approval)
            })
        };
        let informed = request.verdicts.iter().filter(is_informed).count();
        self.check("a whole quorum knew what an approval undoes", informed >= batch.quorum);
        let is_older_than_stop =
            batch.stop.is_some_and(|stop| approval.request.create_time <= stop.stop_time);
        self.check("a stop ends older approvals", !is_older_than_stop);
        let key = approval.status.consumption.as_ref().and_then(|used| used.key.as_ref());
        let key = key.map(ToString::to_string);
        self.run(ObservedRun { version, time: event.time, budget_of: None, key }, batch);
    }
}
