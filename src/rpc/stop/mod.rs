//! The RPCs that manage stops.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use approval_api::{
    names::{Namespace, Text, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{ApprovalView, CancelCause, stop::Stop, stop_match::StopMatch},
    error::Error,
};
use approval_display::{stop_input::StopInput, stop_warning};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_limits::{Limit, LimitExceeded};
use approval_store::Store;
use jiff::Timestamp;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

pub(crate) use self::match_cache::MatchCache;
use self::visibility::StopVisibility;
pub use self::{details::StopDetails, impact::Impact, new_stop::NewStop};
use crate::{
    proto::{convert, fields::FieldParser},
    rpc::{ApprovalService, scope::is_in_scope},
};

mod details;
mod impact;
mod list;
mod match_cache;
mod new_stop;
mod past;
mod suggestions;
pub(crate) mod visibility;

/// How long a stop or resume is retried while another transaction holds the log's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

impl ApprovalService {
    pub(super) async fn stop(
        self: Arc<Self>,
        caller: Caller,
        request: proto::StopRequest,
    ) -> Result<proto::StopResponse, Error> {
        let (stop, reason) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let stop = NewStop::parse(fields, namespace, &request.workspace_id, &request.requester);
            stop.zip(fields.reason(&request.reason))
        })?;
        let stop = self.create_stop(&caller, stop, reason).await?;

        // The stop is already active, so omit its impact instead of waiting long for a turn.
        let share = self.limiter.share(Limit::StopPages, caller.principal()).without_total();
        let Ok(_turn) = timeout(impact::COUNT_TIMEOUT, share.turn()).await else {
            let stop = Some(convert::stop(&stop));
            return Ok(proto::StopResponse { stop, ..Default::default() });
        };

        let Impact { cancelled, matched, .. } = self.impact(&caller, vec![stop.clone()]).await;
        let mut response = proto::StopResponse {
            cancelled_count: cancelled,
            matches_nobody: (matched != StopMatch::Unchecked).then(|| matched.is_nobody()),
            ..Default::default()
        };
        if let StopMatch::Nobody(unknown) = matched {
            let typed =
                StopInput { workspace: request.workspace_id.clone(), requester: request.requester };
            response.warning = stop_warning(unknown, !stop.is_everywhere()).to_owned();
            response.suggestions =
                Some(self.stop_suggestions(&caller, &stop.namespace, &typed, unknown).await);
        }
        if let Some(advice) =
            self.suggest_workspace_ids(&caller, &stop.namespace, &request.workspace_id).await
        {
            response.warning = advice;
        }

        let workspace_unregistered = self.is_workspace_unregistered(&caller, &stop).await;
        response.stop = Some(proto::Stop { workspace_unregistered, ..convert::stop(&stop) });
        Ok(response)
    }

    /// Commits a stop if the caller may create it, and returns it as stored.
    pub async fn create_stop(
        &self,
        caller: &Caller,
        stop: NewStop,
        reason: Text,
    ) -> Result<Stop, Error> {
        let stop = stop.by(caller);
        let scope = self.check_scope(caller, Rpc::Stop, &stop).await?;
        let stop = Stop { reason, ..stop };

        let store = self.store.of(caller);
        let stop = commit(&store, &stop.namespace, caller, || async {
            let _commit = caller.commit_permissions().begin_commit()?.or_fail()?;
            store.stop_with_role(stop.clone(), scope.roots().unwrap_or_default()).await
        })
        .await?;

        tracing::warn!(actor = %stop.stopped_by, namespace = %stop.namespace, "operations are stopped");
        self.read_stops().await;
        Ok(stop)
    }

    pub(super) async fn resume(
        self: Arc<Self>,
        caller: Caller,
        request: proto::ResumeRequest,
    ) -> Result<proto::ResumeResponse, Error> {
        let (namespace, id, reason) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.stop_id(&request.stop_id);
            let reason = fields.reason(&request.reason);
            Some((namespace?, id?, reason?))
        })?;
        self.resume_stop(&caller, &namespace, id, reason).await?;
        Ok(proto::ResumeResponse {})
    }

    /// Ends a stop if the caller may. Returns `false`, and changes nothing, if it has already
    /// ended.
    pub async fn resume_stop(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
        reason: Text,
    ) -> Result<bool, Error> {
        // A caller who may not resume any stop must not learn which ones exist.
        let scope = resume_scope(caller, namespace).ok_or(Error::RoleMissing)?;

        let store = self.store.of(caller);
        let stop = &store.stops_by_id(namespace, &[id]).await?.pop().ok_or(Error::StopNotFound)?;
        self.check_scope(caller, Rpc::Resume, stop).await.map_err(|error| match error {
            Error::NotAnApprover => Error::RoleMissing,
            error => error,
        })?;

        let actor = caller.actor();
        let resumer = caller.may_approve().then_some(&actor);
        // This spares a barred person the login. The other stops are read only under the lock, so
        // that a queued call holds none of them.
        stop.check_resumer(resumer, &[], caller.policy().people())?;
        // Resuming restores permission for all actions, so it needs the confirmation for all of
        // them.
        caller.confirm_all(Timestamp::now())?;
        if self.stops.has_sweep_backlog(stop) {
            return Err(
                LimitExceeded::Principal(Limit::ResumedStops).report(Some(caller.principal()))
            );
        }

        // During the wait for the lock, the caller may give up, lose their role or be stopped, and
        // the workspace may leave their subtree.
        let permit = |path: &[WorkspaceId], active: &[Stop]| {
            if !scope.covers(path) {
                return Err(Error::RoleMissing);
            }
            stop.check_resumer(resumer, active, caller.policy().people())?;
            caller.commit_permissions().begin_commit()?.or_fail()
        };
        let resumed = commit(&store, namespace, caller, || {
            store.resume_if(stop, &actor, caller.passkeys(), reason.clone(), permit)
        });
        let was_active = match resumed.await {
            Ok(()) => {
                tracing::warn!(actor = %caller.principal(), %namespace, "operations resumed");
                true
            }
            // The stop exists, so an earlier call has resumed it.
            Err(Error::StopNotFound) => false,
            Err(error) => return Err(error),
        };

        self.read_stops().await;
        Ok(was_active)
    }

    /// Like `ListStops`, but from this server's cache, which cuts long reasons and ends them with
    /// an ellipsis.
    pub async fn cached_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
    ) -> Result<Vec<proto::Stop>, Error> {
        let stops = self.stops.active().await?.of(namespace).to_vec();
        let caller = caller.calling(Rpc::ListStops);
        let store = self.store.of(&caller);
        let visibility = StopVisibility::read(&store, &caller, namespace, &stops).await?;
        Ok(stops.iter().filter_map(|stop| visibility.view(stop)).collect())
    }

    /// The stops that have cancelled some approvals, by id, as far as the caller may see them.
    pub(super) async fn cancelling_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        approvals: &[ApprovalView],
    ) -> Result<HashMap<String, proto::Stop>, Error> {
        let mut ids = BTreeSet::new();
        for approval in approvals {
            if let Some(CancelCause::Stop(id)) = approval.cancellation() {
                ids.insert(id);
            }
        }
        let stops = self.stops_by_id(caller, namespace, &Vec::from_iter(ids)).await?;
        Ok(stops.into_iter().map(|stop| (stop.id.clone(), stop)).collect())
    }

    /// The stops with these ids, as far as the caller may see them, even if they have been resumed.
    pub async fn stops_by_id(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Vec<proto::Stop>, Error> {
        let caller = caller.calling(Rpc::ListStops);
        let store = self.store.of(&caller);
        let stops = store.stops_by_id(namespace, ids).await?;
        let visibility = StopVisibility::read(&store, &caller, namespace, &stops).await?;
        Ok(stops.iter().filter_map(|stop| visibility.view(stop)).collect())
    }

    /// Checks that a caller may create or resume a stop, and returns the scope of their role. A
    /// namespace-wide stop requires a role in all workspaces.
    async fn check_scope(&self, caller: &Caller, rpc: Rpc, stop: &Stop) -> Result<Scope, Error> {
        let scope = caller.scope_for(rpc, &stop.namespace).ok_or(Error::NotAnApprover)?;
        let is_allowed = if stop.is_everywhere() {
            scope == Scope::All
        } else {
            is_in_scope(&scope, &self.store.of(caller), &stop.namespace, &stop.workspace_id).await?
        };
        if is_allowed { Ok(scope) } else { Err(Error::NotAnApprover) }
    }

    /// Refreshes the cache, so that this server applies a change immediately. Other servers pick it
    /// up when they poll.
    async fn read_stops(&self) {
        if let Err(failure) = self.stops.read().await {
            failure.log("cannot read the stops yet");
        }
    }
}

/// The workspaces in which the caller may resume. A distrusted admin keeps the role, but not this.
fn resume_scope(caller: &Caller, namespace: &Namespace) -> Option<Scope> {
    if caller.policy().people().is_distrusted(caller.principal()) {
        return None;
    }
    caller.scope_for(Rpc::Resume, namespace)
}

/// Commits a stop or resume. Retries if another transaction holds the log's lock, because nothing
/// is more urgent than a stop. A resume gives up once its call is cancelled or has timed out.
async fn commit<Changed, Changing>(
    store: &Store,
    namespace: &Namespace,
    caller: &Caller,
    change: impl Fn() -> Changing,
) -> Result<Changed, Error>
where
    Changing: Future<Output = Result<Changed, Error>>,
{
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        let permits = timeout_at(deadline, store.stop_permits(caller.principal(), namespace)).await;
        let _permits = permits.map_err(|_| Error::LogLocked)?;
        if let Some(error) = caller.call().timeout_error() {
            return Err(error);
        }
        match change().await {
            Err(Error::LogLocked) if Instant::now() < deadline => {}
            changed => return changed,
        }
    }
}
