//! A fake gate for your unit tests.

use std::{
    any::{Any, type_name},
    collections::HashMap,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tonic::{Code, Status, transport::Endpoint};
use tonic_types::{ErrorDetails, StatusExt};

use crate::{
    Gate,
    proto::{Approval, DecideRequest, Decision},
    servers::{Server, Servers},
};

mod approvals;
mod tree;

/// Needs no server, and holds every operation until the test decides.
///
/// Its gate can require, prepare, get, list, decide, withdraw and report, and has a tree of
/// workspaces. It has no policy, roles, quorums or expiry. It refuses other calls, such as
/// subscriptions. Approvals have a default title, such as "Rotate keys in w1", and their
/// `reader_view` lets everybody decide.
#[derive(Debug, Default)]
pub struct FakeGate(Arc<FakeAuthority>);

impl FakeGate {
    /// The gate for the code under test.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn gate(&self) -> Gate {
        let url = "http://127.0.0.1:0";
        let endpoint = Endpoint::from_static(url);
        let nowhere = vec![Server { url: url.to_owned(), endpoint, connector: None }];
        let servers = Servers::new(nowhere, None, Duration::ZERO, Duration::ZERO);
        Gate { servers: Arc::new(servers), fake: Some(self.0.clone()) }
    }

    /// All approvals, oldest first, with their states and reported results.
    pub fn approvals(&self) -> Vec<Approval> {
        self.0.lock().approvals.clone()
    }

    /// Lets an operation run once.
    ///
    /// # Panics
    ///
    /// If the approval is unknown or closed.
    pub fn approve(&self, id: &str) {
        self.decide(id, Decision::Approve, "");
    }

    /// Denies an operation for all users, for the rest of the test.
    ///
    /// # Panics
    ///
    /// If the approval is unknown, approved or closed, or the reason is empty.
    pub fn deny(&self, id: &str, reason: &str) {
        self.decide(id, Decision::Deny, reason);
    }

    fn decide(&self, id: &str, decision: Decision, reason: &str) {
        let approval = self.approvals().into_iter().find(|approval| approval.id == id);
        let request = DecideRequest {
            namespace: approval.unwrap_or_default().namespace,
            approval_id: id.to_owned(),
            decision: decision.into(),
            reason: reason.to_owned(),
            ..Default::default()
        };
        if let Err(status) = self.0.lock().decide(&request) {
            panic!("cannot decide {id}: {}", status.message());
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct FakeAuthority(Mutex<State>);

#[derive(Debug, Default)]
pub(crate) struct State {
    /// Oldest first.
    approvals: Vec<Approval>,
    /// The index of the approval that each idempotency key consumed.
    keys: HashMap<String, usize>,
    /// The indexes of the denied approvals that have a cooldown.
    denials: Vec<usize>,
    /// The workspace trees, by namespace.
    trees: HashMap<String, tree::Tree>,
}

impl FakeAuthority {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Answers the call that has this type of request.
    pub(crate) fn respond<Request: Any, Response: Any>(
        &self,
        request: &Request,
    ) -> Result<Response, Status> {
        let request: &dyn Any = request;
        let mut state = self.lock();
        let response: Box<dyn Any> = if let Some(request) = request.downcast_ref() {
            Box::new(state.get(request)?)
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.list(request)?)
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.decide(request)?)
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.withdraw(request)?)
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.report(request)?)
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.put_workspace(request)?)
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.list_workspaces(request))
        } else if let Some(request) = request.downcast_ref() {
            Box::new(state.delete_workspace(request)?)
        } else {
            return Err(unsupported(type_name::<Request>()));
        };
        let response = response.downcast::<Response>();
        response.map(|response| *response).map_err(|_| unsupported(type_name::<Response>()))
    }
}

pub(crate) fn unsupported(what: &str) -> Status {
    Status::unimplemented(format!("the fake gate does not support {what}"))
}

fn refusal(code: Code, reason: &str) -> Status {
    let details = ErrorDetails::with_error_info(reason, "approvals.v1", HashMap::new());
    Status::with_error_details(code, reason, details)
}

fn or_default(namespace: &str) -> &str {
    if namespace.is_empty() { "default" } else { namespace }
}

/// Cuts a list to one page. Returns the next page's token, which is the id of this one's last item.
fn truncate_to_page<T>(items: &mut Vec<T>, page_size: i32, id: impl Fn(&T) -> String) -> String {
    let size = if page_size > 0 { page_size.min(500) as usize } else { 50 };
    let token = if items.len() > size { id(&items[size - 1]) } else { String::new() };
    items.truncate(size);
    token
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ApprovalError, Operation, OperationResult, User, proto};

    #[tokio::test]
    async fn closed_fake_is_unavailable() {
        let fake = FakeGate::default();
        let gate = fake.gate();
        gate.close().await;
        let deletion = Operation::new("w1", "delete", User::named("sam"));
        let errors = [
            format!("{:?}", gate.get_policy().await.err()),
            format!("{:?}", gate.prepare_approval(&deletion).await.err()),
            format!("{:?}", gate.require(deletion).await.err()),
        ];
        assert!(errors.iter().all(|error| error.contains("the gate is closed")), "{errors:?}");
        assert!(fake.approvals().is_empty());
    }

    #[tokio::test]
    async fn fake_holds_approves_once_and_denies() {
        let fake = FakeGate::default();
        let gate = fake.gate();
        let deletion = |workspace, user| Operation::new(workspace, "delete", User::named(user));

        let held = async |operation| match gate.require(operation).await {
            Err(ApprovalError::Pending(pending)) => pending.approval.id,
            other => panic!("{other:?}"),
        };

        let first = held(deletion("w1", "sam")).await;
        fake.approve(&held(deletion("w1", "sam")).await);
        held(deletion("w2", "sam")).await;
        held(deletion("w1", "kim")).await;

        let permit = gate.require(deletion("w1", "sam")).await.unwrap();
        permit.report(OperationResult::Succeeded).await.unwrap();
        assert_eq!(fake.approvals()[0].result(), proto::OperationResult::Succeeded);

        let again = gate.require(deletion("w1", "sam")).approval_id(first).await;
        assert!(matches!(again, Err(ApprovalError::Call(error)) if error.state().is_some()));

        fake.deny(&held(deletion("w1", "sam")).await, "not now");
        let denied = gate.require(deletion("w1", "kim")).await;
        assert!(
            matches!(denied, Err(ApprovalError::Denied(denied)) if denied.reason() == "not now")
        );
    }
}
