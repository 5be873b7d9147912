//! The plain types that the rules read and return. Other modules use them through the re-exports in
//! [`approval`](crate::approval).

pub(crate) mod amount;
pub(crate) mod approval;
pub(crate) mod budget;
pub(crate) mod event;
pub(crate) mod operation;
pub(crate) mod series;
pub mod signature;
pub(crate) mod state;
pub(crate) mod stop;
pub mod workspace;
