//! Writes the time in a notice, and converts it to the reader's time zone.

use approval_api::{
    escape::Sentence,
    proto::{Notice, NoticeParts},
};
use jiff::tz::TimeZone;
use prost_types::Timestamp;

/// A notice's sentence, which can name one time.
pub(super) struct Message {
    /// The complete sentence, in UTC.
    pub(super) text: String,
    pub(super) time: Option<Timestamp>,
    pub(super) parts: Option<NoticeParts>,
}

impl Message {
    /// `{event} at {time}{rest}`.
    pub(super) fn at(event: &str, time: Timestamp, rest: &str) -> Self {
        Self::with_time(&format!("{event} at "), time, rest)
    }

    pub(super) fn with_time(before: &str, time: Timestamp, after: &str) -> Self {
        Self {
            text: format!("{before}{}{after}", format_time(time, TimeZone::UTC)),
            time: Some(time),
            parts: Some(NoticeParts { before_time: before.into(), after_time: after.into() }),
        }
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self { text, time: None, parts: None }
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// The words before a notice's time, that time, and the words after it. `None` if it has no time.
pub fn split_at_time(notice: &Notice) -> Option<(&str, Timestamp, &str)> {
    let parts = notice.parts.as_ref()?;
    Some((&parts.before_time, notice.time?, &parts.after_time))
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
