//! The deadline that a client sets for its call.

use std::time::Duration;

use approval_core::error::Error;
use tonic::metadata::MetadataMap;

/// The shortest deadline in which a call can complete.
const MIN_TIMEOUT: Duration = Duration::from_millis(5);

/// The client's deadline from the `grpc-timeout` header: at most eight digits and a unit
/// ("PROTOCOL-HTTP2" of the gRPC specification). An invalid header counts as none, since the
/// transport refuses it.
pub fn of(metadata: &MetadataMap) -> Option<Duration> {
    in_headers(metadata.as_ref())
}

fn in_headers(headers: &http::HeaderMap) -> Option<Duration> {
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

/// Refuses a call that could not complete in time, before it begins.
pub(crate) fn check(headers: &http::HeaderMap) -> Result<(), Error> {
    match in_headers(headers) {
        Some(deadline) if deadline < MIN_TIMEOUT => {
            let why = format!("must be at least {} ms", MIN_TIMEOUT.as_millis());
            Err(Error::invalid("timeout", why))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: &'static str) -> Option<Duration> {
        let mut metadata = MetadataMap::new();
        metadata.insert("grpc-timeout", header.parse().expect("ASCII"));
        of(&metadata)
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
