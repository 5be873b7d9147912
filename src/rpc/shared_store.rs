//! The handlers' only way to the database.

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{people::Actor, workspace::Placement};
use approval_engine::auth::Caller;
use approval_store::{Store, StoreError};
use tokio::task::JoinHandle;

/// Hides the store, so that a read outside its caller's share of connections does not compile. The
/// few methods that need no caller have limits of their own, or read nothing.
pub(crate) struct SharedStore(Store);

impl SharedStore {
    pub(crate) fn new(store: Store) -> Self {
        Self(store)
    }

    /// A handle with the caller's share of connections.
    pub(super) fn of(&self, caller: &Caller) -> Store {
        self.0.for_reader(caller.principal())
    }

    /// All waiting calls share one statement.
    pub(super) async fn placement(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Placement, StoreError> {
        self.0.placement(namespace, workspace).await
    }

    pub(super) fn use_aliases(&self, caller: &Actor) -> Option<JoinHandle<()>> {
        self.0.use_aliases(caller)
    }

    pub(super) fn has_leaves(&self) -> bool {
        self.0.has_leaves()
    }
}
