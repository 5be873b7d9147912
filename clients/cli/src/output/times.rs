//! Formats times in the local time zone, and converts them for the API.

use jiff::{Timestamp, ZonedDateTime};

/// A time relative to today, for output that is read immediately: `today 14:05`, `tomorrow 14:05`,
/// `3 Dec 14:05`.
pub(crate) fn moment(time: Option<prost_types::Timestamp>) -> String {
    read(time).map_or_else(String::new, |time| near(time, &ZonedDateTime::now()))
}

/// An absolute time, for output that may be read on another day: `3 Dec 14:05`.
pub(crate) fn date(time: Option<prost_types::Timestamp>) -> String {
    read(time).map_or_else(String::new, |time| dated(time, &ZonedDateTime::now()))
}

/// Before 1970, jiff counts nanoseconds backwards, and `google.protobuf.Timestamp` forwards.
pub(crate) fn to_proto(time: Timestamp) -> prost_types::Timestamp {
    let mut time =
        prost_types::Timestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() };
    time.normalize();
    time
}

fn near(time: Timestamp, now: &ZonedDateTime) -> String {
    let local = time.to_zoned_datetime(now.time_zone().clone());
    let day = match (local.date() - now.date()).get_days() {
        -1 => "yesterday",
        0 => "today",
        1 => "tomorrow",
        _ => return dated(time, now),
    };
    local.strftime(&format!("{day} %H:%M")).to_string()
}

fn dated(time: Timestamp, now: &ZonedDateTime) -> String {
    let local = time.to_zoned_datetime(now.time_zone().clone());
    let format = if local.year() == now.year() { "%-d %b %H:%M" } else { "%-d %b %Y %H:%M" };
    local.strftime(format).to_string()
}

fn read(time: Option<prost_types::Timestamp>) -> Option<Timestamp> {
    let time = time?;
    Timestamp::new(time.seconds, time.nanos).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fraction_of_a_second_before_1970_counts_forwards() {
        let time = to_proto("1969-12-31T23:59:59.75Z".parse().unwrap());
        assert_eq!((time.seconds, time.nanos), (-1, 750_000_000));
    }

    #[test]
    fn times_are_local_and_near_days_have_names() {
        let now: ZonedDateTime = "2027-01-01T00:30[Europe/Berlin]".parse().unwrap();
        for (time, moment, date) in [
            ("2026-12-31T23:59:59Z", "today 00:59", "1 Jan 00:59"),
            ("2026-12-31T22:59:59Z", "yesterday 23:59", "31 Dec 2026 23:59"),
            ("2027-01-02T12:00:00Z", "tomorrow 13:00", "2 Jan 13:00"),
            ("2026-12-30T12:00:00Z", "30 Dec 2026 13:00", "30 Dec 2026 13:00"),
            ("2027-02-01T12:00:00Z", "1 Feb 13:00", "1 Feb 13:00"),
            ("2027-07-01T12:00:00Z", "1 Jul 14:00", "1 Jul 14:00"),
        ] {
            let time = time.parse().unwrap();
            assert_eq!((near(time, &now).as_str(), dated(time, &now).as_str()), (moment, date));
        }
    }
}
