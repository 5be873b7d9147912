//! Building blocks for the models: calls, a stop and the search depth limit.

use std::sync::LazyLock;

use super::*;

pub(super) fn call(required: u32, requester: &str, key: Option<&str>) -> Require {
    // Building it for every step took a tenth of a model's time.
    static OPERATION: LazyLock<Operation> = LazyLock::new(Operation::example);
    let mut operation = OPERATION.clone();
    operation.requested_by = example_principal(requester);
    Require {
        namespace: Namespace::default_namespace(),
        operation,
        requester_alias: None,
        requester_names: Default::default(),
        reason: Text::empty(),
        key: key.map(|key| IdempotencyKey::parse(key).unwrap()),
        proxied: None,
        consumes: Consumes::Any,
        terms: Terms {
            approvals_required: required,
            approvers_from: [].into(),
            condition: None,
            pending_ttl: PENDING_TTL,
            approved_ttl: APPROVED_TTL,
            deny_cooldown: COOLDOWN,
            escalate_after: [].into(),
            max_pending: 1,
            listed_actions: None,
            refusal: None,
            secret_fields: Vec::new(),
            placement: None,
            self_approval: false,
            needs_confirmation: false,
            allows_reviewer: false,
            charges: Vec::new(),
            series: None,
            policy_digest: "".into(),
            display_digest: None,
        },
    }
}

/// The operation of [`call`], in the workspace `leaf`.
pub(super) fn in_leaf(requester: &str) -> Operation {
    static OPERATION: LazyLock<Operation> = LazyLock::new(|| {
        let Operation { action, context, requested_by, .. } = Operation::example();
        Operation::new(WorkspaceId::parse("leaf").unwrap(), action, context, requested_by, None)
    });
    Operation { requested_by: example_principal(requester), ..OPERATION.clone() }
}

pub(super) fn group() -> Principal {
    Principal::parse("corp:finance").unwrap()
}

pub(super) fn stop_of_everything(now: Timestamp) -> Stop {
    Stop {
        id: Uuid::nil(),
        namespace: Namespace::default_namespace(),
        workspace_id: WorkspaceId::wildcard(),
        requester: None,
        aliases: Vec::new(),
        people: Vec::new(),
        users: Vec::new(),
        reason: Text::empty(),
        stopped_by: example_principal("alice"),
        stopped_by_alias: None,
        stop_time: now,
        is_resumed: false,
        is_merged: false,
    }
}

/// How many steps may follow a state. It is ignored when states are compared: the search is
/// breadth-first, so it finds each on its shortest path. With the checker's own limit, most of the
/// time goes into successors of the last states, which it then drops.
#[derive(Clone, Copy, Debug, Eq)]
pub(super) struct StepsLeft(pub(super) usize);

impl PartialEq for StepsLeft {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::hash::Hash for StepsLeft {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}
