//! Deadlines and durations.

use approval_api::proto::Approval;
use jiff::Timestamp;

/// How long an approval is still open: `12 min left`.
pub fn time_left(approval: &Approval, now: Timestamp) -> String {
    let end = approval.expire_time.and_then(|end| Timestamp::new(end.seconds, end.nanos).ok());
    let seconds = end.map_or(0, |end| end.duration_since(now).as_secs());
    // Rounds up if little is missing, or a new request would have "2 days left" of three.
    let allowance = match seconds / 3_600 {
        47.. => 3_599,
        2.. => 299,
        _ => 0,
    };
    format!("{} left", format_duration(seconds + allowance))
}

/// When an approval expires, for a text that is read later: `expires 3 Dec 2026, 21:04 UTC`.
pub fn deadline(approval: &Approval) -> String {
    let end = approval.expire_time.and_then(|end| Timestamp::from_second(end.seconds).ok());
    format!("expires {}", end.unwrap_or_default().strftime("%-d %b %Y, %H:%M UTC"))
}

/// A duration in one unit, rounded down: `12 min`.
pub fn format_duration(seconds: i64) -> String {
    match seconds / 60 {
        ..1 => "less than a minute".to_owned(),
        minutes @ 1..120 => format!("{minutes} min"),
        minutes @ 120..2_880 => format!("{} h", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp as ProtoTimestamp;

    use super::*;

    fn at(seconds: i64) -> Option<ProtoTimestamp> {
        Some(ProtoTimestamp { seconds, nanos: 0 })
    }

    #[test]
    fn days_left_are_rounded_up_by_less_than_an_hour() {
        for (minutes, text) in [
            (72 * 60 - 1, "3 days left"),
            (71 * 60 + 1, "3 days left"),
            (71 * 60, "2 days left"),
            (48 * 60 - 1, "2 days left"),
            (24 * 60 - 1, "24 h left"),
            (24 * 60 - 5, "23 h left"),
            (2 * 60 + 1, "2 h left"),
        ] {
            let approval = Approval { expire_time: at(minutes * 60), ..Default::default() };
            assert_eq!(time_left(&approval, Timestamp::UNIX_EPOCH), text);
        }
    }

    #[test]
    fn a_length_of_time_has_one_unit() {
        for (minutes, text) in [
            (-5, "less than a minute"),
            (0, "less than a minute"),
            (1, "1 min"),
            (119, "119 min"),
            (120, "2 h"),
            (48 * 60 - 1, "47 h"),
            (48 * 60, "2 days"),
        ] {
            assert_eq!(format_duration(minutes * 60 + 59), text);
        }
    }
}
