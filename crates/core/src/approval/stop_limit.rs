//! Limits each principal's stops, because every server keeps them in memory.
//!
//! At the limit, a principal can still stop everything that its role covers.

use approval_api::names::WorkspaceId;

use super::stop::Stop;
use crate::error::Error;

/// The maximum number of active stops of one principal in one namespace.
pub const MAX_ACTIVE_STOPS: u32 = 1_000;

/// The existing stops that a new stop depends on. Read them under the log's lock.
#[derive(Clone, Debug, Default)]
pub struct ExistingStops {
    /// The namespace's permanent stop, or else the principal's active stop with the same workspace
    /// and requester. Among several, one with the same reason and people is preferred.
    pub similar: Option<Stop>,
    /// The principal's active stops in the namespace, including those that its moves created.
    pub active_count: u32,
}

/// How a call gets its stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopOutcome {
    Create,
    /// An active stop already has the same effect.
    Reuse(Box<Stop>),
}

impl ExistingStops {
    /// Decides a call to create `new`. `role_roots` are the roots of the caller's role, and empty
    /// if the role covers the whole namespace.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if the namespace was erased, and [`Error::TooManyStops`] at the limit.
    pub fn decide(self, new: &Stop, role_roots: &[WorkspaceId]) -> Result<StopOutcome, Error> {
        let is_at_limit = self.active_count >= MAX_ACTIVE_STOPS;
        let is_widest = new.requester.is_none()
            && (new.is_everywhere() || role_roots.contains(&new.workspace_id));

        match self.similar {
            Some(similar) if similar.is_permanent() && !new.is_permanent() => {
                Err(Error::stopped(&similar))
            }
            // The response to an earlier call may have been lost.
            Some(similar) if similar.is_permanent() || is_repeat(new, &similar) => {
                Ok(StopOutcome::Reuse(Box::new(similar)))
            }
            _ if !is_at_limit || new.is_permanent() => Ok(StopOutcome::Create),
            _ if !is_widest => Err(Error::TooManyStops { limit: MAX_ACTIVE_STOPS }),
            // Otherwise each new reason would add a stop beyond the limit.
            Some(similar) => Ok(StopOutcome::Reuse(Box::new(similar))),
            None => Ok(StopOutcome::Create),
        }
    }
}

/// A call is no repeat if the policy has gained names that the earlier stop would not keep.
fn is_repeat(new: &Stop, similar: &Stop) -> bool {
    similar.reason == new.reason && new.people.iter().all(|one| similar.people.contains(one))
}

/// Whether a resume must wait, because the stop's creator has too many unswept, resumed stops.
///
/// Servers keep those in memory too, and a loop can stop and resume faster than they are swept.
/// Delaying the resume bounds that loop without ever refusing a stop.
pub fn has_sweep_backlog<'a>(stop: &Stop, unswept: impl IntoIterator<Item = &'a Stop>) -> bool {
    let backlog = unswept
        .into_iter()
        .filter(|other| other.is_resumed && other.stopped_by == stop.stopped_by)
        .count();

    !stop.is_resumed && backlog >= MAX_ACTIVE_STOPS as usize
}
