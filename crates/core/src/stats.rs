//! Counts the requests of a period by outcome, per day and per action.

use std::{collections::BTreeMap, ops::Range};

use jiff::{SignedDuration, Timestamp, civil::Date, tz::Offset};

use crate::approval::{
    category::{Category, Status},
    period::PeriodError,
};

const DAY: SignedDuration = SignedDuration::from_hours(24);

const DEFAULT_PERIOD_DAYS: i32 = 30;

/// Enough for a yearly audit.
pub const MAX_PERIOD_DAYS: i32 = 400;

/// Maximum number of actions that are counted separately. Requesters can invent any number of them.
const MAX_ACTIONS: usize = 200;

/// The parts of a request or a budget use that are counted.
#[derive(Clone, Copy, Debug)]
pub struct StatsRecord<'a> {
    pub action: &'a str,
    /// When it was requested.
    pub time: Timestamp,
    /// `None`: a budget allowed the operation.
    pub status: Option<Status>,
}

/// The number of records in each category, and the times to their decisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    counts: [u32; Category::ALL.len()],
    decision_seconds: Vec<u32>,
}

/// The figures of a period. They take 12 bytes for each decided request.
#[derive(Clone, Debug)]
pub struct Stats {
    pub period: Range<Timestamp>,
    pub total: Tally,
    /// Every UTC day of the period.
    pub days: BTreeMap<Date, Tally>,
    /// The empty name stands for all actions beyond the limit.
    pub actions: BTreeMap<String, Tally>,
}

/// The period between two times. By default it ends at the next midnight, UTC, and lasts 30 days.
///
/// # Errors
///
/// If the period is empty or longer than 400 days. The message describes `since`.
pub fn period(
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    now: Timestamp,
) -> Result<Range<Timestamp>, PeriodError> {
    let until = until.or_else(|| next_midnight(now)).unwrap_or(now);
    let since = since.or_else(|| until.checked_sub(DAY * DEFAULT_PERIOD_DAYS).ok());

    match since {
        Some(since) if until.duration_since(since) > DAY * MAX_PERIOD_DAYS => {
            Err(PeriodError::TooLong { max_days: MAX_PERIOD_DAYS })
        }
        Some(since) if since < until => Ok(since..until),
        Some(_) | None => Err(PeriodError::StartTooLate),
    }
}

fn next_midnight(now: Timestamp) -> Option<Timestamp> {
    Offset::UTC.to_timestamp(day(now).tomorrow().ok()?.into()).ok()
}

fn day(time: Timestamp) -> Date {
    Offset::UTC.to_datetime(time).date()
}

impl Tally {
    pub fn count(&self, category: Category) -> u32 {
        self.counts[category as usize]
    }

    /// A percentile of the seconds to a decision, by the nearest-rank method. `None` if nothing was
    /// decided. `percent` is from 1 to 100.
    pub fn decision_percentile(&mut self, percent: usize) -> Option<u32> {
        let index = (self.decision_seconds.len() * percent).div_ceil(100).checked_sub(1)?;
        Some(*self.decision_seconds.select_nth_unstable(index).1)
    }

    fn add(&mut self, record: &StatsRecord<'_>) {
        for &category in Category::ALL {
            self.counts[category as usize] += u32::from(category.includes(record.status));
        }

        let decide_time = record.status.and_then(|status| status.decide_time);
        // After a failover, the clock can go back.
        let seconds = decide_time.map(|time| time.duration_since(record.time).as_secs().max(0));
        self.decision_seconds.extend(seconds.map(|seconds| seconds.try_into().unwrap_or(u32::MAX)));
    }
}

impl Stats {
    /// Empty figures for a period from [`period`].
    pub fn new(period: Range<Timestamp>) -> Self {
        let last = period.end.checked_sub(SignedDuration::from_nanos(1)).unwrap_or(period.end);
        let days = std::iter::successors(Some(day(period.start)), |day| day.tomorrow().ok());
        let days = days.take_while(|one| *one <= day(last)).map(|day| (day, Tally::default()));
        Self { days: days.collect(), period, total: Tally::default(), actions: BTreeMap::new() }
    }

    /// Counts a record if it is in the period.
    pub fn add(&mut self, record: &StatsRecord<'_>) {
        if !self.period.contains(&record.time) {
            return;
        }
        self.total.add(record);
        self.days.entry(day(record.time)).or_default().add(record);
        if let Some(tally) = self.actions.get_mut(record.action) {
            return tally.add(record);
        }
        let name = if self.actions.len() < MAX_ACTIONS { record.action } else { "" };
        self.actions.entry(name.to_owned()).or_default().add(record);
    }

    /// Shortens the period, because nothing before `since` was counted.
    pub fn truncate(&mut self, since: Timestamp) {
        self.period.start = since.clamp(self.period.start, self.period.end);
        self.days = self.days.split_off(&day(self.period.start));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::approval::State;

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    fn week() -> Stats {
        Stats::new(at("2026-12-01T00:00Z")..at("2026-12-08T00:00Z"))
    }

    fn request(state: State, decided_after: Option<i64>) -> StatsRecord<'static> {
        let time = at("2026-12-02T23:59:59Z");
        let decide_time = decided_after.map(|seconds| time + SignedDuration::from_secs(seconds));
        let status = Status { state, decide_time, result: None, is_cancelled_by_restore: false };
        StatsRecord { action: "deploy", time, status: Some(status) }
    }

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let mut tally = Tally::default();
        assert_eq!(tally.decision_percentile(50), None);
        for seconds in [9, -5, 3, 1000, 5, 7, 2, 8, 4, 6] {
            tally.add(&request(State::Denied, Some(seconds)));
        }
        let percentiles = [1, 50, 90, 91].map(|percent| tally.decision_percentile(percent));
        assert_eq!(percentiles, [0, 5, 9, 1000].map(Some));
    }

    #[test]
    fn period_includes_its_start_and_excludes_its_end() {
        let mut stats = week();
        for time in ["2026-11-30T23:59:59.999999Z", "2026-12-01T00:00Z", "2026-12-08T00:00Z"] {
            stats.add(&StatsRecord { action: "refund", time: at(time), status: None });
        }
        let uses: Vec<u32> = stats.days.values().map(|day| day.count(Category::Allowed)).collect();
        assert_eq!((uses, stats.total.count(Category::Requests)), (vec![1, 0, 0, 0, 0, 0, 0], 0));
        stats.truncate(at("2026-12-06T12:00Z"));
        assert_eq!((stats.days.len(), stats.period.start), (2, at("2026-12-06T12:00Z")));
    }

    #[test]
    fn period_has_a_default_and_a_limit() {
        let now = at("2026-12-30T09:00Z");
        assert_eq!(period(None, None, now), Ok(at("2026-12-01T00:00Z")..at("2026-12-31T00:00Z")));
        assert!(period(Some(now - DAY * 400), Some(now), now).is_ok());
        for (since, until) in [(now - DAY * 401, now), (now, now), (Timestamp::MIN, Timestamp::MAX)]
        {
            assert!(period(Some(since), Some(until), now).is_err(), "{since} {until}");
        }
        assert!(period(None, Some(Timestamp::MIN), now).is_err());
        assert!(Stats::new(period(None, Some(Timestamp::MAX), now).unwrap()).days.len() <= 31);
    }

    #[test]
    fn actions_beyond_the_limit_share_one_entry() {
        let mut stats = week();
        for number in (0..300).chain([0]) {
            let action = &format!("a{number}");
            stats.add(&StatsRecord { action, ..request(State::Pending, None) });
        }
        assert_eq!(stats.actions.len(), MAX_ACTIONS + 1);
        assert_eq!(stats.actions[""].count(Category::Pending), 100);
        assert_eq!(stats.actions["a0"].count(Category::Pending), 2);
    }
}
