//! The types of the engine and the store that an extension can import. A few others appear as the
//! results of methods.
//!
//! No extension depends on those two crates, which `scripts/check-architecture` checks. So an
//! extension cannot create a store, an executor, unchecked commit permissions, or credentials of
//! its own. It gets its handles from `server/src/wiring.rs`, and none of them exposes the store,
//! the executor or the credentials.
//!
//! Before you add a name here, check what its constructors and methods allow.

pub use approval_engine::{
    background::stops::{StopSubject, StoppedCall, StopsByNamespace},
    feed::cursor::Cursor,
    retry::log_retry,
};
pub use approval_limits as limits;
pub use approval_runtime::http_client;
pub use approval_store::{
    StoreError,
    approvals::{
        listing::{BudgetUses, Page},
        questions::DistinctQuestions,
    },
    views::TrafficCounts,
};

/// Callers and their roles.
pub mod auth {
    pub use approval_engine::auth::{
        Caller, CurrentPolicy, Identity, PASSKEYS, Scope, SignIn, SlackUsers,
        jwt::{ExpectedLogin, Issuers},
        permissions::Rpc,
    };
}

/// The notifier's view of the database.
pub mod deliveries {
    pub use approval_store::{
        announcements::{MAX_ANNOUNCEMENTS, MessageAddress, Outdated, Post, Shown},
        endpoints::{Backlog, EndpointLease, LEASE, MAX_RETRY_WAIT, Retry},
        log::{Position, changed::ChangedLogs, events::LoggedEvent, tails::TailPage},
        views::Deliveries,
    };
}

/// The inbox's view of the database.
pub mod logins {
    pub use approval_store::{
        passkeys::{MAX_NAME_CHARS, PasskeyRecord, PasskeyState, PasskeyUse, UseOutcome},
        sessions::{KeyHash, LIFETIME, Session},
        views::Logins,
    };
}
