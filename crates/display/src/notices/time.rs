//! Writes the time in a notice, and converts it to the reader's time zone.
//!
//! The API sends a finished sentence and the time that it names, but not the time's position. So
//! the server must write every time with [`utc`], and [`split_at_time`] searches for that string.
//! If a server of another version uses another format, the sentence stays in UTC.

use approval_api::{escape::Sentence, proto::Notice};
use jiff::tz::TimeZone;
use prost_types::Timestamp;

/// The words before a notice's time, that time, and the words after it. `None` if it has no time.
pub fn split_at_time(notice: &Notice) -> Option<(&str, Timestamp, &str)> {
    let time = notice.time?;
    // A requester's title can imitate the time, but always comes before it.
    let (before, after) = notice.message.rsplit_once(&utc(time))?;
    Some((before, time, after))
}

/// A notice's message with its time in another zone. Escaped.
pub fn local_message(notice: &Notice, zone: TimeZone) -> String {
    let message = match split_at_time(notice) {
        Some((before, time, after)) => format!("{before}{}{after}", format_time(time, zone)),
        None => notice.message.clone(),
    };
    Sentence(&message).to_string()
}

/// `21:04 UTC on 3 Dec 2026`.
fn format_time(time: Timestamp, zone: TimeZone) -> String {
    let time = jiff::Timestamp::from_second(time.seconds).unwrap_or_default();
    time.to_zoned_datetime(zone).strftime("%H:%M %Z on %-d %b %Y").to_string()
}

pub(super) fn utc(time: Timestamp) -> String {
    format_time(time, TimeZone::UTC)
}
