//! Examples for the planner's tests.

use approval_api::names::{Namespace, Principal, Text, WorkspaceId};
use approval_core::{approval::stop::StopEvent, test_util::example_principal};
use approval_service::extension::deliveries::{MessageAddress, Position};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    source::Source,
    state::{State, Trigger, Unsent},
};
use crate::channels::Capabilities;

pub(super) const MAIL: Capabilities =
    Capabilities { is_chat: false, edits: false, clears: false, is_direct: false };
pub(super) const PHONE: Capabilities = Capabilities { clears: true, ..MAIL };
pub(super) const CHAT: Capabilities = Capabilities { is_chat: true, ..MAIL };
pub(super) const APP: Capabilities = Capabilities { edits: true, ..CHAT };

pub(super) fn stop() -> StopEvent {
    StopEvent {
        stop_id: Uuid::nil(),
        workspace_id: WorkspaceId::wildcard(),
        requester: None,
        aliases: Vec::new(),
        is_merged: false,
        reason: Text::parse("a restore").unwrap(),
        resumes: false,
        actor: Principal::parse("database:owner").unwrap(),
        actor_alias: None,
        passkeys: Vec::new(),
        time: Timestamp::UNIX_EPOCH,
    }
}

pub(super) fn add_stop(state: &mut State) {
    let after = Position { revision: 0, tag: 0 };
    let source = Source { namespace: Namespace::default_namespace(), after, erasures: 0 };
    state.stops.push(source, &stop());
}

/// A new request of ordinary severity.
pub(super) fn unsent() -> Unsent {
    Unsent {
        namespace: Namespace::default_namespace(),
        is_pending: true,
        is_severe: false,
        trigger: Trigger { revision: 1, is_reminder: false },
        requested_by: example_principal("backend"),
        on_behalf_of: None,
        route: None,
    }
}

pub(super) fn address() -> MessageAddress {
    MessageAddress { channel: "C1".to_owned(), id: "1.0".to_owned() }
}
