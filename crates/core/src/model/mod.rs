//! The plain types that the rules read and return. Other modules use them through the re-exports in
//! [`approval`](crate::approval).

pub(crate) mod actor;
pub(crate) mod amount;
pub(crate) mod approval;
pub(crate) mod budget;
pub(crate) mod cancellation;
pub(crate) mod event;
pub mod history;
pub(crate) mod operation;
pub(crate) mod partial;
pub(crate) mod required_groups;
pub(crate) mod series;
pub mod signature;
pub(crate) mod state;
pub(crate) mod stop;
pub(crate) mod view;
pub mod violation;
pub mod workspace;

/// A string that names no variant of an enum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a known value")]
pub struct UnknownName(String);

pub(crate) fn unknown_name(name: &str) -> UnknownName {
    UnknownName(name.to_owned())
}
