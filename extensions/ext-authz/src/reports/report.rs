//! What an operator needs to know before enforcing a backend.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
};

use approval_core::{
    approval::Operation,
    traffic::{Count, Group, TrafficOutcome},
};
use approval_policy::Policy;
use approval_routes::{
    backend::Backend,
    decision::{READS, TOOL_CALL},
};

use super::{
    advice::{Advice, Adviser},
    held::Offers,
};

/// The counts of a backend, sorted for reading. Each list of groups is ordered by frequency,
/// highest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// All counted requests.
    pub(super) requests: u64,
    /// The number of requests in overflow groups.
    pub(super) ungrouped_requests: u64,
    /// Writes come before reads. Their TOML must be pasted in this order.
    pub(super) refusals: Vec<(Group, Count, Advice)>,
    /// Requests that were held, or would have been. Their TOML is commented out.
    pub(super) held: Vec<(Group, Count, Advice)>,
    /// The actions that need approval most often come first.
    pub(super) actions: Vec<(String, ActionCount)>,
    /// Writes and tool calls that only a wildcard allowed.
    pub(super) wildcard_writes: Vec<(Group, Count)>,
    /// The gated routes and tools that no request matched, in the order of the policy.
    pub(super) unmatched: Vec<String>,
    /// All other groups.
    pub(super) other_groups: Vec<(Group, Count)>,
}

/// The requests for an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ActionCount {
    /// Held, or would have been. Each repetition of a request counts.
    pub(super) held: u64,
    /// Would have been held only beyond a budget.
    pub(super) on_budget: u64,
    /// Allowed by a case or a budget.
    pub(super) exempt: u64,
    pub(super) approved: u64,
    pub(super) denied: u64,
}

/// One report for each backend. The TOML of all of them can be appended to the policy together.
/// No `allow` route is offered that would cover one of the `denied` operations.
pub(super) fn reports(
    policy: &Policy,
    backends: Vec<(&Backend, Vec<(Group, Count)>)>,
    denied: &[Operation],
) -> Vec<Report> {
    let mut adviser = Adviser::new(policy);
    backends
        .into_iter()
        .map(|(backend, counts)| report(&mut adviser, backend, counts, denied))
        .collect()
}

fn report(
    adviser: &mut Adviser<'_>,
    backend: &Backend,
    mut counts: Vec<(Group, Count)>,
    denied: &[Operation],
) -> Report {
    counts.sort_by_cached_key(|(group, count)| (Reverse(count.requests), group.clone()));
    let mut report = Report { unmatched: unmatched(backend, &counts), ..Report::default() };

    let mut refusals = Vec::new();
    let mut actions = BTreeMap::<String, ActionCount>::new();
    let mut held = Vec::new();
    for (group, count) in counts {
        report.requests = report.requests.saturating_add(count.requests);
        if group.is_overflow() {
            report.ungrouped_requests = report.ungrouped_requests.saturating_add(count.requests);
        } else if group.rule.is_some() {
            refusals.push((group, count));
        } else if group.outcome == TrafficOutcome::Allowed && !group.target.is_empty() {
            report.wildcard_writes.push((group, count));
        } else {
            if !group.action.is_empty() {
                actions.entry(group.action.clone()).or_default().add(group.outcome, count.requests);
            }
            let is_held = matches!(group.outcome, TrafficOutcome::Held | TrafficOutcome::WouldHold);
            let groups = if is_held { &mut held } else { &mut report.other_groups };
            groups.push((group, count));
        }
    }
    report.actions = actions.into_iter().collect();
    report.actions.sort_by_key(|(_, count)| Reverse(count.held));

    // Advise on writes first: once a suggested route gates a path, a wildcard route no longer
    // allows reads of that path.
    refusals.sort_by_key(|(group, _)| READS.contains(&&*group.method));
    let mut routes = backend.routes.clone();
    let advised = refusals.into_iter().map(|(group, count)| {
        let advice = adviser.advise(backend, &mut routes, &group);
        (group, count, advice)
    });
    report.refusals = advised.collect();

    let mut offers = Offers::new(backend, routes, &held, &report.other_groups, denied);
    let held = held.into_iter().map(|(group, count)| {
        let advice = offers.advise(&group, &count);
        (group, count, advice)
    });
    Report { held: held.collect(), ..report }
}

impl ActionCount {
    fn add(&mut self, outcome: TrafficOutcome, requests: u64) {
        let sum = match outcome {
            TrafficOutcome::Held | TrafficOutcome::HeadersDiffer | TrafficOutcome::WouldHold => {
                &mut self.held
            }
            TrafficOutcome::WouldUseBudget => &mut self.on_budget,
            TrafficOutcome::Allowed | TrafficOutcome::Exempt => &mut self.exempt,
            TrafficOutcome::Approved => &mut self.approved,
            TrafficOutcome::Denied => &mut self.denied,
            TrafficOutcome::Refused
            | TrafficOutcome::WouldRefuse
            | TrafficOutcome::Stopped
            | TrafficOutcome::Failed => return,
        };
        *sum = sum.saturating_add(requests);
    }
}

fn unmatched(backend: &Backend, counts: &[(Group, Count)]) -> Vec<String> {
    // Each entry is (whether it is a tool, the name of the tool or route).
    let reached: HashSet<(bool, &str)> =
        counts.iter().map(|(group, _)| (group.method == TOOL_CALL, &*group.route)).collect();
    let routes = backend.routes.routes.iter().filter(|route| route.effect.gate_rule().is_some());
    let routes = routes.map(|route| route.request.to_string());
    let tools = backend.routes.tools.iter().filter(|tool| tool.effect.gate_rule().is_some());
    let tools = tools.filter(|tool| !reached.contains(&(true, tool.tool.as_str())));
    let fields = backend.routes.graphql_rules().filter(|rule| rule.effect.gate_rule().is_some());
    routes
        .chain(fields.map(|rule| rule.tool.clone()))
        .filter(|route| !reached.contains(&(false, route.as_str())))
        .chain(tools.map(|tool| format!("tool {}", tool.tool)))
        .collect()
}
