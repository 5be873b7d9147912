//! How long a held request waits for its decision.

use std::{fmt, time::Duration};

use serde::Deserialize;

use crate::{InvalidValue, parse::duration};

/// Clients such as boto3 give up after 60 s, and so do many load balancers.
const MAX_WAIT: Duration = Duration::from_secs(50);

/// The time before a check's deadline that is reserved for consuming the approval and responding.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// The policy key `wait`: 0 to 50 s. With zero, a held request gets its response at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Wait(Duration);

impl Wait {
    /// The longest wait of a check that the proxy abandons after `deadline`, if it has one.
    pub fn within(self, deadline: Option<Duration>) -> Duration {
        deadline.map_or(self.0, |deadline| self.0.min(deadline.saturating_sub(DEADLINE_MARGIN)))
    }
}

/// As in a policy file.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.subsec_nanos() {
            0 => write!(f, "{}s", self.0.as_secs()),
            _ => write!(f, "{:?}", self.0),
        }
    }
}

impl TryFrom<String> for Wait {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let wait =
            Duration::try_from(duration::parse(&text).map_err(|error| error.to_string())?).ok();
        let wait = wait.filter(|wait| *wait <= MAX_WAIT).map(Self);
        wait.ok_or_else(|| "must be between 0s and 50s".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file;

    const ROUTE: &str = "[[backends.api.routes]]\naction = \"delete\"\nworkspace_id = \"w\"\n";
    const TOOL: &str = "[[backends.api.tools]]\naction = \"delete\"\nworkspace_id = \"w\"\n";

    #[test]
    fn routes_inherit_the_wait_of_their_backend_and_tools_never_wait() {
        let text = format!(
            "[actions.delete]\n[backends.api]\nmcp.path = '/mcp'\nwait = \"45s\"\n{ROUTE}request = \"PUT /a\"\n\
             {ROUTE}request = \"PUT /b\"\nwait = \"0s\"\n{ROUTE}request = \"PUT /c\"\nwait = \"50s\"\n\
             {TOOL}tool = \"t\"\n"
        );
        let policy = file::parse(&text).expect("valid");
        let waits = policy.backends().gate_rules().map(|rule| rule.wait.within(None).as_secs());
        assert_eq!(waits.collect::<Vec<_>>(), [45, 0, 50, 0]);
    }

    #[test]
    fn wait_is_refused_where_it_is_too_long_or_has_no_effect() {
        for (table, expected) in [
            (format!("{ROUTE}request = \"PUT /a\"\nwait = \"51s\""), "between 0s and 50s"),
            (format!("{ROUTE}request = \"PUT /a\"\nwait = \"-1s\""), "between 0s and 50s"),
            (format!("{TOOL}tool = \"t\"\nwait = \"5s\""), "a tool cannot wait"),
        ] {
            let errors = file::parse(&format!("[actions.delete]\n{table}\n")).expect_err("invalid");
            assert!(format!("{errors:?}").contains(expected), "{errors:?}");
        }
    }

    #[test]
    fn wait_ends_a_second_before_the_deadline() {
        let seconds = Duration::from_secs;
        for (deadline, expected) in [(55, 45), (45, 44), (2, 1), (1, 0), (0, 0)] {
            assert_eq!(Wait(seconds(45)).within(Some(seconds(deadline))), seconds(expected));
        }
    }
}
