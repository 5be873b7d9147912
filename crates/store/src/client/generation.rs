//! Retires all sessions of a server at once, because they share their database's fate.

use tokio::sync::watch;

/// Each session belongs to the generation in which it was opened. Only the current one is used.
#[derive(Clone, Default)]
pub(crate) struct Generations(watch::Sender<u64>);

pub(crate) struct Generation {
    number: u64,
    all: Generations,
}

impl Generations {
    pub(crate) fn current(&self) -> Generation {
        Generation { number: *self.0.borrow(), all: self.clone() }
    }
}

impl Generation {
    /// Call this if the database does not respond, or may no longer be the primary. Sessions of a
    /// newer generation stay, because they may have found the new primary.
    pub(crate) fn retire(&self) {
        self.all.0.send_modify(|current| *current = (*current).max(self.number + 1));
    }

    pub(crate) fn is_retired(&self) -> bool {
        *self.all.0.borrow() > self.number
    }

    pub(crate) async fn until_retired(&self) {
        // `self` has a sender, so the channel stays open.
        let _ = self.all.0.subscribe().wait_for(|current| *current > self.number).await;
    }
}
