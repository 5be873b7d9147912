//! Reads gRPC content types, deadlines and statuses ("PROTOCOL-HTTP2" of the gRPC specification).
//! The proxy never decodes a message.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};
use tokio::time::Instant;
use tonic::Code;

use super::headers::only;

const CONTENT_TYPE_PREFIX: &[u8] = b"application/grpc";

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// A timeout has at most eight digits.
const MAX_TIMEOUT_AMOUNT: u32 = 99_999_999;

/// The units of a timeout, from the smallest.
const UNITS: [(char, Duration); 6] = [
    ('n', Duration::from_nanos(1)),
    ('u', Duration::from_micros(1)),
    ('m', Duration::from_millis(1)),
    ('S', Duration::from_secs(1)),
    ('M', Duration::from_secs(60)),
    ('H', Duration::from_secs(3600)),
];

/// The content type of a gRPC or gRPC-Web message. Their outcome is never in the HTTP status.
pub(super) fn content_type(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers
        .get(CONTENT_TYPE)
        .filter(|kind| kind.as_bytes().to_ascii_lowercase().starts_with(CONTENT_TYPE_PREFIX))
}

/// Whether the content type is that of a streaming call in the Connect protocol.
pub(super) fn is_connect_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| {
        kind.as_bytes().to_ascii_lowercase().starts_with(b"application/connect+")
    })
}

/// Whether the content type is that of gRPC itself, which needs HTTP/2, unlike gRPC-Web.
pub(super) fn is_native(headers: &HeaderMap) -> bool {
    let next = content_type(headers).map(|kind| kind.as_bytes().get(CONTENT_TYPE_PREFIX.len()));
    matches!(next, Some(None | Some(b'+' | b';')))
}

/// The code in a response's trailers, or in the headers of a response that has nothing else.
pub(super) fn status(headers: &HeaderMap) -> Option<Code> {
    only(headers, &STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// When the client stops waiting for its call.
#[derive(Clone, Copy)]
pub(super) struct Deadline(Instant);

impl Deadline {
    /// An invalid `grpc-timeout` counts as none, and is left to the backend.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let timeout = parse_timeout(only(headers, &TIMEOUT)?.to_str().ok()?)?;
        Instant::now().checked_add(timeout).map(Self)
    }

    pub(super) fn remaining(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }

    /// Replaces `grpc-timeout`, so that the backend does not count the time of a wait again.
    pub(super) fn write(self, headers: &mut HeaderMap) {
        if let Some(timeout) = format_timeout(self.remaining()) {
            headers.insert(TIMEOUT, timeout);
        }
    }
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) =
        UNITS.iter().find_map(|&(letter, unit)| Some((text.strip_suffix(letter)?, unit)))?;
    let amount = digits.parse::<u32>().ok().filter(|amount| *amount <= MAX_TIMEOUT_AMOUNT)?;
    unit.checked_mul(amount)
}

/// Rounds down, in the smallest unit that needs at most eight digits.
fn format_timeout(timeout: Duration) -> Option<HeaderValue> {
    let mut amounts =
        UNITS.iter().map(|&(letter, unit)| (timeout.as_nanos() / unit.as_nanos(), letter));
    let (amount, letter) = amounts.find(|(amount, _)| *amount <= u128::from(MAX_TIMEOUT_AMOUNT))?;
    HeaderValue::from_str(&format!("{amount}{letter}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_read_in_each_unit_and_written_in_eight_digits() {
        for (read, written) in [
            ("7n", "7n"),
            ("100000u", "100000u"),
            ("1500m", "1500000u"),
            ("100S", "100000m"),
            ("2M", "120000m"),
            ("99999999H", "99999999H"),
        ] {
            let timeout = parse_timeout(read).unwrap();
            assert_eq!(format_timeout(timeout).unwrap(), written);
        }
        for invalid in ["", "S", "5", "5s", "-5S", "1.5S", "100000000S"] {
            assert_eq!(parse_timeout(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn grpc_web_is_not_native() {
        for (kind, has_status, native) in [
            ("application/grpc", true, true),
            ("application/grpc+proto", true, true),
            ("application/grpc-web+proto", true, false),
            ("Application/GRPC-Web", true, false),
            ("application/json", false, false),
        ] {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(kind))]);
            assert_eq!(
                (content_type(&headers).is_some(), is_native(&headers)),
                (has_status, native)
            );
        }
    }
}
