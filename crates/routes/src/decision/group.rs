//! Chooses the group in which a request is counted.

use approval_core::traffic::{Group, RefusalRule, TrafficOutcome};

use super::path_template::example_path;
use crate::{
    ParsedRequest, Refusal, Route, Transport, Treatment,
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
            Treatment::Refused(refusal) => {
                let (rule, route) = self.refusing_rule(refusal);
                (TrafficOutcome::Refused, Some(rule), route)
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
        // The path was refused, but its template matches a route. Count it as a lookalike, or the
        // report would conclude that a newer policy has added the missing route.
        if matches!(rule, Some(RefusalRule::UnlistedRoute | RefusalRule::EncodedPath))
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

    /// Repeats the checks to find the one that refused. Returns the route, too, if there is one.
    fn refusing_rule(&self, refusal: &Refusal) -> (RefusalRule, Option<&Route>) {
        let (route, body) = match self.request.transport {
            Transport::McpStdio => (None, self.check_stdio()),
            Transport::Http => {
                let route = match self.route_unless_mcp() {
                    Ok(route) => route,
                    Err(Refusal::ByPolicy(_)) => {
                        return (RefusalRule::Policy, self.refused_route());
                    }
                    Err(_) if self.path.segments.is_none() => {
                        return (RefusalRule::AmbiguousPath, None);
                    }
                    Err(Refusal::Unlisted(_))
                        if self.request.is_read_with_body()
                            && self.policy.lists(self.request.method, self.request.target) =>
                    {
                        return (RefusalRule::ReadWithBody, None);
                    }
                    Err(Refusal::Unlisted(_)) => return (RefusalRule::UnlistedRoute, None),
                    Err(_) => return (RefusalRule::EncodedPath, None),
                };
                if self.request.check_headers().is_err() {
                    return (RefusalRule::OverridingHeader, route);
                }
                let Ok(is_on_gated_path) = self.check_fields() else {
                    return (RefusalRule::OverridingField, route);
                };
                (route, self.check_body(route, is_on_gated_path))
            }
        };
        let gate = route.and_then(|route| route.effect.gate_rule());
        let rule = match refusal {
            Refusal::Incomplete(_) => RefusalRule::IncompleteBody,
            Refusal::Unlisted(_) => RefusalRule::UnlistedTool,
            Refusal::ByPolicy(_) => RefusalRule::Policy,
            Refusal::Invalid(_) if gate.is_some_and(|gate| self.grpc_message(gate).is_err()) => {
                RefusalRule::UnreadableGrpc
            }
            Refusal::Invalid(_) if body.is_err() => RefusalRule::AmbiguousBody,
            Refusal::Invalid(_) => RefusalRule::InvalidOperation,
        };
        (rule, route)
    }
}
