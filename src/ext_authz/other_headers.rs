//! Finds out whether a held request differs from an open approval in its headers only. Otherwise
//! its sender could not tell why an approval does not match.

use approval_api::names::Namespace;
use approval_core::approval::{Operation, State};
use approval_policy::routes::REQUEST_FIELD;
use approval_store::{
    Store,
    approvals::listing::{Filter, Selection},
};
use serde_json::{Map, Value};

/// The maximum number of approvals to compare with.
const MAX_COMPARED_APPROVALS: usize = 20;

/// The headers in which the newest such approval differs.
pub(super) async fn other_headers(
    store: &Store,
    namespace: &Namespace,
    held: &Operation,
) -> Vec<String> {
    let filter = Filter {
        workspaces: Selection::These(vec![held.workspace_id.clone()]),
        states: vec![State::Pending, State::Approved],
        actions: vec![held.action.clone()],
        ..Filter::default()
    };
    let store = store.for_reader(&held.requested_by);
    // If the read fails, the request is held without this hint.
    let Ok(page) = store.approvals(namespace, &filter, None, MAX_COMPARED_APPROVALS).await else {
        return Vec::new();
    };
    let (headers, rest) = parts(held);
    let of_sender = page.approvals.iter().map(|approval| &approval.request.operation);
    let mut of_sender = of_sender.filter(|other| {
        other.requested_by == held.requested_by && other.on_behalf_of == held.on_behalf_of
    });
    let others = of_sender.find_map(|other| {
        let (others, other_rest) = parts(other);
        (rest == other_rest && headers != others).then_some(others)
    });
    let Some(others) = others else { return Vec::new() };
    let mut names: Vec<String> = headers.keys().chain(others.keys()).cloned().collect();
    names.retain(|name| headers.get(name) != others.get(name));
    names.sort();
    names.dedup();
    names
}

/// The headers in a context, and the rest of it.
fn parts(operation: &Operation) -> (Map<String, Value>, Value) {
    let mut context: Value = serde_json::from_str(operation.context.as_str()).unwrap_or_default();
    let request = context.get_mut(REQUEST_FIELD).and_then(Value::as_object_mut);
    match request.and_then(|request| request.remove("headers")) {
        Some(Value::Object(headers)) => (headers, context),
        _ => (Map::new(), context),
    }
}
