//! Converts the durations that a peer has sent.

use std::time::Duration;

/// About 10,000 years, as in `google/protobuf/duration.proto`.
const MAX_SECONDS: u64 = 315_576_000_000;

const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// Returns `None` if the duration is negative, or a field is outside the range that protobuf
/// defines. Use this instead of `try_from`, which calculates with the fields without checking them.
pub fn checked_duration(duration: prost_types::Duration) -> Option<Duration> {
    let seconds = u64::try_from(duration.seconds).ok().filter(|seconds| *seconds <= MAX_SECONDS)?;
    let nanos = u32::try_from(duration.nanos).ok().filter(|nanos| *nanos < NANOS_PER_SECOND)?;
    Some(Duration::new(seconds, nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_must_be_in_its_range() {
        let convert = |seconds, nanos| checked_duration(prost_types::Duration { seconds, nanos });
        assert_eq!(
            convert(315_576_000_000, 999_999_999),
            Some(Duration::new(MAX_SECONDS, 999_999_999))
        );
        for (seconds, nanos) in [(-1, 0), (315_576_000_001, 0), (1, -1), (0, 1_000_000_000)] {
            assert_eq!(convert(seconds, nanos), None);
        }
    }
}
