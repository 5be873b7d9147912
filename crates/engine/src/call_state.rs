//! How far a call has got when it times out, so that its error says truthfully what has changed.
//! The state also holds the call's turn, and its reading of the database's clock.

use std::{fmt, sync::Arc, time::Duration};

use approval_api::names::Principal;
use approval_core::error::Error;
use approval_limits::{Limit, LimitExceeded, Permit, Share};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a commit may stay in doubt before its outcome is reported as unknown. This outlasts a
/// failover with Patroni's default settings after a machine has died.
pub const IN_DOUBT_TIMEOUT: Duration = Duration::from_secs(30);

/// Shared by a call's deadline and the task that commits for it. One lock orders the two, so a call
/// either times out without a commit, or is known to have one in progress.
#[derive(Clone, Debug, Default)]
pub struct CallState(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// When the latest commit began. It stays set after the commit, until the call has its result.
    commit_start: Option<Instant>,
    /// Whether an earlier step has created or joined a request.
    has_request: bool,
    is_timed_out: bool,
    /// The limit at which the call is waiting behind its own principal's calls.
    queued_at: Option<Limit>,
    database_check: Option<DatabaseCheck>,
    turn: Option<Permit>,
    /// The database's time, and when it was recorded.
    database_time: Option<(Timestamp, Instant)>,
}

/// Returns whether the database is responding.
struct DatabaseCheck(Box<dyn Fn() -> bool + Send>);

impl fmt::Debug for DatabaseCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DatabaseCheck")
    }
}

impl State {
    fn is_database_stalled(&self) -> bool {
        self.database_check.as_ref().is_some_and(|DatabaseCheck(is_responding)| !is_responding())
    }

    fn timeout_error(&self) -> Error {
        if self.has_request { Error::TimedOutAfterRequest } else { Error::TimedOut }
    }
}

impl CallState {
    /// Keeps a turn until the call's work has ended, even if its client cancels it earlier.
    pub fn keep_turn(&self, turn: Permit) {
        self.0.lock().turn = Some(turn);
    }

    pub fn has_turn(&self) -> bool {
        self.0.lock().turn.is_some()
    }

    /// Whether the call has a turn for which it had to wait.
    pub fn has_queued(&self) -> bool {
        self.0.lock().turn.as_ref().is_some_and(Permit::has_queued)
    }

    /// Ends the turn of a call that continues as a stream.
    pub fn end_turn(&self) {
        self.0.lock().turn = None;
    }

    /// Lets the principal's other calls go first. Long reads call this between two chunks.
    pub async fn next_turn(&self) {
        let turn = self.0.lock().turn.take();
        if let Some(turn) = turn {
            let share = turn.release();
            self.keep_turn(self.wait_in_queue(&share).await);
        }
    }

    /// Records the database's current time, so that the call's reads need not ask for it again.
    pub fn set_database_time(&self, now: Timestamp) {
        self.0.lock().database_time = Some((now, Instant::now()));
    }

    /// The recorded time of the database, plus the time that has passed since. It is only for
    /// reads: a batch reads the clock under its lock.
    pub fn database_time(&self) -> Option<Timestamp> {
        let (time, recorded) = self.0.lock().database_time?;
        time.checked_add(recorded.elapsed()).ok()
    }

    /// Tells [`Self::blame_queue`] how to find out whether the database is responding.
    pub fn check_database_with(&self, is_responding: impl Fn() -> bool + Send + 'static) {
        self.0.lock().database_check = Some(DatabaseCheck(Box::new(is_responding)));
    }

    /// Waits for a turn, and remembers the limit for [`Self::blame_queue`].
    pub async fn wait_in_queue(&self, share: &Share) -> Permit {
        self.0.lock().queued_at = Some(share.limit());
        let turn = share.turn().await;
        self.0.lock().queued_at = None;
        turn
    }

    /// Replaces a timeout with a refusal if the call was waiting behind its principal's calls. If
    /// the database has stalled, it holds up those calls, so the error stays.
    pub fn blame_queue(&self, error: Error, principal: Option<&Principal>) -> Error {
        let state = self.0.lock();
        match state.queued_at {
            Some(limit) if error == Error::TimedOut && !state.is_database_stalled() => {
                LimitExceeded::Principal(limit).report(principal)
            }
            _ => error,
        }
    }

    /// Records that the commit begins, so that a timeout no longer reports that nothing changed.
    ///
    /// # Errors
    ///
    /// Fails with the call's timeout error if it has timed out.
    pub fn begin_commit(&self) -> Result<(), Error> {
        let mut state = self.0.lock();
        if state.is_timed_out {
            return Err(state.timeout_error());
        }
        state.commit_start = Some(Instant::now());
        Ok(())
    }

    /// Records that the commit is known to have had no effect.
    pub fn roll_back(&self) {
        self.0.lock().commit_start = None;
    }

    /// Records that a step has left the call with a pending request. Further steps may follow.
    pub fn hold(&self) {
        let mut state = self.0.lock();
        (state.commit_start, state.has_request) = (None, true);
    }

    /// Refuses all further commits. Returns the start of the commit in progress, or else the
    /// call's timeout error.
    pub fn time_out(&self) -> Result<Instant, Error> {
        let mut state = self.0.lock();
        state.is_timed_out = true;
        state.commit_start.ok_or_else(|| state.timeout_error())
    }

    /// Refuses all further commits, as after a timeout, because the client has stopped waiting.
    pub fn cancel(&self) {
        self.0.lock().is_timed_out = true;
    }

    /// The call's error, if it has timed out with no commit in progress.
    pub fn timeout_error(&self) -> Option<Error> {
        let state = self.0.lock();
        (state.is_timed_out && state.commit_start.is_none()).then(|| state.timeout_error())
    }
}
