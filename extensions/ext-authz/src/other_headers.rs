//! Finds out whether a held request differs from an open approval in its headers only. Otherwise
//! its sender could not tell why an approval does not match.

use std::collections::BTreeSet;

use approval_api::names::Namespace;
use approval_core::approval::{Operation, State};
use approval_routes::REQUEST_FIELD;
use approval_service::{extension::auth::Caller, rpc::ApprovalService};
use serde_json::{Map, Value};

/// The maximum number of approvals to compare with.
const MAX_COMPARED_APPROVALS: usize = 20;

/// The limit on pending requests that differ only in their headers. A client that reaches it
/// probably changes a header, such as a timestamp, on every retry.
const MAX_PENDING_VARIANTS: usize = 5;

/// A sender's open approvals that differ from a request at most in their headers.
#[derive(Default)]
pub(super) struct Variants {
    /// The headers in which the newest one differs.
    pub(super) headers: Vec<String>,
    pending: usize,
    has_exact_match: bool,
}

impl Variants {
    /// Whether the request would only add to a flood.
    pub(super) fn are_too_many(&self) -> bool {
        !self.has_exact_match && self.pending >= MAX_PENDING_VARIANTS
    }
}

pub(super) async fn variants(
    service: &ApprovalService,
    caller: &Caller,
    namespace: &Namespace,
    held: &Operation,
) -> Variants {
    let open = service.own_open_approvals(caller, namespace, held, MAX_COMPARED_APPROVALS).await;
    // If the read fails, the request is held without this hint.
    let open = open.unwrap_or_default();
    let (headers, rest) = parts(held);
    let mut variants = Variants::default();
    for approval in &open {
        let other = &approval.request.operation;
        if other.on_behalf_of != held.on_behalf_of {
            continue;
        }
        let (others, other_rest) = parts(other);
        if rest != other_rest {
            continue;
        }
        variants.has_exact_match |= headers == others;
        variants.pending += usize::from(approval.state() == State::Pending);
        if variants.headers.is_empty() {
            let names: BTreeSet<&String> = headers.keys().chain(others.keys()).collect();
            let differing =
                names.into_iter().filter(|name| headers.get(*name) != others.get(*name));
            variants.headers = differing.cloned().collect();
        }
    }
    variants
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
