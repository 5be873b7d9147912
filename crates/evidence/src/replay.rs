//! The states of an approval, replayed from its events.

use approval_core::approval::State;

use super::leaf::Leaf;

/// The events of one approval so far.
#[derive(Debug, Default)]
pub struct Replay {
    last: Option<(u64, uuid::Uuid, u32, State)>,
}

impl Replay {
    /// Adds the next event, at an index of the log. The error says why it cannot follow the one
    /// before.
    pub(crate) fn add(&mut self, index: u64, leaf: &Leaf<'_>) -> Result<(), String> {
        let revision = index.saturating_add(1);
        let (state, version) = match self.last {
            None => (None, 0),
            Some((before, id, ..)) if id != leaf.approval_id || before >= index => {
                return Err(format!("the event at revision {revision} does not belong here"));
            }
            Some((_, _, version, state)) => (Some(state), version),
        };
        if leaf.version != version + 1 {
            return Err(format!(
                "event {} of approval {} is missing",
                version + 1,
                leaf.approval_id
            ));
        }
        if !leaf.r#type.allows_transition(state, leaf.state) {
            let before = state.map_or("nothing", State::as_str);
            let kind = leaf.r#type.as_str();
            return Err(format!("the event {kind} at revision {revision} cannot follow {before}"));
        }
        self.last = Some((index, leaf.approval_id, leaf.version, leaf.state));
        Ok(())
    }
}
