//! `GetTraffic` and `ListObservedBackends`.

use approval_api::{
    names::BackendName,
    proto::{checked_duration, v1alpha},
};
use approval_core::{
    approval::{Operation, State},
    error::Error,
    traffic::{Count, Group, RefusalRule},
};
use approval_policy::Policy;
use approval_routes::backend::{Backend, Mode};
use approval_service::{
    extension::auth::Caller,
    proto::{convert, fields::FieldParser},
    rpc::read::ApprovalQuery,
};
use jiff::Timestamp;

use super::{
    ReportService,
    advice::Advice,
    report::{self, ActionCount, Report},
};

/// How many of the latest denials keep their requests from being suggested for an `allow` route.
const MAX_DENIALS: usize = 1_000;

pub(super) fn list_observed_backends(
    caller: &Caller,
    request: &v1alpha::ListObservedBackendsRequest,
) -> Result<v1alpha::ListObservedBackendsResponse, Error> {
    let namespace = FieldParser::run(|fields| fields.namespace(&request.namespace))?;
    if !caller.bindings().any(|binding| binding.namespaces.selects(&namespace)) {
        return Err(Error::RoleMissing);
    }
    let observed_backends = caller.policy().backends().observed_in(&namespace);
    caller.check_again()?;
    Ok(v1alpha::ListObservedBackendsResponse { observed_backends })
}

pub(super) async fn traffic_report(
    service: ReportService,
    caller: Caller,
    request: v1alpha::GetTrafficRequest,
) -> Result<v1alpha::GetTrafficResponse, Error> {
    let (namespace, name, since) = FieldParser::run(|fields| {
        let namespace = fields.namespace(&request.namespace);
        let name = fields.optional("backend", &request.backend, |name| BackendName::parse(name));
        let since = fields.check("max_age", since(request.max_age));
        Some((namespace?, name?, since?))
    })?;
    if !caller.is_allowed_for_all(&namespace) {
        return Err(Error::RoleMissing);
    }

    // So that an operator sees the request that they have just sent.
    service.traffic.store().await;

    let policy = caller.policy().clone();
    let mut stored = Vec::new();
    for (index, backend) in caller.policy().backends().iter().enumerate() {
        if backend.namespace == namespace && name.as_ref().is_none_or(|name| backend.name == *name)
        {
            let counts = service.traffic.stored(caller.principal(), backend, since).await?;
            stored.push((index, counts));
        }
    }

    let search = ApprovalQuery { states: vec![State::Denied], ..ApprovalQuery::default() };
    let denied = service.approvals.find(&caller, &namespace, search, None, MAX_DENIALS).await?;
    let denied: Vec<Operation> =
        denied.approvals.iter().map(|approval| approval.request.operation.clone()).collect();

    // Trying the suggestions against a large policy takes a while.
    let backends = tokio::task::spawn_blocking(move || reports(&policy, stored, &denied)).await;
    caller.check_again()?;
    Ok(v1alpha::GetTrafficResponse { backends: backends.map_err(Error::internal)? })
}

fn since(max_age: Option<prost_types::Duration>) -> Result<Timestamp, String> {
    let Some(max_age) = max_age else { return Ok(Timestamp::UNIX_EPOCH) };
    let max_age = checked_duration(max_age).ok_or("must be between 0 and 10,000 years")?;
    let since = Timestamp::now().checked_sub(max_age).unwrap_or_default();
    Ok(since.max(Timestamp::UNIX_EPOCH))
}

/// `stored` has the counts of some backends, by their position in the policy.
fn reports(
    policy: &Policy,
    stored: Vec<(usize, Vec<(Group, Count)>)>,
    denied: &[Operation],
) -> Vec<v1alpha::BackendTraffic> {
    let all: Vec<&Backend> = policy.backends().iter().collect();
    let backends: Vec<&Backend> = stored.iter().map(|(index, _)| all[*index]).collect();
    let counts = stored.into_iter().map(|(_, counts)| counts);
    let reports = report::reports(policy, backends.iter().copied().zip(counts).collect(), denied);
    backends.into_iter().zip(reports).map(|(backend, report)| traffic(backend, report)).collect()
}

fn traffic(backend: &Backend, report: Report) -> v1alpha::BackendTraffic {
    v1alpha::BackendTraffic {
        name: backend.name.to_string(),
        observed: backend.mode == Mode::Observe,
        request_count: int64(report.requests),
        ungrouped_count: int64(report.ungrouped_requests),
        refusals: report.refusals.into_iter().map(group).collect(),
        held: report.held.into_iter().map(group).collect(),
        actions: report.actions.into_iter().map(action).collect(),
        wildcard_writes: without_advice(report.wildcard_writes),
        unmatched_routes: report.unmatched,
        other_groups: without_advice(report.other_groups),
    }
}

fn without_advice(groups: Vec<(Group, Count)>) -> Vec<v1alpha::RequestGroup> {
    groups.into_iter().map(|(one, count)| group((one, count, Advice::default()))).collect()
}

fn group((group, count, advice): (Group, Count, Advice)) -> v1alpha::RequestGroup {
    v1alpha::RequestGroup {
        outcome: group.outcome.as_str().to_owned(),
        rule: group.rule.map_or("", RefusalRule::as_str).to_owned(),
        request_method: group.method,
        route: group.route,
        action: group.action,
        target: group.target,
        request_count: int64(count.requests),
        first_time: Some(convert::timestamp(count.first_time)),
        last_time: Some(convert::timestamp(count.last_time)),
        header_names: count.names.headers,
        query_names: count.names.query,
        advice: advice.text,
        suggested_toml: advice.toml,
    }
}

fn action((action, count): (String, ActionCount)) -> v1alpha::ActionTraffic {
    v1alpha::ActionTraffic {
        action,
        held_count: int64(count.held),
        budget_count: int64(count.on_budget),
        exempt_count: int64(count.exempt),
        approved_count: int64(count.approved),
        denied_count: int64(count.denied),
    }
}

fn int64(count: u64) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}
