//! A job on its way through the executor, and the reply to its caller.

use approval_api::names::Namespace;
use approval_core::{
    approval::{
        ApprovalKey, ApprovalView, Decision,
        batch::Answer,
        gate::{GateOutcome, LookupAnswer, Require},
        transition::Command,
    },
    error::Error,
};
use approval_runtime::telemetry::traces::Trace;
use approval_store::{
    batch::{Calls, JobId},
    log::append::Committed,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    attempt::{Attempt, RetryCause},
    auth::commit_permissions::{Commit, CommitPermissions},
    call_state::CallState,
};

/// A task with the permissions of its caller. A decided job also has an effect.
pub(super) struct Job {
    pub(super) id: JobId,
    pub(super) namespace: Namespace,
    pub(super) task: Task,
    pub(super) permissions: CommitPermissions,
    pub(super) was_looked_up: bool,
    /// The trace of the call that submitted the job.
    pub(super) trace: Trace,
    /// Cancelled when the caller has disconnected.
    pub(super) cancelled: CancellationToken,
    /// Set by each attempt to run the batch.
    pub(super) effect: Effect,
}

/// The kinds of jobs, each with its own kind of reply.
pub(super) enum Task {
    /// A call to the gate.
    Require(Box<Require>, Reply<GateOutcome>),
    /// A command on an approval that exists.
    Command(Uuid, Box<Command>, Reply<ApprovalView>),
    /// From the background task for deadlines: expire or escalate an approval that is due.
    Deadlines(Uuid, Reply<()>),
}

/// The outcome of a job's latest attempt: a prepared reply, or a lock that was not available.
pub(super) enum Effect {
    /// The reply is prepared, and is sent once the batch is durable.
    Decided,
    /// Another transaction has locked the log or an approval. The job goes into a batch that waits,
    /// unless a lookup can answer it.
    Blocked,
}

/// The reply channel to a caller. The result is prepared when the job is decided, and sent when
/// it is durable.
pub(super) struct Reply<T> {
    sender: oneshot::Sender<Result<Attempt<T>, Error>>,
    result: Option<Result<Attempt<T>, Error>>,
}

impl<T> Reply<T> {
    pub(super) fn new() -> (Self, oneshot::Receiver<Result<Attempt<T>, Error>>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, result: None }, receiver)
    }

    fn prepare(&mut self, result: Result<Attempt<T>, Error>) {
        self.result = Some(result);
    }

    fn is_success(&self) -> bool {
        matches!(self.result, Some(Ok(Attempt::Done(_))))
    }

    /// Sends a result. A caller that has disconnected does not receive it.
    fn send(self, result: Result<Attempt<T>, Error>) {
        let _ = self.sender.send(result);
    }

    fn send_prepared(mut self) {
        let result = self.result.take();
        self.send(result.unwrap_or_else(|| Err(Error::internal("a command was not decided"))));
    }
}

/// The error for a job that is dropped because nobody waits for it. It is always a timeout error,
/// because a client that has disconnected never sees it.
pub(super) fn abandoned(call: &CallState) -> Error {
    call.timeout_error().unwrap_or(Error::TimedOut)
}

/// The calls to the gate among some jobs.
pub(super) fn calls(jobs: &[Job]) -> Calls<'_> {
    jobs.iter().filter_map(|job| Some((job.id, job.call()?))).collect()
}

impl Job {
    /// The call to the gate, if it is one.
    pub(super) fn call(&self) -> Option<&Require> {
        match &self.task {
            Task::Require(require, _) => Some(require),
            Task::Command(..) | Task::Deadlines(..) => None,
        }
    }

    fn command(&self) -> Option<&Command> {
        match &self.task {
            Task::Command(_, command, _) => Some(command),
            Task::Require(..) | Task::Deadlines(..) => None,
        }
    }

    /// The approval that a command or a deadline check acts on. Always `None` for a call to the
    /// gate, even if the call has an `approval_id`.
    pub(super) fn target(&self) -> Option<ApprovalKey> {
        match &self.task {
            Task::Command(id, ..) | Task::Deadlines(id, _) => Some((self.namespace.clone(), *id)),
            Task::Require(..) => None,
        }
    }

    /// The passkeys that the command depends on.
    pub(super) fn passkeys(&self) -> &[Uuid] {
        match &self.task {
            Task::Command(_, command, _) => command.passkeys(),
            Task::Require(..) | Task::Deadlines(..) => &[],
        }
    }

    /// Whether it is a call that a lookup may still answer, without any lock.
    pub(super) fn may_be_looked_up(&self) -> bool {
        self.call().is_some() && !self.was_looked_up
    }

    /// Whether it denies an approval.
    pub(super) fn denies(&self) -> bool {
        matches!(self.command(), Some(Command::Decide { decision: Decision::Deny, .. }))
    }

    pub(super) fn revokes(&self) -> bool {
        matches!(self.command(), Some(Command::Revoke { .. }))
    }

    /// Whether it depends on the stops of the approval's workspace.
    pub(super) fn needs_stops(&self) -> bool {
        matches!(
            self.command(),
            Some(Command::Withdraw { .. } | Command::Revoke { .. } | Command::LiftDenial { .. })
        )
    }

    /// Whether it reads or changes approvals other than its own.
    pub(super) fn needs_related(&self) -> bool {
        self.denies() || self.call().is_some_and(Require::reads_other_approvals)
    }

    /// Whether it depends on the ancestors of the approval's workspace.
    pub(super) fn needs_path(&self) -> bool {
        self.is_deadline()
            || self.permissions.scope_check.as_ref().is_some_and(|check| check.needs_path)
    }

    /// Whether it expires or escalates an approval.
    pub(super) fn is_deadline(&self) -> bool {
        matches!(self.task, Task::Deadlines(..))
    }

    /// Whether nobody waits for the reply any more.
    pub(super) fn is_abandoned(&self) -> bool {
        let is_closed = match &self.task {
            Task::Require(_, reply) => reply.sender.is_closed(),
            Task::Command(.., reply) => reply.sender.is_closed(),
            Task::Deadlines(_, reply) => reply.sender.is_closed(),
        };
        self.cancelled.is_cancelled()
            || is_closed
            || self.permissions.call.timeout_error().is_some()
    }

    /// Admits the job to the commit, unless its caller has disconnected or timed out, or the
    /// caller's permissions have changed. Returns a guard that a policy reload waits for.
    pub(super) fn begin_commit(&self) -> Result<Attempt<Commit>, Error> {
        // Acquiring the locks may have taken a long time.
        if self.is_abandoned() {
            Err(abandoned(&self.permissions.call))
        } else {
            self.permissions.begin_commit()
        }
    }

    /// Prepares an error as the reply. The job changes nothing.
    pub(super) fn refuse(&mut self, error: Error) {
        self.effect = Effect::Decided;
        match &mut self.task {
            Task::Require(_, reply) => reply.prepare(Err(error)),
            Task::Command(.., reply) => reply.prepare(Err(error)),
            Task::Deadlines(_, reply) => reply.prepare(Err(error)),
        }
    }

    /// Prepares `Attempt::Again` as the reply, so that the RPC handler starts over. The job changes
    /// nothing.
    pub(super) fn send_back(&mut self, cause: RetryCause) {
        self.permissions.call.roll_back();
        self.effect = Effect::Decided;
        match &mut self.task {
            Task::Require(_, reply) => reply.prepare(Ok(Attempt::Again(cause))),
            Task::Command(.., reply) => reply.prepare(Ok(Attempt::Again(cause))),
            Task::Deadlines(_, reply) => reply.prepare(Ok(Attempt::Again(cause))),
        }
    }

    /// Prepares the rules' answer as the reply, even if it is an error or a denial.
    pub(super) fn accept(&mut self, answer: Answer) {
        self.effect = Effect::Decided;
        match (&mut self.task, answer) {
            (_, Answer::WorkspaceMoved) => self.send_back(RetryCause::WorkspaceMoved),
            (Task::Require(call, reply), Answer::Gate(result)) => {
                // A consumed approval or a use of a budget must belong to this call.
                reply.prepare(result.and_then(|outcome| {
                    call.check_answer(&outcome)?;
                    Ok(Attempt::Done(outcome))
                }))
            }
            (Task::Command(.., reply), Answer::Command(result)) => {
                reply.prepare(result.map(Attempt::Done))
            }
            (Task::Deadlines(_, reply), Answer::Command(result)) => {
                reply.prepare(result.map(|_| Attempt::Done(())))
            }
            (Task::Require(..), Answer::Command(_))
            | (Task::Command(..) | Task::Deadlines(..), Answer::Gate(_)) => {
                self.refuse(Error::internal("a command received another command's reply"));
            }
        }
    }

    /// Whether the prepared reply is a success. A success needs a commit even if this batch wrote
    /// nothing, because it may report data from an earlier transaction whose COMMIT was never
    /// confirmed.
    pub(super) fn needs_commit(&self) -> bool {
        match &self.task {
            _ if matches!(self.effect, Effect::Blocked) => false,
            Task::Require(_, reply) => reply.is_success(),
            Task::Command(.., reply) => reply.is_success(),
            Task::Deadlines(_, reply) => reply.is_success(),
        }
    }

    /// Sends the prepared reply, which only a commit can justify.
    pub(super) fn reply(self, _proof: &Committed) {
        self.send_prepared();
    }

    /// Sends the prepared reply of a batch that was rolled back, unless it needed the commit.
    pub(super) fn reply_without_commit(self) {
        if self.needs_commit() {
            self.fail(Error::internal("a reply needed a commit, and there was none"));
        } else {
            self.send_prepared();
        }
    }

    /// Sends the answer of a lookup.
    pub(super) fn reply_without_locks(self, answer: LookupAnswer) {
        let Task::Require(_, reply) = self.task else {
            return self.fail(Error::internal("a command received a call's reply"));
        };
        // During the lookup, the policy may have been reloaded or the credential may have expired.
        // In those cases, the call starts over or fails instead of getting the answer.
        reply.send(self.permissions.check().map(|attempt| attempt.map(|_| answer.into())));
    }

    fn send_prepared(self) {
        match self.task {
            Task::Require(_, reply) => reply.send_prepared(),
            Task::Command(.., reply) => reply.send_prepared(),
            Task::Deadlines(_, reply) => reply.send_prepared(),
        }
    }

    pub(super) fn fail(self, error: Error) {
        match self.task {
            Task::Require(_, reply) => reply.send(Err(error)),
            Task::Command(.., reply) => reply.send(Err(error)),
            Task::Deadlines(_, reply) => reply.send(Err(error)),
        }
    }
}
