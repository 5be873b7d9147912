//! Shortcuts to the subject of an event.

use super::{Approval, Event, event::Subject};

impl Event {
    /// The approval as of this event. `None` if the event is about something else, such as a stop.
    pub fn approval(&self) -> Option<&Approval> {
        match &self.subject {
            Some(Subject::Approval(approval)) => Some(approval),
            _ => None,
        }
    }
}
