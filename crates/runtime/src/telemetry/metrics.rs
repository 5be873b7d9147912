//! The metrics, except for the state of the connection pool, which the store reads when the page is
//! requested. `docs/reference/metrics.md` explains them.
//!
//! All are registered together, so each counter is exported before its first increment: an alert on
//! its rate needs the initial 0. No label holds a name that callers choose, such as a principal or
//! a workspace: cardinality would be unbounded.

use std::sync::LazyLock;

use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    TextEncoder, labels, opts, register_gauge, register_gauge_vec, register_histogram_vec,
    register_int_counter, register_int_counter_vec, register_int_gauge, register_int_gauge_vec,
};

/// The buckets range from a response served from memory to the longest wait for a decision.
const CALL_SECONDS_BUCKETS: [f64; 15] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// The buckets range from a person who is at the keyboard to an approval that is pending for longer
/// than the default.
const DECISION_SECONDS_BUCKETS: [f64; 12] = [
    5.0, 15.0, 60.0, 300.0, 900.0, 1_800.0, 3_600.0, 14_400.0, 28_800.0, 86_400.0, 259_200.0,
    604_800.0,
];

#[allow(clippy::expect_used)]
pub static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    Metrics::register().expect("names, labels and buckets are constants that the tests register")
});

/// A field for each series whose labels are constant, so that counting is one atomic addition. The
/// help texts in `Metrics::register` say what each counts.
pub struct Metrics {
    pub ready: IntGauge,
    /// Labelled with the digest of the policy in effect. Reset it before you set another digest.
    pub policy_info: IntGaugeVec,
    /// Labelled with the kind of credential.
    pub expires: IntGaugeVec,
    /// Labelled with the component, such as `database`. The runbook lists them.
    pub failing: IntGaugeVec,
    pub lost_histories: IntCounter,
    pub history_change_time: IntGauge,
    pub log_lines_dropped: IntCounter,
    /// Labelled with the task.
    pub task_restarts: IntCounterVec,
    pub calls_handled: IntCounterVec,
    pub calls_seconds: HistogramVec,
    /// Labelled with `principal` or `server`, and with the limit's name.
    pub refused_calls: IntCounterVec,
    pub gate_not_required: IntCounter,
    pub gate_exempt: IntCounter,
    pub gate_approved: IntCounter,
    pub gate_replayed: IntCounter,
    pub gate_pending: IntCounter,
    pub gate_denied: IntCounter,
    pub gate_refused: IntCounter,
    /// Labelled with the outcome.
    pub proxy_requests: IntCounterVec,
    /// Labelled with the backend's name in the policy.
    pub backend_observed: IntGaugeVec,
    /// Labelled with the event's type.
    pub events: IntCounterVec,
    pub seconds_to_approve: Histogram,
    pub seconds_to_deny: Histogram,
    pub unknown_commit_committed: IntCounter,
    pub unknown_commit_rolled_back: IntCounter,
    pub unknown_commit_unresolved: IntCounter,
    pub unknown_outcomes: IntCounter,
    pub connections_failed: IntCounter,
    pub feed_lag: Gauge,
    pub waiting_calls: IntGauge,
    pub deadlines_last_run: IntGauge,
    pub retention_last_run: IntGauge,
    pub pending_last_run: IntGauge,
    pub pending_approvals: IntGauge,
    pub pending_oldest: Gauge,
    pub notify_attempts: IntCounterVec,
    pub notify_waiting_since: IntGaugeVec,
    pub notify_skipped_direct_messages: IntCounterVec,
    pub notify_lost_cursors: IntCounterVec,
    pub notify_missed_recipients: IntCounterVec,
    pub notify_uncovered_requests: IntCounter,
    /// Has no labels. It is exported only once it has been set, so only on servers where
    /// checkpoints are signed.
    pub unsigned: GaugeVec,
}

impl Metrics {
    /// The page in Prometheus's text format, version 0.0.4.
    pub fn page(&self) -> prometheus::Result<String> {
        TextEncoder::new().encode_to_string(&prometheus::gather())
    }

    fn register() -> prometheus::Result<Self> {
        let version = labels! { "version" => env!("CARGO_PKG_VERSION") };
        let build = "Always 1; the label is the running version";
        register_int_gauge!(opts!("approval_authority_build_info", build, version))?.set(1);
        // A policy's digest is only comparable between servers of the same version.
        let policy = "Always 1; the labels are the loaded policy and the running version";
        let policy_info = register_int_gauge_vec!(
            opts!("approval_authority_policy_info", policy, version),
            &["digest"]
        )?;

        let call = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let [
            gate_not_required,
            gate_exempt,
            gate_approved,
            gate_replayed,
            gate_pending,
            gate_denied,
            gate_refused,
        ] = counters(
            "approval_authority_gate_outcomes_total",
            "Gate responses, by outcome",
            "outcome",
            ["not_required", "exempt", "approved", "repeated", "pending", "denied", "refused"],
        )?;
        let [unknown_commit_committed, unknown_commit_rolled_back, unknown_commit_unresolved] =
            counters(
                "approval_authority_unconfirmed_commits_total",
                "Commits that the database did not confirm, by their outcome",
                "outcome",
                ["committed", "rolled_back", "unresolved"],
            )?;
        let events = register_int_counter_vec!(
            "approval_authority_events_total",
            "Events written to the logs, by type",
            &["type"]
        )?;
        let proxy_requests = register_int_counter_vec!(
            "approval_authority_proxy_requests_total",
            "Requests checked for proxies, by outcome",
            &["outcome"]
        )?;
        let decision = register_histogram_vec!(
            "approval_authority_decision_seconds",
            "Time from a request to its final verdict",
            &["decision"],
            DECISION_SECONDS_BUCKETS.to_vec()
        )?;
        let last_run = register_int_gauge_vec!(
            "approval_authority_background_job_last_run_timestamp_seconds",
            "When each background job last completed, as Unix time",
            &["task"]
        )?;
        let failing = register_int_gauge_vec!(
            "approval_authority_failing",
            "Above 0 while a dependency is failing",
            &["component"]
        )?;
        failing.with_label_values(&["database"]).set(0);
        Ok(Self {
            policy_info,
            failing,
            lost_histories: register_int_counter!(
                "approval_authority_lost_histories_total",
                "Times that a log was missing events that this server had seen"
            )?,
            history_change_time: register_int_gauge!(
                "approval_authority_history_change_timestamp_seconds",
                "When a failover or a restore last cancelled the open requests; 0 if none has since `migrate --new-history`"
            )?,
            log_lines_dropped: register_int_counter!(
                "approval_authority_log_lines_dropped_total",
                "Lines of the log that were dropped, because stderr was stalled or not writable"
            )?,
            task_restarts: register_int_counter_vec!(
                "approval_authority_task_restarts_total",
                "Times that a background task was restarted after a panic, by task",
                &["task"]
            )?,
            ready: register_int_gauge!(
                "approval_authority_ready",
                "1 after the schema check has passed, until the server starts draining"
            )?,
            expires: register_int_gauge_vec!(
                "approval_authority_expires_timestamp_seconds",
                "Expiry of the server's certificate and of the next token to expire, as Unix time",
                &["credential"]
            )?,
            calls_handled: register_int_counter_vec!(
                "grpc_server_handled_total",
                "Completed calls, by status code",
                &call
            )?,
            calls_seconds: register_histogram_vec!(
                "grpc_server_handling_seconds",
                "Time from a call's headers to the end of its response",
                &call[..3],
                CALL_SECONDS_BUCKETS.to_vec()
            )?,
            refused_calls: register_int_counter_vec!(
                "approval_authority_refused_calls_total",
                "Calls and streams refused because a limit was reached, by limit",
                &["limit", "limit_name"]
            )?,
            gate_not_required,
            gate_exempt,
            gate_approved,
            gate_replayed,
            gate_pending,
            gate_denied,
            gate_refused,
            proxy_requests,
            backend_observed: register_int_gauge_vec!(
                "approval_authority_backend_observed",
                "1 for each backend in observe mode, whose requests pass without an approval",
                &["backend"]
            )?,
            events,
            seconds_to_approve: decision.with_label_values(&["approve"]),
            seconds_to_deny: decision.with_label_values(&["deny"]),
            unknown_commit_committed,
            unknown_commit_rolled_back,
            unknown_commit_unresolved,
            unknown_outcomes: register_int_counter!(
                "approval_authority_unknown_outcomes_total",
                "Calls that failed with OUTCOME_UNKNOWN, because their commit was still in doubt"
            )?,
            connections_failed: register_int_counter!(
                "approval_authority_database_connection_failures_total",
                "Failed attempts to connect to the database"
            )?,
            feed_lag: register_gauge!(
                "approval_authority_feed_lag_seconds",
                "How long the most delayed log has had undelivered events"
            )?,
            waiting_calls: register_int_gauge!(
                "approval_authority_waiting_calls",
                "Calls that are waiting for a decision, including those of proxies"
            )?,
            deadlines_last_run: last_run.with_label_values(&["deadlines"]),
            retention_last_run: last_run.with_label_values(&["retention"]),
            pending_last_run: last_run.with_label_values(&["pending"]),
            pending_approvals: register_int_gauge!(
                "approval_authority_pending_approvals",
                "Pending approvals, counted up to about 10,000 in each namespace"
            )?,
            pending_oldest: register_gauge!(
                "approval_authority_pending_oldest_seconds",
                "Age of the oldest pending approval; 0 if there is none"
            )?,
            notify_attempts: register_int_counter_vec!(
                "approval_authority_notify_attempts_total",
                "Attempts to deliver a notification, by outcome",
                &["endpoint", "outcome"]
            )?,
            notify_waiting_since: register_int_gauge_vec!(
                "approval_authority_notify_waiting_since_timestamp_seconds",
                "Time of the endpoint's oldest undelivered event, as Unix time; 0 if there is \
                 none",
                &["endpoint"]
            )?,
            notify_skipped_direct_messages: register_int_counter_vec!(
                "approval_authority_notify_skipped_direct_messages_total",
                "Direct messages in Slack that were not sent, because the recipient is unreachable \
                 or a limit was reached",
                &["endpoint", "reason"]
            )?,
            notify_lost_cursors: register_int_counter_vec!(
                "approval_authority_notify_lost_cursors_total",
                "Times that the events after the endpoint's cursor had been deleted",
                &["endpoint"]
            )?,
            notify_missed_recipients: register_int_counter_vec!(
                "approval_authority_notify_missed_recipients_total",
                "Recipients who missed a mail that the mail server accepted for others",
                &["endpoint"]
            )?,
            notify_uncovered_requests: register_int_counter!(
                "approval_authority_notify_uncovered_requests_total",
                "New requests that none of the endpoints for people covers, if there are any"
            )?,
            unsigned: register_gauge_vec!(
                "approval_authority_evidence_unsigned_seconds",
                "How long a log has had events that no checkpoint covers",
                &[]
            )?,
        })
    }
}

/// Counters with one name, one for each value of their label.
fn counters<const N: usize>(
    name: &str,
    help: &str,
    label: &str,
    values: [&str; N],
) -> prometheus::Result<[IntCounter; N]> {
    let all = register_int_counter_vec!(name, help, &[label])?;
    Ok(values.map(|value| all.with_label_values(&[value])))
}
