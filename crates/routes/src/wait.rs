//! How long a held request waits for its decision.

use std::{fmt, time::Duration};

use jiff::SignedDuration;

use crate::InvalidValue;

/// Clients such as boto3 give up after 60 s, and so do many load balancers.
const MAX_WAIT: Duration = Duration::from_secs(50);

/// The time before a check's deadline that is reserved for consuming the approval and responding.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// The policy key `wait`: 0 to 50 s. With zero, a held request gets its response at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wait(Duration);

impl Wait {
    /// The longest wait of a check that the proxy abandons after `deadline`, if it has one.
    pub fn within(self, deadline: Option<Duration>) -> Duration {
        deadline.map_or(self.0, |deadline| self.0.min(deadline.saturating_sub(DEADLINE_MARGIN)))
    }
}

/// Formats the wait as in a policy file.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.subsec_nanos() {
            0 => write!(f, "{}s", self.0.as_secs()),
            _ => write!(f, "{:?}", self.0),
        }
    }
}

impl TryFrom<SignedDuration> for Wait {
    type Error = InvalidValue;

    fn try_from(duration: SignedDuration) -> Result<Self, InvalidValue> {
        match Duration::try_from(duration) {
            Ok(wait) if wait <= MAX_WAIT => Ok(Self(wait)),
            Ok(_) | Err(_) => Err("must be between 0s and 50s".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_ends_a_second_before_the_deadline() {
        let seconds = Duration::from_secs;
        for (deadline, expected) in [(55, 45), (45, 44), (2, 1), (1, 0), (0, 0)] {
            assert_eq!(Wait(seconds(45)).within(Some(seconds(deadline))), seconds(expected));
        }
    }
}
