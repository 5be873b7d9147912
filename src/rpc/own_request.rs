//! Lets a requester wait for the decision about its request without calling the gate.

use std::{sync::Arc, time::Duration};

use approval_api::names::Namespace;
use approval_core::{
    approval::{Approval, Operation, State},
    error::Error,
};
use approval_engine::auth::{Caller, permissions::Rpc};
use tokio::time::{Instant, sleep_until, timeout};
use uuid::Uuid;

use super::{ApprovalService, wait::TAIL_READY_TIMEOUT};
use crate::transport::{
    call_slot::CallSlot,
    deadline::{self, OnTimeout, with_deadline},
};

/// Names a request of the caller.
pub struct OwnRequestQuery<F> {
    pub namespace: Namespace,
    pub id: Uuid,
    /// Whether the caller, as the current policy sees it, may ask about this operation.
    pub is_match: F,
    /// How long to wait while the request is pending.
    pub wait: Duration,
}

pub struct OwnRequest {
    pub approval: Approval,
    /// The approval's page. Empty without an inbox.
    pub url: String,
}

impl ApprovalService {
    /// Reads an approval that the caller has requested, once it is no longer pending or the wait is
    /// over. If too many calls are waiting, it does not wait. `deadline` is the client's.
    ///
    /// Fails with [`Error::ApprovalNotFound`] for any approval that the query does not match.
    pub async fn own_request(
        self: &Arc<Self>,
        deadline: Option<Duration>,
        slot: &Arc<CallSlot>,
        caller: Caller,
        query: OwnRequestQuery<impl Fn(&Caller, &Operation) -> bool + Send + Sync + 'static>,
    ) -> Result<OwnRequest, Error> {
        let wait = deadline::wait(deadline, query.wait);
        let until = Instant::now() + wait;
        let on_timeout = OnTimeout::Cancel(caller.call().clone());
        // Cancelled when the client disconnects, or the server shuts down.
        let stop_waiting = self.draining.child_token();
        let _stop_on_disconnect = stop_waiting.clone().drop_guard();

        let service = self.clone();
        let own_slot = slot.clone();
        let work = Box::pin(async move {
            let mut approval = service.read_own(&caller, &query).await?;
            let _memory = own_slot.reserve(approval.request.operation.context.as_str().len())?;
            if approval.state() == State::Pending
                && !wait.is_zero()
                && let Some(_wait_slot) = own_slot.begin_wait(&query.namespace)
            {
                // Subscribe before the next read, so that no decision is missed.
                let mut waiter =
                    service.feed.wait_for(&query.namespace, &approval.request.operation);
                let _ = timeout(TAIL_READY_TIMEOUT, waiter.ready()).await;
                let mut is_last = false;
                loop {
                    approval = service.read_own(&caller, &query).await?;
                    if is_last || approval.state() != State::Pending {
                        break;
                    }
                    tokio::select! {
                        () = stop_waiting.cancelled() => break,
                        () = waiter.wake(query.id) => {}
                        // One more read, because the caller may have lost its role meanwhile.
                        () = sleep_until(until) => is_last = true,
                    }
                }
            }
            Ok(OwnRequest { url: service.page_url(&approval), approval })
        });
        with_deadline(deadline, wait, slot.clone(), on_timeout, work).await
    }

    async fn read_own(
        &self,
        caller: &Caller,
        query: &OwnRequestQuery<impl Fn(&Caller, &Operation) -> bool>,
    ) -> Result<Approval, Error> {
        let OwnRequestQuery { namespace, id, is_match, .. } = query;
        let caller = self.renewed(caller)?;
        caller.scope_for(Rpc::RequireApproval, namespace).ok_or(Error::ApprovalNotFound)?;

        // After lost commits, an operation that has run would look approved and unused.
        let store = self.store.of(&caller);
        store.check_nothing_is_lost()?;
        let found = store.approval(namespace, *id).await?;
        let own = found.map(|view| view.approval).filter(|approval| {
            let operation = &approval.request.operation;
            operation.requested_by == *caller.principal() && is_match(&caller, operation)
        });
        own.ok_or(Error::ApprovalNotFound)
    }
}
