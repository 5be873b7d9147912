//! The figures and hints of Insights, as the page and the terminal show them.

use approval_api::proto::v1alpha::{ActionStats, GetStatsResponse, Stats};
use approval_core::approval::category::Category;
use jiff::{SignedDuration, Timestamp, civil::Time, tz::Offset};
use prost_types::{Duration, Timestamp as ProtoTimestamp};

use super::record::retention_warning;

/// A hint needs this many requests. With fewer, any share can be chance.
const MIN_SAMPLE_SIZE: i32 = 20;

/// The columns of a table of requests. The first is the sum of the others.
pub const OUTCOME_COLUMNS: [Category; 7] = {
    let [approved, denied, expired, withdrawn, cancelled, pending] = Category::OUTCOMES;
    [Category::Requests, approved, denied, expired, withdrawn, cancelled, pending]
};

/// The columns of a table about what happened after the decision.
pub const USE_COLUMNS: [Category; 7] = [
    Category::Used,
    Category::Succeeded,
    Category::Failed,
    Category::Unknown,
    Category::Unreported,
    Category::NeverUsed,
    Category::Allowed,
];

pub const MEDIAN_LABEL: &str = "Median time to a decision";

/// A category's name in a heading, a legend or a filter.
pub fn label(category: Category) -> &'static str {
    match category {
        Category::Requests => "Requests",
        Category::Decided => "Decided",
        Category::Approved => "Approved",
        Category::Denied => "Denied",
        Category::ExpiredUndecided => "Expired undecided",
        Category::WithdrawnUndecided => "Withdrawn undecided",
        Category::CancelledUndecided => "Cancelled undecided",
        Category::Pending => "Pending",
        Category::Used => "Approved and used",
        Category::NeverUsed => "Approved, never used",
        Category::Succeeded => "Used and succeeded",
        Category::Failed => "Used and failed",
        Category::Unknown => "Result unknown",
        Category::Unreported => "Result not reported",
        Category::Allowed => "Allowed by a budget",
    }
}

pub fn count(stats: &Stats, category: Category) -> i32 {
    match category {
        Category::Requests => stats.requests,
        Category::Decided => stats.approved + stats.denied,
        Category::Approved => stats.approved,
        Category::Denied => stats.denied,
        Category::ExpiredUndecided => stats.expired,
        Category::WithdrawnUndecided => stats.withdrawn,
        Category::CancelledUndecided => stats.cancelled,
        Category::Pending => stats.pending,
        Category::Used => stats.used,
        Category::NeverUsed => stats.unused,
        Category::Succeeded => stats.succeeded,
        Category::Failed => stats.failed,
        Category::Unknown => stats.unknown,
        Category::Unreported => stats.unreported,
        Category::Allowed => stats.budget_uses,
    }
}

/// Advice about one action, where its figures are clear.
pub fn hints(stats: &Stats) -> Vec<String> {
    let Stats { approved, denied, expired, cancelled, used, unused, failed, .. } = *stats;
    let decided = count(stats, Category::Decided);
    // Approvers may have had no time to answer the pending, withdrawn and cancelled requests.
    let answerable = decided + expired;
    let mut hints = Vec::new();

    // One denial, revocation or stop shows that the question can matter.
    let was_never_prevented = denied == 0 && unused == 0 && cancelled == 0;
    if was_never_prevented && reaches_percent(approved, answerable, 90) {
        let median = duration(stats.decision_median);
        hints.push(format!(
            "{approved} approved and none denied, median {median}. Consider a case or a budget."
        ));
    }

    if reaches_percent(expired, answerable, 25) {
        hints.push(format!(
            "{expired} expired undecided, and {decided} were decided. \
             Check that approvers are notified, or raise pending_ttl."
        ));
    }
    if reaches_percent(denied, decided, 50) {
        hints.push(format!(
            "{denied} of {decided} decided were denied. Find out why requesters keep asking."
        ));
    }
    if reaches_percent(unused, approved, 25) {
        hints.push(format!(
            "{unused} of {approved} approved were never used. Check that the requester retries."
        ));
    }
    if reaches_percent(failed, used, 25) {
        hints.push(format!("{failed} of {used} operations failed. Validate them before asking."));
    }
    hints
}

/// Whether `part` is at least this percentage of `whole`. Always false if the sample is too small.
fn reaches_percent(part: i32, whole: i32, percent: i64) -> bool {
    whole >= MIN_SAMPLE_SIZE && 100 * i64::from(part) >= percent * i64::from(whole)
}

/// The name is not escaped.
pub fn action_name(action: &ActionStats) -> &str {
    if action.action.is_empty() { "(other actions)" } else { &action.action }
}

/// A rounded percentage: `30 %`. It never rounds to 0 % or 100 %.
pub fn share(part: i32, whole: i32) -> String {
    let part = i64::from(part);
    let whole = i64::from(whole);
    match part {
        _ if whole <= 0 => "–".to_owned(),
        0 => "0 %".to_owned(),
        _ if part == whole => "100 %".to_owned(),
        _ => format!("{} %", ((200 * part + whole) / (2 * whole)).clamp(1, 99)),
    }
}

/// A time to a decision in one unit, rounded down: `4 s`, `12 min`.
pub fn duration(duration: Option<Duration>) -> String {
    match duration.map(|duration| duration.seconds) {
        None => "–".to_owned(),
        Some(seconds @ ..120) => format!("{seconds} s"),
        Some(seconds) => super::format_duration(seconds),
    }
}

/// The period: `1 Dec 2026 to 30 Dec 2026, UTC`. If it ends at midnight, this names its last day.
pub fn period(stats: &GetStatsResponse) -> String {
    let until = timestamp(stats.end_time);
    let last = if is_midnight(until) {
        until.checked_sub(SignedDuration::from_hours(24)).unwrap_or(until)
    } else {
        until
    };
    format!("{} to {}, UTC", moment(timestamp(stats.start_time)), moment(last))
}

/// Why the figures may be incomplete.
pub fn warnings(stats: &GetStatsResponse) -> Vec<String> {
    let truncated = stats.truncated.then(|| {
        let since = moment(timestamp(stats.start_time));
        format!(
            "The period has too many requests to count at once. These figures begin at {since} UTC."
        )
    });
    let retention = stats.deleted_until_time.map(retention_warning);
    let mut warnings: Vec<String> = truncated.into_iter().chain(retention).collect();

    let total = stats.total.unwrap_or_default();
    if total.succeeded + total.failed + total.unknown + total.unreported < total.used {
        warnings.push("The server is too old to count successes and unreported runs.".to_owned());
    }
    warnings
}

fn timestamp(time: Option<ProtoTimestamp>) -> Timestamp {
    time.and_then(|time| Timestamp::from_second(time.seconds).ok()).unwrap_or_default()
}

fn is_midnight(time: Timestamp) -> bool {
    Offset::UTC.to_datetime(time).time() == Time::midnight()
}

fn moment(time: Timestamp) -> String {
    time.strftime(if is_midnight(time) { "%-d %b %Y" } else { "%-d %b %Y %H:%M" }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_need_clear_figures() {
        let decision_median = Some(Duration { seconds: 4, nanos: 0 });

        for ([approved, denied, expired, used, unused, failed], expected) in [
            (
                [412, 0, 0, 412, 0, 0],
                "412 approved and none denied, median 4 s. Consider a case or a budget.",
            ),
            ([18, 0, 2, 18, 0, 0], "18 approved and none denied"),
            ([70, 0, 30, 70, 0, 0], "30 expired undecided, and 70 were decided."),
            ([10, 10, 0, 10, 0, 0], "10 of 20 decided were denied."),
            ([20, 1, 0, 15, 5, 0], "5 of 20 approved were never used."),
            ([20, 1, 0, 20, 0, 5], "5 of 20 operations failed."),
            ([411, 1, 0, 411, 0, 0], ""),
            ([19, 0, 0, 0, 19, 0], ""),
            ([76, 0, 24, 76, 0, 0], ""),
            ([0, 0, 0, 0, 0, 0], ""),
        ] {
            let stats = Stats {
                approved,
                denied,
                expired,
                used,
                unused,
                failed,
                decision_median,
                pending: 500,
                ..Stats::default()
            };
            let hints = hints(&stats);
            assert_eq!(hints.len(), usize::from(!expected.is_empty()), "{stats:?}: {hints:?}");
            assert!(hints.concat().starts_with(expected), "{hints:?}");
        }
    }

    #[test]
    fn no_budget_is_suggested_after_a_revocation_or_a_stop() {
        let routine = Stats { approved: 20, used: 20, unknown: 20, ..Stats::default() };
        assert_eq!(hints(&routine).len(), 1);
        assert!(hints(&Stats { approved: 21, unused: 1, ..routine }).is_empty());
        assert!(hints(&Stats { cancelled: 1, ..routine }).is_empty());
    }

    #[test]
    fn rounding_hides_no_exception() {
        let shares = [(0, 0), (0, 9), (1, 999), (2, 3), (998, 999), (9, 9)];
        let shares = shares.map(|(part, whole)| share(part, whole));
        assert_eq!(shares, ["–", "0 %", "1 %", "67 %", "99 %", "100 %"]);
    }

    #[test]
    fn period_names_its_last_day() {
        let time = |seconds| Some(ProtoTimestamp { seconds, nanos: 0 });
        let until = |end| GetStatsResponse {
            start_time: time(0),
            end_time: time(end),
            ..Default::default()
        };
        assert_eq!(period(&until(7 * 86_400)), "1 Jan 1970 to 7 Jan 1970, UTC");
        assert_eq!(period(&until(3_600)), "1 Jan 1970 to 1 Jan 1970 01:00, UTC");
    }
}
