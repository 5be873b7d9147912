//! Compares a request with its requester's other pending ones, as the page does in a group.

use approval_api::names::OnBehalfOf;
use approval_core::{
    approval::{ApprovalView, State},
    error::Error,
};
use approval_display::{groups, summary::Summary};
use approval_layout::routine::NotRoutine;
use approval_service::{
    extension::auth::Caller,
    proto::policy::presentation,
    rpc::{ApprovalService, read::ApprovalQuery},
};

const PAGE_SIZE: usize = 250;

/// Enough for the 1,000 requests that the inbox compares. The store ends a page early if its
/// requests are large, so this limits the memory too.
const MAX_PAGES: usize = 4;

/// Why the request's group keeps it from being routine, if it does. Otherwise an agent could send a
/// run of harmless requests, and hide one for production among them.
pub(crate) async fn obstacle(
    service: &ApprovalService,
    caller: &Caller,
    request: &ApprovalView,
) -> Result<Option<NotRoutine>, Error> {
    let Some(mut group) = read(service, caller, request).await? else {
        return Ok(Some(NotRoutine::NotCompared));
    };
    let reader = service.reader(caller, &request.request.namespace, &group).await?;
    group.retain(|member| member.id() == request.id() || !member.has_expired(reader.now()));

    let mut summaries = Vec::new();
    for member in &group {
        let operation = &member.request.operation;
        let rule = presentation(&caller.policy().display_rule(operation));
        summaries.push((reader.summary(member), Summary::new(&operation.context, &rule)));
    }
    let rarities = groups::unusual(summaries.iter().map(|(approval, values)| (approval, values)));
    let is_unusual = rarities.first().is_some_and(|rarity| rarity.is_unusual());
    Ok(is_unusual.then_some(NotRoutine::Unusual))
}

/// The request, followed by the rest of its group. `None` if [`MAX_PAGES`] may not have all of it.
async fn read(
    service: &ApprovalService,
    caller: &Caller,
    request: &ApprovalView,
) -> Result<Option<Vec<ApprovalView>>, Error> {
    let namespace = &request.request.namespace;
    let operation = &request.request.operation;
    let search = ApprovalQuery {
        states: vec![State::Pending],
        actions: vec![operation.action.clone()],
        // Keeps other requesters from filling the pages, but also matches longer names.
        person: OnBehalfOf::parse(operation.requested_by.as_str()).ok(),
        on_behalf_of: operation.on_behalf_of.clone(),
        ..ApprovalQuery::default()
    };

    let mut group = vec![request.clone()];
    let mut before = None;
    for _ in 0..MAX_PAGES {
        let page = service.find(caller, namespace, search.clone(), before, PAGE_SIZE).await?;
        group.extend(page.approvals.into_iter().filter(|other| {
            other.id() != request.id()
                && other.request.operation.requested_by == operation.requested_by
                && other.request.operation.on_behalf_of == operation.on_behalf_of
        }));
        before = page.rest;
        if before.is_none() {
            return Ok(Some(group));
        }
    }
    Ok(None)
}
