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
    BodySent, Cause, ClientRequest, Effect, GatedRequest, HttpRequest, ParsedRequest, Refusal,
    Settings, Treatment,
    backend::{Backend, Mode},
    matching, stages,
};

pub(crate) mod enforced;
mod graphql;
mod group;
mod grpc_method;
mod path_template;

/// Tells a backend how to handle a request. A stop can still refuse a request that would pass.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// The request passes.
    Allow(Upgrade),
    /// The request passes only with the gate's permission, and never opens a WebSocket.
    Gate(Box<GatedRequest>),
    Refuse(Refusal),
    /// The request passes, but only because the backend is in observe mode.
    Observe(Waived, Upgrade),
}

/// The decision that enforce mode would have made for an observed request.
#[derive(Clone, Debug, PartialEq)]
pub enum Waived {
    Gate(Box<GatedRequest>),
    Refuse(Refusal),
}

/// Whether a request that passes may switch to another protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Upgrade {
    /// The request passes as a plain request, even if it is a handshake.
    #[default]
    Forbidden,
    WebSocket,
}

/// The kind of call in a request, which decides what response its sender understands.
#[derive(Clone, Debug, PartialEq)]
pub enum CallKind {
    /// HTTP or gRPC.
    Plain,
    Graphql,
    Tool(ClientRequest),
}

/// A request that a backend has decided.
#[derive(Clone, Debug, PartialEq)]
pub struct Routed {
    pub decision: Decision,
    pub kind: CallKind,
    /// The group in which the request is counted. Its outcome is that of the decision, until the
    /// gate or a stop changes it.
    pub group: Group,
}

impl Decision {
    /// Returns the request's treatment, which is the same in observe and enforce mode.
    pub fn to_treatment(&self) -> Treatment {
        match self.clone() {
            Self::Allow(_) => Treatment::Ungated,
            Self::Gate(gated) | Self::Observe(Waived::Gate(gated), _) => Treatment::Gated(gated),
            Self::Refuse(refusal) | Self::Observe(Waived::Refuse(refusal), _) => {
                Treatment::Refused(refusal)
            }
        }
    }

    pub fn is_waived(&self) -> bool {
        matches!(self, Self::Observe(..))
    }

    pub fn may_upgrade(&self) -> bool {
        matches!(self, Self::Allow(Upgrade::WebSocket) | Self::Observe(_, Upgrade::WebSocket))
    }
}

impl Backend {
    /// Decides a request. In observe mode, a request that could be interpreted as an enforced route
    /// or tool is treated as in enforce mode.
    pub fn decide(&self, request: &HttpRequest<'_>, settings: &Settings) -> Routed {
        let (routed, _) = self.route(&self.routes.parse(request, settings));
        routed
    }

    /// Decides a gRPC call before its body has arrived, so that a stream can start. The decision
    /// is never [`Decision::Gate`]. `None`: the decision needs the body.
    pub fn decide_by_headers(
        &self,
        request: &HttpRequest<'_>,
        settings: &Settings,
    ) -> Option<Routed> {
        if !request.is_protobuf_call() {
            return None;
        }

        let request = HttpRequest { body: &[], sent: BodySent::HeadersOnly, ..*request };
        let parsed = self.routes.parse(&request, settings);
        let (mut routed, effect) = self.route(&parsed);

        match &routed.decision {
            Decision::Gate(_)
            | Decision::Observe(Waived::Gate(_), _)
            | Decision::Refuse(Refusal { cause: Cause::IncompleteBody, .. }) => None,
            // Only descriptors say whether a method is a client stream. Without them, waiting for
            // the body could block a stream, so observe mode lets a gated call pass now.
            Decision::Observe(Waived::Refuse(Refusal { cause: Cause::IncompleteBody, .. }), _) => {
                let is_gated = matches!(effect, Some(Effect::Gate(_)));
                if !is_gated || self.routes.descriptors.is_some() {
                    return None;
                }
                routed.group.outcome = TrafficOutcome::WouldHold;
                routed.group.rule = None;
                Some(routed)
            }
            Decision::Allow(_) | Decision::Refuse(_) | Decision::Observe(Waived::Refuse(_), _) => {
                Some(routed)
            }
        }
    }

    /// Routes a request, and also returns the effect of the route or the GraphQL rule that has
    /// matched.
    fn route<'a>(&self, parsed: &'a ParsedRequest<'_>) -> (Routed, Option<&'a Effect>) {
        let (treatment, mut group, kind, effect) = match crate::graphql::judge(parsed) {
            Some(judgement) => {
                let group = judgement.group();
                let kind =
                    if judgement.is_graphql_client { CallKind::Graphql } else { CallKind::Plain };
                (judgement.treatment, group, kind, judgement.rule.map(|rule| &rule.effect))
            }
            None => {
                let (treatment, route, call) = stages::gating(parsed);
                let group = group::choose(parsed, &treatment, route, call.as_ref());
                let kind = call.map_or(CallKind::Plain, |call| CallKind::Tool(call.client));
                (treatment, group, kind, route.map(|route| &route.effect))
            }
        };

        let mut upgrade = Upgrade::Forbidden;
        if parsed.request.is_websocket_handshake() {
            let is_listed =
                treatment == Treatment::Ungated && matching::has_websocket_route(parsed);
            // Messages on a socket could reach any route, also an enforced one.
            let enforces_nothing = self.mode == Mode::Observe && self.enforced.is_none();
            if is_listed || enforces_nothing {
                upgrade = Upgrade::WebSocket;
            }
            if !is_listed {
                group::count_as_unlisted_websocket(parsed, &mut group);
            }
        }

        let decision = match treatment {
            Treatment::Ungated => Decision::Allow(upgrade),
            Treatment::Gated(gated) => match self.mode_for(parsed) {
                Mode::Enforce => Decision::Gate(gated),
                Mode::Observe => Decision::Observe(Waived::Gate(gated), upgrade),
            },
            Treatment::Refused(refusal) => match self.mode_for(parsed) {
                Mode::Enforce => Decision::Refuse(refusal),
                Mode::Observe => Decision::Observe(Waived::Refuse(refusal), upgrade),
            },
        };

        if decision.is_waived() || decision.may_upgrade() {
            group.outcome = group.outcome.waived();
        }
        (Routed { decision, kind, group }, effect)
    }

    /// The backend's mode, unless the request could reach a route or tool with `enforce = true`.
    fn mode_for(&self, parsed: &ParsedRequest<'_>) -> Mode {
        if self.mode == Mode::Observe
            && let Some(routes) = &self.enforced
            && enforced::may_reach_gate(&routes.parse(parsed.request, parsed.settings))
        {
            return Mode::Enforce;
        }
        self.mode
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
        if is_shared { WorkspaceId::parse(first).ok() } else { None }
    }
}
