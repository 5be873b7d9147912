//! The period of an export or a report.

use jiff::Timestamp;

/// Why two times are not a period. The message continues a sentence about the time at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeriodError {
    #[error("must be after the start of the period")]
    EndTooEarly,
    #[error("must be before the end of the period")]
    StartTooLate,
    #[error("must be at most {max_days} days before the end of the period")]
    TooLong { max_days: i32 },
}

/// A time range. The default covers all time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// The start, inclusive.
    pub since: Option<Timestamp>,
    /// The end, exclusive.
    pub until: Option<Timestamp>,
}

impl Period {
    /// A period that includes `since` and excludes `until`. `None` leaves that end open.
    ///
    /// # Errors
    ///
    /// Fails unless `until` is after `since`. The error describes `until`.
    pub fn new(since: Option<Timestamp>, until: Option<Timestamp>) -> Result<Self, PeriodError> {
        match since.zip(until) {
            Some((since, until)) if until <= since => Err(PeriodError::EndTooEarly),
            Some(_) | None => Ok(Self { since, until }),
        }
    }

    pub fn contains(self, time: Timestamp) -> bool {
        self.since.is_none_or(|since| since <= time) && self.until.is_none_or(|until| time < until)
    }

    /// Whether an operation belongs to the period: it was requested or ran in it. So one that was
    /// requested in March and ran in April is in the exports of both months.
    pub fn includes(self, request_time: Timestamp, run_time: Option<Timestamp>) -> bool {
        self.contains(request_time) || run_time.is_some_and(|time| self.contains(time))
    }

    /// Whether records can be missing after retention has deleted events up to a time.
    pub fn is_cut_by(self, deleted_until: Timestamp) -> bool {
        self.since.is_none_or(|since| since <= deleted_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn operation_belongs_to_the_periods_of_its_request_and_of_its_run() {
        let period = Period::new(Some(at(10)), Some(at(20))).unwrap();

        for (requested, ran, expected) in [
            (9, None, false),
            (10, None, true),
            (19, Some(25), true),
            (20, Some(20), false),
            (5, Some(10), true),
            (5, Some(9), false),
            (5, Some(20), false),
        ] {
            assert_eq!(
                period.includes(at(requested), ran.map(at)),
                expected,
                "{requested} {ran:?}"
            );
        }

        assert_eq!([9, 10].map(|time| period.is_cut_by(at(time))), [false, true]);
        assert!(Period::new(Some(at(10)), Some(at(10))).is_err());
    }
}
