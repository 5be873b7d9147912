//! Each principal may run only a few expensive calls at once. Such a call takes one of its
//! principal's turns before anything that is shared, such as a thread or a database connection. So
//! a caller that sends too much waits behind itself.
//!
//! A call holds at most one turn, and never while it waits for the executor, a log's lock, a
//! decision or its client. Permits are always taken in the same order: the principal's turn, the
//! total of pages, the principal's connections, and then the shared connections.
//!
//! Middleware takes the turn for calls (`transport::admission`) and for pages (the inbox's
//! `admission`). These places take or renew one by hand, and new code like them must do so too:
//!
//! | place | reason |
//! |---|---|
//! | `rpc::apply_policy` | A call that has waited evaluates its large context again, long after its first turn. |
//! | `rpc::stop` | A stop commits without a turn, but counting its impact afterwards is expensive. |
//! | `rpc::stats` | The counts take several statements, so the call queues again between them. |
//! | `rpc::watch` | A stream gives up its turn before its first message, so each further page of pending approvals takes another. |
//! | `rpc::watch::delivery` | A stream cannot hold a turn for its whole life, so it takes one for each large event. |
//! | the inbox's `CurrentUser::begin_page` | A form commits without a turn, and needs one only if it responds with a page. |
//! | the inbox's `history_query` | A search reads many batches, so it queues again between them. |
//! | the inbox's `pages::export` | A download continues after its handler has returned, so each batch takes a turn. |

use std::{num::NonZero, sync::Arc, thread::available_parallelism};

use approval_api::names::Principal;
use approval_runtime::shares::Shares;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::yield_now,
};
use tokio_util::task::TaskTracker;

/// Requests and events up to this size take no turn, because they cost little more than waiting.
pub const MAX_SMALL_BYTES: usize = 8 * 1024;

/// Concurrent reads per principal. Equal to its limit of database connections.
const TURNS_PER_PRINCIPAL: usize = 2;

/// A kind of work. A principal has separate turns for each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// Holds a turn until its response is ready.
    Read,
    /// A large request is parsed and evaluated in a turn.
    Write,
    /// A stream holds a turn until its first message is ready, and takes another for each further
    /// page of pending approvals.
    Start,
    /// A stream takes a turn for each large event.
    Stream,
    /// The stop's pages, a passkey's prompt, and counting a stop's impact. They have separate
    /// turns, so that they never wait behind the person's other reads.
    Emergency,
}

/// The turns of all principals on one server.
#[derive(Debug)]
pub struct Turns {
    reading: Shares<(Principal, Class)>,
    computing: Shares<(Principal, Class)>,
    waiting: TaskTracker,
}

impl Default for Turns {
    fn default() -> Self {
        // A platform's one principal must be able to use the whole machine.
        let cores = available_parallelism().map_or(1, NonZero::get);
        Self {
            reading: Shares::new(TURNS_PER_PRINCIPAL),
            computing: Shares::new(cores.max(TURNS_PER_PRINCIPAL)),
            waiting: TaskTracker::new(),
        }
    }
}

impl Turns {
    pub fn queue(&self, principal: &Principal, class: Class) -> TurnQueue {
        let shares = match class {
            Class::Read | Class::Start | Class::Emergency => &self.reading,
            Class::Write | Class::Stream => &self.computing,
        };
        let own = shares.of(&(principal.clone(), class));
        TurnQueue { own, total: None, waiting: self.waiting.clone() }
    }

    /// How many calls are waiting behind their own principal.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// One principal's turns in one class. They are given out in order of arrival.
#[derive(Clone, Debug)]
pub struct TurnQueue {
    own: Arc<Semaphore>,
    total: Option<Arc<Semaphore>>,
    waiting: TaskTracker,
}

impl TurnQueue {
    /// Makes each turn also take a permit that all principals share. Never close `total`.
    pub fn within(self, total: &Arc<Semaphore>) -> Self {
        Self { total: Some(total.clone()), ..self }
    }

    /// How many of the principal's turns are not taken.
    pub fn free_turns(&self) -> usize {
        self.own.available_permits()
    }

    /// Waits for a turn. Cancel safe.
    pub async fn turn(&self) -> Turn {
        let mut has_queued = false;
        let waiting = self.waiting.token();
        let own = acquire(&self.own, &mut has_queued).await;
        drop(waiting);

        let total = match &self.total {
            Some(total) => acquire(total, &mut has_queued).await,
            None => None,
        };

        // Work that never waits frees its turn before the next call asks for one. Without this, no
        // call would queue, and all of them would run before the runtime looks at other sockets.
        yield_now().await;
        Turn { queue: self.clone(), has_queued, _permits: [total, own] }
    }
}

async fn acquire(permits: &Arc<Semaphore>, has_queued: &mut bool) -> Option<OwnedSemaphorePermit> {
    // This overtakes nobody, because a released permit goes straight to the first waiter.
    if let Ok(permit) = permits.clone().try_acquire_owned() {
        return Some(permit);
    }
    *has_queued = true;
    permits.clone().acquire_owned().await.ok()
}

/// A turn, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Turn {
    queue: TurnQueue,
    has_queued: bool,
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Turn {
    /// Whether this turn had to wait for another one to end.
    pub fn has_queued(&self) -> bool {
        self.has_queued
    }

    /// Ends the turn, and waits for another one at the end of the queue.
    pub(crate) async fn requeue(self) -> Self {
        let queue = self.queue.clone();
        drop(self);
        queue.turn().await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    fn queue(turns: &Turns, caller: usize) -> TurnQueue {
        turns.queue(&Principal::parse(format!("tokens:{caller}")).unwrap(), Class::Read)
    }

    /// How many calls run before a newcomer's, if each busy caller has sent 200.
    async fn calls_before_a_newcomer(busy_callers: usize, total: usize) -> usize {
        let turns = Turns::default();
        let total = Arc::new(Semaphore::new(total));
        let finished = Arc::new(AtomicUsize::new(0));
        let call = |caller| {
            let queue = queue(&turns, caller).within(&total);
            let finished = finished.clone();
            async move {
                let _turn = queue.turn().await;
                finished.fetch_add(1, Ordering::Relaxed)
            }
        };

        let flood: JoinSet<_> = (0..200 * busy_callers).map(|n| call(n % busy_callers)).collect();
        let earlier = tokio::spawn(call(busy_callers)).await.unwrap();
        flood.join_all().await;
        earlier
    }

    #[tokio::test]
    async fn flood_of_work_that_never_waits_does_not_overtake_a_newcomer() {
        let earlier = calls_before_a_newcomer(1, 8).await;
        assert!(earlier <= 10, "{earlier}");
    }

    #[tokio::test]
    async fn newcomer_is_served_early_among_more_callers_than_the_total() {
        let earlier = calls_before_a_newcomer(20, 8).await;
        assert!(earlier <= 20 * 5, "{earlier}");
    }
}
