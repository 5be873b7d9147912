//! Example approvals and operations.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use approval_api::{
    digest::Context,
    names::{Action, Namespace, Principal, Text, WorkspaceId},
};
use jiff::{SignedDuration, Timestamp, ToSpan};
use serde_json::json;
use uuid::Uuid;

use crate::approval::{
    Approval, ApprovalStatus, Consumption, Decision, Event, EventKind, Operation, Request, State,
    Verdict, people::Actor, transition::Transition,
};

/// The principal of a token.
pub fn example_principal(subject: &str) -> Principal {
    Principal::new("tokens", subject).unwrap()
}

impl Actor {
    /// The holder of a token.
    pub fn example(subject: &str) -> Self {
        Self::new(example_principal(subject), None)
    }
}

impl Operation {
    /// An operation that the principal `backend` requests for no user.
    pub fn example() -> Self {
        let serde_json::Value::Object(parameters) = json!({ "force": true }) else {
            unreachable!("an object");
        };
        Self::new(
            WorkspaceId::parse("ws-1").unwrap(),
            Action::parse("delete_workspace").unwrap(),
            Context::new(parameters).unwrap(),
            example_principal("backend"),
            None,
        )
    }
}

impl Approval {
    /// The terms of `Operation::example`: one approver within a day, and escalation after one hour
    /// and after four.
    pub fn example() -> Self {
        let create_time: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
        Self {
            request: Arc::new(Request {
                id: Uuid::from_u128(1),
                namespace: Namespace::default_namespace(),
                operation: Operation::example(),
                requester_alias: None,
                requester_names: Default::default(),
                reason: Text::parse("Unused since May").unwrap(),
                approvals_required: 1,
                approvers_from: [].into(),
                tags: Default::default(),
                condition: None,
                approved_ttl: SignedDuration::from_hours(1),
                deny_cooldown: SignedDuration::from_mins(15),
                escalate_after: [SignedDuration::from_hours(1), SignedDuration::from_hours(4)]
                    .into(),
                self_approval: false,
                needs_confirmation: Some(false),
                is_reviewable: false,
                policy_digest: "0f".repeat(32).into(),
                series: None,
                first_request_time: None,
                excess: None,
                create_time,
            }),
            status: ApprovalStatus {
                version: 1,
                ..ApprovalStatus::new(create_time + 24.hours(), Some(create_time + 1.hour()))
            },
            additional_reasons: Vec::new(),
            erase_time: None,
        }
    }

    /// An approval in this state, decided by `bob` and consumed by `backend`.
    pub fn example_in(state: State) -> Self {
        let mut approval = Self::example();
        let decide_time = approval.request.create_time + 1.hour();
        let status = &mut approval.status;
        status.state = state;

        let decision = match state {
            State::Pending => None,
            State::Withdrawn | State::Expired | State::Cancelled => {
                status.version = 2;
                None
            }
            State::Denied => {
                status.version = 2;
                status.cooldown_end = Some(decide_time + 15.minutes());
                Some(Decision::Deny)
            }
            State::Approved => {
                status.version = 2;
                Some(Decision::Approve)
            }
            State::Revoked => {
                status.version = 3;
                Some(Decision::Approve)
            }
            State::Consumed => {
                status.version = 3;
                status.consumption = Some(Consumption {
                    time: decide_time + 1.minute(),
                    by: example_principal("backend"),
                    key: None,
                });
                Some(Decision::Approve)
            }
        };

        if state != State::Pending {
            status.escalate_time = None;
        }
        if let Some(decision) = decision {
            status.decide_time = Some(decide_time);
            status.verdicts.push(Verdict {
                approver: example_principal("bob"),
                alias: None,
                claimed_names: Default::default(),
                decision,
                allow_retry: false,
                by_reviewer: false,
                reason: Text::parse("As agreed").unwrap(),
                time: decide_time,
                role_workspace: None,
                groups: Vec::new(),
                signature: None,
                passkeys: Vec::new(),
            });
        }
        approval
    }

    /// A copy with a modified request.
    pub fn with_request(mut self, alter: impl FnOnce(&mut Request)) -> Self {
        alter(Arc::make_mut(&mut self.request));
        self
    }

    /// The last moment at which it has not expired.
    pub fn last_moment(&self) -> Timestamp {
        self.deadline() - 1.nanosecond()
    }

    /// The first moment at which it has expired.
    pub fn deadline(&self) -> Timestamp {
        self.status.expire_time
    }
}

impl<T> Transition<T> {
    /// The kinds of the events, in order.
    pub fn kinds(&self) -> Vec<EventKind> {
        self.events.iter().map(|event| event.kind).collect()
    }

    /// The only event, which must exist.
    pub fn only_event(&self) -> &Event {
        match self.events.as_slice() {
            [event] => event,
            events => panic!("not one event: {events:?}"),
        }
    }
}
