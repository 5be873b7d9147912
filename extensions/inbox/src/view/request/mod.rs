//! What only a request's page and the review page show.

pub(crate) mod approvers;
pub(crate) mod beneficiary;
pub(crate) mod details;
pub(super) mod http_request;
pub(crate) mod overview;
pub(crate) mod parameters;
pub(crate) mod sent_back;
