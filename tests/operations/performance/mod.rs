//! Performance does not depend on how much is stored: calls read no more than they need.

mod budget_totals;
mod cycle;
mod entropy;
mod labels;
mod lists;
mod many_namespaces;
mod plans;
mod round_trips;
mod statements_per_call;
mod vacuum;

/// Statements of background jobs and the feed, and those of a new server or connection.
const BACKGROUND_STATEMENTS: [&str; 14] = [
    "SET",
    "check_server",
    "clock",
    "compatibility",
    "count_logs",
    "delete_old_request_groups",
    "due",
    "logs",
    "logs_to_prune",
    "notify",
    "count_pending",
    "ping",
    "read_stop_changes",
    "privileges",
];
