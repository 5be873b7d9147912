//! Reads query plans from PostgreSQL's log (auto_explain).

use std::{fs::File, path::PathBuf};

use serde_json::Value;
use test_support::database::{Database, label};

/// Statements without a plan: they run only in `migrate` or at a server's start, or read no table.
/// Or they are of `audit`, which reads everything, of `erase` and of `passkeys remove`.
/// A few run only after a failure of the database.
pub const UNPLANNED_STATEMENTS: &[&str] = &[
    "migrations",
    "try_migration_lock",
    "migration_lock",
    "record_migration",
    "check_standby",
    "fetch_descendants",
    "check_encoding",
    "check_row_security",
    "abandoned_backlogs",
    "check_server",
    "verify_event",
    "report_loss",
    "mark_loss",
    "compare_history",
    "adopt_history",
    "adopt_timeline",
    "end_history_alert",
    "compatibility",
    "confirm",
    "begin_erasure",
    "end_new_history",
    "ends",
    "erase_approval",
    "history_sizes",
    "erase_events",
    "erase_run",
    "erase_rows",
    "erase_plain_events",
    "contents_to_erase",
    "erase_approvals_after",
    "plain_events_to_erase",
    "erase_use",
    "erase_stop",
    "lock_stop_to_erase",
    "has_schema",
    "has_unfinished_history",
    "hold_server_lock",
    "holders_of_the_server_lock",
    "is_empty",
    "is_pooled",
    "session_mode",
    "missing_settings",
    "begin_new_history",
    "level_tiles",
    "lock_to_erase",
    "lock_use_to_erase",
    "recently_lifted",
    "mark_new_history",
    "namespaces",
    "begin_epochs",
    "open_approvals_after",
    "alias_users",
    "delete_alias_users",
    "all_stops",
    "active_stops_in",
    "replace_stop",
    "redate_stops",
    "cancel_remaining",
    "end_postdated_keys",
    "stop_namespaces",
    "resume_together",
    "passkey_effects",
    "ping",
    "record_restore",
    "release_budgets",
    "last_restored_event_time",
    "restored_revisions",
    "privileges",
    "role_exists",
    "missing_grant",
    "share_snapshot",
    "plain_events_to_check",
    "stops_to_check",
    "denials_to_check",
    "uses_to_check",
    "workspaces_to_check",
];

/// The log file with the statements' plans, and the offset to read from.
pub struct PlanLog {
    /// All test databases share a log, which doesn't name the database of a statement.
    _lock: File,
    log: PathBuf,
    from: usize,
}

impl PlanLog {
    /// The plans of all statements since then, by label. It also stops the logging.
    pub async fn plans(self, database: &Database) -> Vec<(String, Value)> {
        let quiet = format!("ALTER DATABASE {} RESET ALL", database.name);
        database.execute(&quiet).await;
        plans(&self.log, self.from)
    }
}

/// Makes sessions log their plans from now on.
pub async fn explain(database: &Database) -> PlanLog {
    let log = database.server_log().await;
    let file = File::open(&log).unwrap();
    let lock = tokio::task::spawn_blocking(|| file.lock().map(|()| file)).await.unwrap().unwrap();
    let client = database.connect().await;
    let explain = "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET session_preload_libraries = auto_explain',
            current_database());
        EXECUTE format('ALTER DATABASE %I SET auto_explain.log_min_duration = 0', current_database());
        EXECUTE format('ALTER DATABASE %I SET auto_explain.log_analyze = on', current_database());
        EXECUTE format('ALTER DATABASE %I SET auto_explain.log_timing = off', current_database());
        EXECUTE format('ALTER DATABASE %I SET auto_explain.log_buffers = on', current_database());
        EXECUTE format('ALTER DATABASE %I SET auto_explain.log_nested_statements = on', current_database());
        EXECUTE format('ALTER DATABASE %I SET auto_explain.log_format = json', current_database());
        EXECUTE format('ALTER DATABASE %I SET jit_above_cost = 0', current_database()); END $$";
    client.batch_execute("LOAD 'auto_explain'").await.unwrap();
    client.batch_execute(explain).await.expect("sessions tell from now on");
    let from = std::fs::metadata(&log).unwrap().len();
    PlanLog { _lock: lock, log, from: usize::try_from(from).unwrap() }
}

/// The blocks that a plan node and its children have read, from the cache or from disk.
pub fn blocks(node: &Value) -> u64 {
    let count = |key: &str| node[key].as_u64().unwrap();
    count("Shared Hit Blocks") + count("Shared Read Blocks")
}

/// The rows that a plan node and its children have read from a table, including those that a filter
/// has removed.
pub fn rows_read(node: &Value, table: &str) -> f64 {
    let number = |key: &str| node[key].as_f64().unwrap_or(0.0);
    let own_rows = if node["Relation Name"] == table {
        (number("Actual Rows") + number("Rows Removed by Filter")) * number("Actual Loops")
    } else {
        0.0
    };

    let children = node["Plans"].as_array().into_iter().flatten();
    own_rows + children.map(|child| rows_read(child, table)).sum::<f64>()
}

/// The plans in the log after a position, by label.
fn plans(log: &PathBuf, from: usize) -> Vec<(String, Value)> {
    let log = String::from_utf8_lossy(&std::fs::read(log).unwrap()[from..]).into_owned();
    let mut lines = log.lines().peekable();
    let mut plans = Vec::new();
    while let Some(line) = lines.next() {
        if !line.ends_with("plan:") {
            continue;
        }
        let mut json = String::new();
        while let Some(line) = lines.next_if(|line| line.starts_with('\t')) {
            json.push_str(line);
        }
        let plan: Value = serde_json::from_str(&json).unwrap();
        let text = plan["Query Text"].as_str().unwrap();
        if text.starts_with("-- the test's own") {
            continue;
        }
        // Functions and foreign keys have statements of their own, without a label.
        let label = label(text).unwrap_or(text);
        // JIT compilation takes longer than any of these statements.
        assert!(
            plan["JIT"].is_null() || UNPLANNED_STATEMENTS.contains(&label),
            "{label} is compiled"
        );
        plans.push((label.to_owned(), plan["Plan"].clone()));
    }
    plans
}
