//! Compares a request with its requester's other pending ones, as the page does in a group.

use std::iter::once;

use approval_core::{
    approval::{ApprovalView, State},
    error::Error,
};
use approval_display::{groups, summary::Summary};
use approval_service::{
    extension::auth::Caller,
    proto::policy::presentation,
    rpc::{ApprovalService, read::ApprovalQuery},
};

/// How many of the newest requests are compared: as many as the page lists in a group.
const MAX_COMPARED: usize = 250;

/// Whether the request would have the flag "Unlike the rest". Otherwise an agent could send a run
/// of harmless requests, and hide one for production among them.
pub(crate) async fn is_unusual(
    service: &ApprovalService,
    caller: &Caller,
    request: &ApprovalView,
) -> Result<bool, Error> {
    let namespace = &request.request.namespace;
    let operation = &request.request.operation;
    let search = ApprovalQuery {
        states: vec![State::Pending],
        actions: vec![operation.action.clone()],
        on_behalf_of: operation.on_behalf_of.clone(),
        ..ApprovalQuery::default()
    };
    let pending = service.find(caller, namespace, search, None, MAX_COMPARED).await?.approvals;

    let others = pending.into_iter().filter(|other| {
        other.id() != request.id()
            && other.request.operation.requested_by == operation.requested_by
            && other.request.operation.on_behalf_of == operation.on_behalf_of
    });
    let group: Vec<ApprovalView> = once(request.clone()).chain(others).collect();
    let reader = service.reader(caller, namespace, &group).await?;

    let mut summaries = Vec::new();
    for member in &group {
        let operation = &member.request.operation;
        let rule = presentation(&caller.policy().display_rule(operation));
        summaries.push((reader.summary(member), Summary::new(&operation.context, &rule)));
    }
    let rarities = groups::unusual(summaries.iter().map(|(approval, values)| (approval, values)));
    Ok(rarities.first().is_some_and(|rarity| rarity.is_unusual()))
}
