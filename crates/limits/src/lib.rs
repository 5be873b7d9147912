//! The limits on calls, reads, streams, pages and database connections.
//!
//! [`Limit`] is the table. Work gets its owner's [`Share`] of a limit from a [`Limiter`], and holds
//! a [`Permit`] while it runs. A [`LimitExceeded`] is counted and logged when it becomes an error.
//!
//! A *turn* is a permit for expensive work. A call holds at most one, and never while it waits for
//! the executor, a log's lock, a decision or its client. Middleware takes the turn for calls
//! (`transport::admission`) and for pages (the inbox's `admission`). These places take or renew one
//! by hand, and new code like them must do so too:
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

mod limiter;
mod refusal;
mod table;
mod weak_map;

pub use self::{
    limiter::{Limiter, Permit, Share},
    refusal::LimitExceeded,
    table::*,
    weak_map::WeakMap,
};
