//! The deadline that a client sets for its call.

use std::time::Duration;

use approval_core::error::Error;
use tonic::metadata::MetadataMap;

/// The shortest deadline in which a call can complete.
const MIN_TIMEOUT: Duration = Duration::from_millis(5);

/// The fraction of the client's deadline after which no commit begins.
pub(super) const COMMIT_CUTOFF_SHARE: f64 = 0.9;

/// The header has at most eight digits. This is over a day, and so longer than any call.
const MAX_MILLISECONDS: u128 = 99_999_999;

/// The client's deadline from the `grpc-timeout` header: at most eight digits and a unit
/// ("PROTOCOL-HTTP2" of the gRPC specification). An invalid header counts as none, since the
/// transport refuses it.
pub fn of(metadata: &MetadataMap) -> Option<Duration> {
    in_headers(metadata.as_ref())
}

pub(super) fn in_headers(headers: &http::HeaderMap) -> Option<Duration> {
    let header = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
    if digits.len() > 8 {
        return None;
    }

    let amount: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(amount * 3600)),
        "M" => Some(Duration::from_secs(amount * 60)),
        "S" => Some(Duration::from_secs(amount)),
        "m" => Some(Duration::from_millis(amount)),
        "u" => Some(Duration::from_micros(amount)),
        "n" => Some(Duration::from_nanos(amount)),
        _ => None,
    }
}

/// Shortens the deadline of a call that has queued, so that the cutoff for commits stays where it
/// was. Otherwise the handler could begin a commit when the client is about to give up.
pub(super) fn deduct(headers: &mut http::HeaderMap, waited: Duration) -> Result<(), Error> {
    if let Some(deadline) = in_headers(headers) {
        let spent = waited.div_f64(COMMIT_CUTOFF_SHARE);
        let rest = deadline.saturating_sub(spent).as_millis().min(MAX_MILLISECONDS);
        let value = http::HeaderValue::try_from(format!("{rest}m")).map_err(Error::internal)?;
        headers.insert("grpc-timeout", value);
    }
    Ok(())
}

/// Refuses a call that could not complete in time, before it begins.
pub(crate) fn check(headers: &http::HeaderMap) -> Result<(), Error> {
    match in_headers(headers) {
        Some(deadline) if deadline < MIN_TIMEOUT => Err(Error::DeadlineTooShort),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: &'static str) -> Option<Duration> {
        let mut metadata = MetadataMap::new();
        metadata.insert("grpc-timeout", header.parse().unwrap());
        of(&metadata)
    }

    #[test]
    fn time_in_the_queue_is_deducted() {
        for (sent, rest) in [("5S", "2777m"), ("1S", "0m"), ("99999999H", "99999999m")] {
            let mut headers = http::HeaderMap::new();
            headers.insert("grpc-timeout", sent.parse().unwrap());
            deduct(&mut headers, Duration::from_secs(2)).unwrap();
            assert_eq!(headers["grpc-timeout"], rest);
        }
    }

    #[test]
    fn timeout_header_is_parsed_as_specified() {
        assert_eq!(read("2S"), Some(Duration::from_secs(2)));
        assert_eq!(read("1500m"), Some(Duration::from_millis(1500)));
        assert_eq!(read("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        assert_eq!(read("999999999S"), None);
        assert_eq!(read("S"), None);
        assert_eq!(read("1x"), None);
        assert_eq!(of(&MetadataMap::new()), None);
    }
}
