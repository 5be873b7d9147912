//! A stop before it is created.

use approval_api::names::{Namespace, OnBehalfOf, Text, WorkspaceId};
use approval_core::approval::stop::Stop;
use approval_engine::auth::Caller;
use jiff::Timestamp;
use uuid::Uuid;

use crate::proto::fields::FieldParser;

/// The target of a new stop. The API and the page both get one from [`Self::parse`].
pub struct NewStop {
    namespace: Namespace,
    workspace_id: WorkspaceId,
    requester: Option<OnBehalfOf>,
}

impl NewStop {
    /// `namespace` is `None` if it was invalid, and an empty `workspace` or `requester` means all.
    pub fn parse(
        fields: &mut FieldParser,
        namespace: Option<Namespace>,
        workspace: &str,
        requester: &str,
    ) -> Option<Self> {
        let workspace = fields.optional("workspace_id", workspace, |id| WorkspaceId::parse(id));
        let requester = fields.optional("requester", requester, |name| OnBehalfOf::parse(name));
        Some(Self {
            namespace: namespace?,
            workspace_id: workspace?.unwrap_or_else(WorkspaceId::wildcard),
            requester: requester?,
        })
    }

    /// The caller's stop, without its reason. The database sets its time.
    pub(super) fn by(self, caller: &Caller) -> Stop {
        let Self { namespace, workspace_id, requester } = self;
        Stop {
            id: Uuid::new_v4(),
            namespace,
            workspace_id,
            requester,
            aliases: Vec::new(),
            people: Vec::new(),
            users: Vec::new(),
            reason: Text::empty(),
            stopped_by: caller.principal().clone(),
            stopped_by_alias: caller.actor().alias,
            stop_time: Timestamp::now(),
            is_resumed: false,
            is_merged: false,
        }
        .with_names_from(caller.policy().people())
    }
}
