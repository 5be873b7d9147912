//! Deadlines, and human-readable durations such as "90d" or "1h 30m". A day is 24 hours.

use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};
use serde::{Deserialize, Deserializer, de::Error};

/// Why a string is not a duration. The message does not include the string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("must be a duration, such as 15m or 90d")]
    Malformed,
    #[error("must be in days or a smaller unit, because months and years have no fixed length")]
    CalendarUnit,
}

/// Computes a deadline, saturating at the maximum timestamp in the year 9999.
pub(crate) fn after(now: Timestamp, duration: SignedDuration) -> Timestamp {
    now.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// Parses a duration. Months and years are rejected because they have no fixed length.
///
/// # Errors
///
/// If the string is malformed, or has such a unit.
pub fn parse(text: &str) -> Result<SignedDuration, DurationError> {
    let span: Span = text.parse().map_err(|_| DurationError::Malformed)?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| DurationError::CalendarUnit)
}

/// Deserialises a duration field.
///
/// # Errors
///
/// As for [`parse`].
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SignedDuration, D::Error> {
    HumanDuration::deserialize(deserializer).map(|HumanDuration(duration)| duration)
}

/// A duration in a file.
#[derive(Clone, Copy, Debug)]
pub struct HumanDuration(pub SignedDuration);

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse(&text).map(Self).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_up_to_weeks_are_parsed_and_months_are_refused() {
        let hours = SignedDuration::from_hours;
        assert_eq!(parse("90d"), Ok(hours(90 * 24)));
        assert_eq!(parse("1w"), Ok(hours(7 * 24)));
        assert_eq!(parse("1h 30m"), Ok(SignedDuration::from_mins(90)));
        assert_eq!(parse("-1h"), Ok(hours(-1)));
        for wrong in ["", "90", "1 month", "1y", "soon"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
