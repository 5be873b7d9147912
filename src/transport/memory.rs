//! Memory that clients occupy with requests, unread responses and subscriptions.
//!
//! When it is used up, the server penalises the principal that holds the most. It refuses its
//! requests, and closes its connections if others need the memory. That way it disconnects clients
//! that do not read, and everyone else can keep working.

use std::{collections::HashMap, sync::Arc};

use approval_api::names::Principal;
use approval_runtime::connections::ConnectionHandle;

/// The memory of each principal on each of its connections, in bytes.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    limit: usize,
    held: usize,
    by_principal: HashMap<Option<Principal>, PrincipalUsage>,
}

/// The memory of one principal. Clients without a credential share one entry.
#[derive(Debug, Default)]
struct PrincipalUsage {
    held: usize,
    /// By the connection's address.
    connections: HashMap<usize, (usize, Arc<ConnectionHandle>)>,
}

impl MemoryBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, held: 0, by_principal: HashMap::new() }
    }

    /// Whether a principal may use more memory. If others use more, their connections are closed
    /// first.
    pub(crate) fn has_room(&mut self, principal: &Option<Principal>, bytes: usize) -> bool {
        let own = self.by_principal.get(principal).map_or(0, |share| share.held);
        while self.held + bytes > self.limit {
            if self.by_principal.values().all(|share| share.held <= own + bytes) {
                return false;
            }
            self.close_largest();
        }
        true
    }

    /// Counts memory that is in use already. The largest user is evicted, even if it is the same
    /// principal.
    pub(crate) fn add(
        &mut self,
        principal: &Option<Principal>,
        connection: &Arc<ConnectionHandle>,
        bytes: usize,
    ) {
        while self.held > 0 && self.held + bytes > self.limit {
            self.close_largest();
        }
        self.held += bytes;
        let share = self.by_principal.entry(principal.clone()).or_default();
        share.held += bytes;
        share
            .connections
            .entry(address(connection))
            .or_insert_with(|| (0, connection.clone()))
            .0 += bytes;
    }

    /// Frees memory. A closed connection's memory was freed when it was closed.
    pub(crate) fn remove(
        &mut self,
        principal: &Option<Principal>,
        connection: &Arc<ConnectionHandle>,
        bytes: usize,
    ) {
        let Some(share) = self.by_principal.get_mut(principal) else { return };
        let Some((on_connection, _)) = share.connections.get_mut(&address(connection)) else {
            return;
        };
        let bytes = bytes.min(*on_connection);
        *on_connection -= bytes;
        if *on_connection == 0 {
            share.connections.remove(&address(connection));
        }
        share.held -= bytes;
        self.held -= bytes;
        if share.held == 0 {
            self.by_principal.remove(principal);
        }
    }

    /// Closes a connection of the principal that holds most memory. Unauthenticated connections
    /// come first, and then the largest.
    fn close_largest(&mut self) {
        let largest = self.by_principal.iter().max_by_key(|(_, share)| share.held);
        let largest = largest.and_then(|(principal, share)| {
            let (held, connection) = share
                .connections
                .values()
                .max_by_key(|(held, connection)| (!connection.is_authenticated(), *held))?;
            Some((principal.clone(), *held, connection.clone()))
        });
        let Some((principal, held, connection)) = largest else { return };

        let name = principal.as_ref().map(tracing::field::display);
        tracing::info!(
            principal = name,
            held,
            "closed a connection to free the memory of its requests and unread responses"
        );
        connection.close();
        self.remove(&principal, &connection, held);
    }
}

pub(super) fn address(connection: &Arc<ConnectionHandle>) -> usize {
    Arc::as_ptr(connection).addr()
}

#[cfg(test)]
mod tests {
    use approval_core::test_util::example_principal;
    use approval_runtime::connections::{ConnectionSlot, Connections};

    use super::*;

    const UNAUTHENTICATED: Option<Principal> = None;

    fn slots() -> [ConnectionSlot; 3] {
        let connections = Connections::new(3);
        [(); 3].map(|()| connections.slot().unwrap())
    }

    fn is_closed(slot: &ConnectionSlot) -> bool {
        slot.connection().closing().is_cancelled()
    }

    #[test]
    fn largest_memory_user_is_refused_and_evicted_for_others() {
        let [alice, bob] = ["alice", "bob"].map(|name| Some(example_principal(name)));
        let [small, large, bobs] = slots();
        let mut memory = MemoryBudget::new(100);
        memory.add(&alice, small.connection(), 30);
        memory.add(&alice, large.connection(), 50);
        memory.add(&UNAUTHENTICATED, bobs.connection(), 10);
        assert!(!memory.has_room(&alice, 20), "she holds most");
        assert!(memory.has_room(&alice, 10));
        assert!(!is_closed(&large));
        assert!(memory.has_room(&bob, 20));
        assert!(is_closed(&large) && !is_closed(&small) && !is_closed(&bobs));
        assert_eq!(memory.held, 40);
        // The connection's calls finish later.
        memory.remove(&alice, large.connection(), 50);
        assert_eq!(memory.held, 40);
    }

    #[test]
    fn unauthenticated_connections_are_evicted_first() {
        let [proxy, unknown, _] = slots();
        drop(proxy.connection().busy());
        let mut memory = MemoryBudget::new(100);
        memory.add(&UNAUTHENTICATED, proxy.connection(), 60);
        memory.add(&UNAUTHENTICATED, unknown.connection(), 30);
        assert!(memory.has_room(&Some(example_principal("alice")), 20));
        assert!(is_closed(&unknown) && !is_closed(&proxy));
    }

    #[test]
    fn memory_in_use_is_counted_even_over_the_limit() {
        let alice = Some(example_principal("alice"));
        let [first, second, _] = slots();
        let mut memory = MemoryBudget::new(100);
        memory.add(&alice, first.connection(), 90);
        memory.add(&alice, second.connection(), 200);
        assert!(is_closed(&first) && !is_closed(&second));
        memory.remove(&alice, second.connection(), 200);
        assert_eq!((memory.held, memory.by_principal.len()), (0, 0));
    }
}
