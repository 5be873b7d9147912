//! Takes a tool call from its first check to the permission to forward it.

use std::time::Duration;

use approval_api::{ask_again, names::Text};
use approval_core::approval::gate::Consumes;
use serde_json::Value;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    check::{ApprovalName, Checked, Checker},
    json_fields::{child, fields_of},
    log,
};

/// The longest wait of one check. A longer wait takes several checks.
const MAX_CHECK_WAIT: Duration = Duration::from_secs(30);

/// The shortest time between two waiting checks. A server that shuts down answers them at once.
pub(super) const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long after the end of its wait an approved call may still get the run lock.
const RUN_LOCK_GRACE: Duration = Duration::from_secs(5);

/// A tool call that has not been forwarded yet.
pub(super) struct Call {
    pub(super) id: Value,
    pub(super) line: Bytes,
    warning: Option<Text>,
    /// When it stops waiting for a decision.
    pub(super) deadline: Instant,
    pub(super) cancelled: CancellationToken,
    /// The same in all checks, so that a lost response does not spend the approval.
    request_id: Uuid,
    pub(super) request: Request,
    /// What it waits for, in words for the client of a task.
    pub(super) task_message: String,
}

/// What is known about a call's request for approval.
pub(super) enum Request {
    NotAsked,
    /// It is pending, or approved and unused.
    Open(ApprovalName),
    /// A check without a response may have consumed it.
    InDoubt(ApprovalName),
    /// A failover or a restore has ended it.
    Lost,
}

impl Request {
    pub(super) fn approval(&self) -> Option<&ApprovalName> {
        match self {
            Self::Open(approval) | Self::InDoubt(approval) => Some(approval),
            Self::NotAsked | Self::Lost => None,
        }
    }
}

impl Call {
    pub(super) fn new(id: Value, line: Bytes, warning: Option<Text>, wait: Duration) -> Self {
        Self {
            id,
            line,
            warning,
            deadline: Instant::now() + wait,
            cancelled: CancellationToken::new(),
            request_id: Uuid::new_v4(),
            request: Request::NotAsked,
            task_message: String::new(),
        }
    }

    /// The token with which the client asks for `notifications/progress`.
    pub(super) fn progress_token(&self) -> Option<Value> {
        let meta = child(&child(&fields_of(&self.line)?, "params")?, "_meta")?;
        let token: Value = serde_json::from_str(meta.get("progressToken")?.get()).ok()?;
        (token.is_string() || token.is_number()).then_some(token)
    }
}

/// Permission to forward a call.
pub(super) struct Permit<'a> {
    pub(super) approval: Option<ApprovalName>,
    pub(super) run_lock: Option<MutexGuard<'a, ()>>,
}

/// Why a call may not be forwarded, with the message for the model.
pub(super) enum NoPermit {
    Refused(String),
    /// It is pending, another call has the run lock, or the authority is unavailable.
    NotYet(String),
}

pub(super) struct Permits {
    pub(super) checker: Checker,
    /// Held from the consumption of an approval to the call's response. The client sent these calls
    /// at different times, and servers lose writes if they arrive together.
    run_lock: Mutex<()>,
    /// Aborts all waits.
    closed: CancellationToken,
}

impl Permits {
    pub(super) fn new(checker: Checker, closed: CancellationToken) -> Self {
        Self { checker, run_lock: Mutex::default(), closed }
    }

    pub(super) async fn check(&self, call: &Call, consumes: Consumes, wait: Duration) -> Checked {
        self.checker.check(&call.line, call.warning.as_ref(), consumes, call.request_id, wait).await
    }

    /// Continues from a check that has consumed nothing, until the call may pass.
    pub(super) async fn permit(
        &self,
        call: &mut Call,
        mut checked: Checked,
    ) -> Result<Permit<'_>, NoPermit> {
        loop {
            let (message, may_wait) = match checked {
                Checked::Pass(approval) => return Ok(Permit { approval, run_lock: None }),
                Checked::Refused { message } => return Err(NoPermit::Refused(message)),
                Checked::Ready { message, .. } if call.cancelled.is_cancelled() => (message, false),
                // Nobody was asked, so the call was not delayed and needs no run lock.
                Checked::Ready { approval: None, .. } => {
                    checked = self.check(call, Consumes::Any, Duration::ZERO).await;
                    continue;
                }
                Checked::Ready { approval: Some(approval), message } => {
                    let run_lock = self.acquire_run_lock(call, &approval, message).await?;
                    // Never abandoned halfway, so that each consumed approval gets a result.
                    checked = self.check(call, Consumes::Only(approval.id), Duration::ZERO).await;
                    match checked {
                        Checked::Pass(approval) => {
                            return Ok(Permit { approval, run_lock: Some(run_lock) });
                        }
                        Checked::Unavailable { message } => {
                            call.request = Request::InDoubt(approval);
                            return Err(NoPermit::NotYet(message));
                        }
                        _ => continue,
                    }
                }
                Checked::Pending { approval, message, task_message } => {
                    call.request = Request::Open(approval);
                    call.task_message = task_message;
                    (message, Instant::now() < call.deadline)
                }
                Checked::Unavailable { message } => {
                    let is_held = !matches!(call.request, Request::NotAsked);
                    (message, is_held && Instant::now() < call.deadline)
                }
                // The call was never forwarded, so a new request cannot run it twice.
                Checked::Lost { message } => {
                    log(format_args!("{}", ask_again::NOTICE));
                    call.request = Request::Lost;
                    call.request_id = Uuid::new_v4();
                    (message, Instant::now() < call.deadline + RUN_LOCK_GRACE)
                }
            };

            if !may_wait {
                return Err(NoPermit::NotYet(message));
            }
            let next = self.unless_abandoned(call, self.follow(call)).await;
            checked = next.ok_or(NoPermit::NotYet(message))?;
        }
    }

    /// Waits until no other approved call is running. `message` explains an abandoned wait.
    async fn acquire_run_lock(
        &self,
        call: &mut Call,
        approval: &ApprovalName,
        message: String,
    ) -> Result<MutexGuard<'_, ()>, NoPermit> {
        let id = approval.id;
        if !matches!(call.request, Request::InDoubt(_)) {
            call.request = Request::Open(approval.clone());
        }
        call.task_message = format!("Approval {id} was granted, but the call has not run yet.");

        let next = timeout_at(call.deadline + RUN_LOCK_GRACE, self.run_lock.lock());
        let next = self.unless_abandoned(call, next).await.ok_or(NoPermit::NotYet(message))?;
        next.map_err(|_| {
            NoPermit::NotYet(format!(
                "Approval {id} was granted, but another approved call is still running. This \
                 attempt was not executed. Call again with the same arguments."
            ))
        })
    }

    /// Waits a while for the decision about a call's request, and consumes nothing.
    pub(super) async fn follow(&self, call: &Call) -> Checked {
        let started = Instant::now();
        let checked = match &call.request {
            Request::Open(approval) => {
                let wait = call.deadline.saturating_duration_since(started).min(MAX_CHECK_WAIT);
                self.check(call, Consumes::PollOnly(approval.id), wait).await
            }
            // Only the same consuming check can tell whether it was this call that consumed it.
            Request::InDoubt(approval) => {
                Checked::Ready { approval: Some(approval.clone()), message: String::new() }
            }
            Request::NotAsked | Request::Lost => {
                self.check(call, Consumes::Nothing, Duration::ZERO).await
            }
        };

        if let Checked::Pending { .. } | Checked::Unavailable { .. } | Checked::Lost { .. } =
            checked
        {
            sleep_until(call.deadline.min(started + MIN_CHECK_INTERVAL)).await;
        }
        checked
    }

    /// Runs `work`. Returns `None` as soon as the client cancels the call or the session closes.
    pub(super) async fn unless_abandoned<T>(
        &self,
        call: &Call,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            () = call.cancelled.cancelled() => None,
            () = self.closed.cancelled() => None,
            done = work => Some(done),
        }
    }
}
