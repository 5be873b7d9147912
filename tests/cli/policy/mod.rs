//! The subcommands of `approvalctl policy` that need no server.

mod check;
mod draft;
mod explain;
