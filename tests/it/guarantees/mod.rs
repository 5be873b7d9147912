//! The guarantees of the README, each in the module of its name. `history` and `patroni` check all
//! of them together.

mod changing_tree;
mod exactly_this;
pub mod fail_closed;
pub mod history;
mod no_means_no;
mod no_self_approval;
pub mod nothing_is_lost;
mod once;
mod one_question;
mod patroni;
mod twin_requests;
