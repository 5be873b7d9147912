//! What a subscriber asks for.

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto::{EventType, WatchApprovalsRequest, WatchStart},
};
use approval_core::error::Error;

use super::memory::FilterMemory;
use crate::proto::fields::FieldParser;

/// The events to send, and where to start. Empty lists match everything.
pub struct WatchQuery {
    pub(super) namespace: Namespace,
    pub(super) workspaces: Vec<WorkspaceId>,
    pub(super) include_descendants: bool,
    pub(super) types: Vec<EventType>,
    pub(super) from: WatchStart,
    /// Decoded only after the caller's permissions are checked. Empty if `from` applies.
    pub(super) after_cursor: String,
    pub(super) memory: FilterMemory,
}

impl WatchQuery {
    /// All events after a cursor, or from now on if it is empty.
    pub fn after(namespace: Namespace, after_cursor: String) -> Self {
        Self {
            namespace,
            workspaces: Vec::new(),
            include_descendants: false,
            types: Vec::new(),
            from: WatchStart::Unspecified,
            after_cursor,
            memory: FilterMemory::UNCOUNTED,
        }
    }

    pub(super) fn parse(
        request: WatchApprovalsRequest,
        memory: FilterMemory,
    ) -> Result<Self, Error> {
        FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let workspaces = fields.workspace_filter(&request.workspace_ids);
            let types = event_types(fields, &request.event_types);
            let from = match WatchStart::try_from(request.start) {
                Ok(WatchStart::Unspecified) => Ok(WatchStart::Unspecified),
                Ok(start) if request.after_cursor.is_empty() => Ok(start),
                Ok(_) => Err("must be unset with after_cursor"),
                Err(_) => Err("is not a valid WatchStart"),
            };
            let from = fields.check("start", from);
            Some(Self {
                namespace: namespace?,
                workspaces: workspaces?,
                include_descendants: request.include_descendants,
                types: types?,
                from: from?,
                after_cursor: request.after_cursor,
                memory,
            })
        })
    }
}

fn event_types(fields: &mut FieldParser, types: &[i32]) -> Option<Vec<EventType>> {
    fields.check_enum_count("event_types", types)?;
    let parsed = types.iter().map(|number| match EventType::try_from(*number) {
        Ok(EventType::Unspecified) | Err(_) => {
            Err(format!("contains {number}, which is not a valid event type"))
        }
        Ok(EventType::PasskeyRegistered) => {
            Err("contains PASSKEY_REGISTERED, which only webhooks receive".to_owned())
        }
        Ok(known) => Ok(known),
    });
    fields.check("event_types", parsed.collect())
}
