//! Chooses the group in which a request is counted.

use approval_core::traffic::{Group, RefusalRule, TrafficOutcome};

use super::path_template::example_path;
use crate::{
    Cause, ParsedRequest, Refusal, Route, Transport, Treatment,
    read::{field_names::is_name, tool_call::ToolCall},
};

/// The method of a group of tool calls.
pub const TOOL_CALL: &str = "tools/call";

/// The method of other lines of an MCP client.
const MCP_MESSAGE: &str = "(mcp)";

/// Stands for a method or a tool whose name is not kept.
pub(super) const OTHER: &str = "(other)";

/// Methods that change nothing (RFC 9110, section 9.2.1), and Vault's `LIST`.
pub const READS: [&str; 4] = ["GET", "HEAD", "OPTIONS", "LIST"];

const MAX_METHOD_BYTES: usize = 16;

impl ParsedRequest<'_> {
    /// The group of the request, from the results of [`gating`](Self::gating).
    pub(super) fn group(
        &self,
        treatment: &Treatment,
        route: Option<&Route>,
        call: Option<&ToolCall<'_>>,
    ) -> Group {
        let (outcome, rule, route) = match treatment {
            Treatment::Ungated => (TrafficOutcome::Allowed, None, route),
            Treatment::Gated(_) => (TrafficOutcome::Held, None, route),
            Treatment::Refused(Refusal { cause: Cause::Policy, .. }) if call.is_none() => {
                (TrafficOutcome::Refused, Some(RefusalRule::Policy), self.refused_route())
            }
            Treatment::Refused(refusal) => {
                (TrafficOutcome::Refused, Some(refusal.cause.into()), route)
            }
        };
        // Start from the overflow group, because all its strings are empty.
        let mut group = Group { rule, ..Group::overflow(outcome) };
        let gate = route.and_then(|route| route.effect.gate_rule());
        if let (Some(call), None) = (call, gate) {
            let tool = self.policy.find_tool(&call.name);
            group.method = TOOL_CALL.to_owned();
            group.route = tool.map(|tool| tool.tool.clone()).unwrap_or_default();
            match tool.and_then(|tool| tool.effect.gate_rule()) {
                Some(gate) => group.action = gate.action.to_string(),
                None if tool.is_some_and(|tool| !tool.tool.contains('*')) => {}
                None if is_name(&call.name) => group.target = call.name.clone(),
                None => group.target = OTHER.to_owned(),
            }
        } else if self.request.transport == Transport::McpStdio {
            group.method = MCP_MESSAGE.to_owned();
        } else {
            group.method = self.method();
            group.route = route.map(|route| route.request.to_string()).unwrap_or_default();
            let is_wildcard = route.is_some_and(|route| route.request.is_wildcard());
            match gate {
                Some(gate) => group.action = gate.action.to_string(),
                None if rule.is_some() || is_wildcard && !self.request.is(&READS) => {
                    group.target = self.policy.path_template(&self.path);
                }
                None => {}
            }
            if route.is_some_and(Route::is_fallback) {
                group.target = self.policy.held_template(&self.path);
            }
            if let Some(method) = self.grpc_method_to_report(route) {
                group.target = method.to_owned();
            }
        }
        // A route may match the request without its body, or match the path's template. Count these
        // separately, or the report would conclude that a newer policy has added the missing route.
        if rule == Some(RefusalRule::UnlistedRoute)
            && self.request.is_read_with_body()
            && self.policy.lists(self.request.method, self.request.target)
        {
            group.rule = Some(RefusalRule::ReadWithBody);
        } else if matches!(rule, Some(RefusalRule::UnlistedRoute | RefusalRule::EncodedPath))
            && self.policy.lists(&group.method, &example_path(&group.target))
        {
            group.rule = Some(RefusalRule::LookalikePath);
        }
        group
    }

    /// Changes the group of a handshake that no route upgrades, unless it is gated or has another
    /// problem.
    pub(super) fn count_as_unlisted_websocket(&self, group: &mut Group) {
        if group.outcome == TrafficOutcome::Allowed
            || group.rule == Some(RefusalRule::UnlistedRoute)
        {
            (group.outcome, group.rule) =
                (TrafficOutcome::Refused, Some(RefusalRule::UnlistedWebsocket));
            group.target = self.policy.path_template(&self.path);
        }
    }

    fn method(&self) -> String {
        let method = self.request.method;
        let is_word = method.bytes().all(|byte| byte.is_ascii_alphabetic());
        if is_word && (1..=MAX_METHOD_BYTES).contains(&method.len()) {
            method.to_ascii_uppercase()
        } else {
            OTHER.to_owned()
        }
    }

    /// The refused route that the request matches. `None` if it only resembles one.
    fn refused_route(&self) -> Option<&Route> {
        let mut refused =
            self.routes.iter().copied().filter(|route| route.effect.refuse_rule().is_some());
        refused
            .find(|one| one.request.is_for(self.request.method) && one.request.matches(&self.path))
    }
}

impl From<Cause> for RefusalRule {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::Policy => Self::Policy,
            Cause::UnlistedRoute => Self::UnlistedRoute,
            Cause::UnlistedTool => Self::UnlistedTool,
            Cause::UnlistedGraphqlField => Self::UnlistedGraphqlField,
            Cause::AmbiguousPath => Self::AmbiguousPath,
            Cause::EncodedPath => Self::EncodedPath,
            Cause::OverridingHeader => Self::OverridingHeader,
            Cause::OverridingField => Self::OverridingField,
            Cause::IncompleteBody => Self::IncompleteBody,
            Cause::AmbiguousBody => Self::AmbiguousBody,
            Cause::InvalidOperation => Self::InvalidOperation,
            Cause::UnknownGrpcMethod | Cause::UnreadableGrpc => Self::UnreadableGrpc,
            Cause::PersistedQuery | Cause::AmbiguousGraphql => Self::AmbiguousGraphql,
        }
    }
}
