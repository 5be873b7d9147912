//! Stage 5: a backend's decision about a request, in enforce mode and in observe mode.
//!
//! An observed backend makes the same decision as any other. [`Backend::decide`] also says whether
//! that decision takes effect, and under which [`Group`] it is counted.

use approval_api::names::WorkspaceId;
use approval_core::traffic::{Group, TrafficOutcome};

pub use self::{
    graphql::GRAPHQL,
    group::{READS, TOOL_CALL},
    path_template::{ID, example_path},
};
use crate::{
    BodySent, Cause, ClientRequest, HttpRequest, Refusal, Settings, Treatment,
    backend::{Backend, Mode},
    matching, stages,
};

pub(crate) mod enforced;
mod graphql;
mod group;
mod grpc_method;
mod path_template;

/// What a backend does with a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The same in both modes.
    pub treatment: Treatment,
    /// For a tool call: the data for a response to the MCP client, such as the JSON-RPC id.
    pub client: Option<ClientRequest>,
    /// Whether the sender expects a GraphQL response.
    pub is_graphql: bool,
    /// Whether the request is allowed even though it is gated or refused, unless a stop applies.
    pub is_waived: bool,
    /// Whether it is a WebSocket handshake whose upgrade is allowed, unless a stop applies.
    /// Otherwise an allowed request passes as a plain one.
    pub may_upgrade: bool,
    /// Its outcome is that of the treatment, until the gate or a stop changes it.
    pub group: Group,
}

impl Backend {
    /// Decides a request. In observe mode, a request that could be interpreted as an enforced route
    /// or tool is treated as in enforce mode.
    pub fn decide(&self, request: &HttpRequest<'_>, settings: &Settings) -> Decision {
        let parsed = self.routes.parse(request, settings);
        let (treatment, mut group, client, is_graphql) = match crate::graphql::judge(&parsed) {
            Some(judgement) => {
                let group = judgement.group();
                (judgement.treatment, group, None, judgement.is_graphql_client)
            }
            None => {
                let (treatment, route, call) = stages::gating(&parsed);
                let group = group::choose(&parsed, &treatment, route, call.as_ref());
                (treatment, group, call.map(|call| call.client), false)
            }
        };
        let is_waived = match (self.mode, &treatment) {
            (Mode::Enforce, _) | (Mode::Observe, Treatment::Ungated) => false,
            (Mode::Observe, Treatment::Gated(_) | Treatment::Refused(_)) => {
                let enforced = self.enforced.as_ref();
                !enforced.is_some_and(|routes| {
                    enforced::may_reach_gate(&routes.parse(request, settings))
                })
            }
        };
        let mut may_upgrade = false;
        if request.is_websocket_handshake() {
            let is_listed =
                treatment == Treatment::Ungated && matching::has_websocket_route(&parsed);
            // Messages on a socket could reach any route, also an enforced one.
            may_upgrade = is_listed || self.mode == Mode::Observe && self.enforced.is_none();
            if !is_listed {
                group::count_as_unlisted_websocket(&parsed, &mut group);
            }
        }
        if is_waived || may_upgrade {
            group.outcome = group.outcome.waived();
        }
        Decision { treatment, client, is_graphql, is_waived, may_upgrade, group }
    }

    /// Decides a gRPC call before its body has arrived, so that a stream can start. The treatment
    /// is never [`Treatment::Gated`]. `None`: the decision needs the body.
    pub fn decide_by_headers(
        &self,
        request: &HttpRequest<'_>,
        settings: &Settings,
    ) -> Option<Decision> {
        if !request.is_protobuf_call() {
            return None;
        }
        let request = HttpRequest { body: &[], sent: BodySent::HeadersOnly, ..*request };
        let mut decision = self.decide(&request, settings);
        match &decision.treatment {
            Treatment::Gated(_) => None,
            // Only descriptors say whether a method is a client stream. Without them, waiting for
            // the body could block a stream, so observe mode lets a gated call pass now.
            Treatment::Refused(Refusal { cause: Cause::IncompleteBody, .. }) => {
                let is_gated = !decision.group.action.is_empty();
                let passes = is_gated && decision.is_waived && self.routes.descriptors.is_none();
                if !passes {
                    return None;
                }
                decision.group.outcome = TrafficOutcome::WouldHold;
                decision.group.rule = None;
                Some(decision)
            }
            Treatment::Ungated | Treatment::Refused(_) => Some(decision),
        }
    }

    /// The warning for the operator about a backend in observe mode.
    pub fn observed_warning(&self) -> String {
        let except = match self.routes.enforced_count() {
            0 => String::new(),
            count => format!(", except for the routes and tools with enforce = true ({count})"),
        };
        let name = self.name.as_str();
        format!(
            "the backend {name} is only observed: its requests pass without an approval{except}"
        )
    }

    /// The workspace of all its gated routes and tools, or its name if it has none yet. `None`:
    /// they have several, or take them from the request.
    pub fn only_workspace(&self) -> Option<WorkspaceId> {
        let mut workspaces = self.routes.gate_rules().map(|rule| rule.workspace_id.constant());
        let first = workspaces.next().unwrap_or(Some(self.name.as_str()))?;
        let is_shared = workspaces.all(|other| other == Some(first));
        WorkspaceId::parse(first).ok().filter(|_| is_shared)
    }
}
