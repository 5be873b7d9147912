//! Chooses the group in which a request is counted.

use approval_core::traffic::{Group, RefusalRule, TrafficOutcome};

use super::{grpc_method, path_template::example_path};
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

/// The group of the request, from the results of [`gating`](crate::stages::gating).
pub(super) fn choose(
    parsed: &ParsedRequest<'_>,
    treatment: &Treatment,
    route: Option<&Route>,
    call: Option<&ToolCall<'_>>,
) -> Group {
    let (outcome, rule, route) = match treatment {
        Treatment::Ungated => (TrafficOutcome::Allowed, None, route),
        Treatment::Gated(_) => (TrafficOutcome::Held, None, route),
        Treatment::Refused(Refusal { cause: Cause::Policy, .. }) if call.is_none() => {
            (TrafficOutcome::Refused, Some(RefusalRule::Policy), refused_route(parsed))
        }
        Treatment::Refused(refusal) => (TrafficOutcome::Refused, Some(refusal.cause.into()), route),
    };

    // Start from the overflow group, because all its strings are empty.
    let mut group = Group { rule, ..Group::overflow(outcome) };
    let gate = route.and_then(|route| route.effect.gate_rule());
    if let (Some(call), None) = (call, gate) {
        describe_tool_call(parsed, call, &mut group);
    } else if parsed.request.transport == Transport::McpStdio {
        group.method = MCP_MESSAGE.to_owned();
    } else {
        describe_http_request(parsed, route, &mut group);
    }

    // A route may match the request without its body, or match the path's template. Count these
    // separately, or the report would conclude that a newer policy has added the missing route.
    if rule == Some(RefusalRule::UnlistedRoute)
        && parsed.request.is_read_with_body()
        && parsed.policy.lists(parsed.request.method, parsed.request.target)
    {
        group.rule = Some(RefusalRule::ReadWithBody);
    } else if matches!(rule, Some(RefusalRule::UnlistedRoute | RefusalRule::EncodedPath))
        && parsed.policy.lists(&group.method, &example_path(&group.target))
    {
        group.rule = Some(RefusalRule::LookalikePath);
    }

    group
}

fn describe_tool_call(parsed: &ParsedRequest<'_>, call: &ToolCall<'_>, group: &mut Group) {
    let tool = parsed.policy.find_tool(&call.name);
    group.method = TOOL_CALL.to_owned();
    group.route = tool.map(|tool| tool.tool.clone()).unwrap_or_default();
    match tool.and_then(|tool| tool.effect.gate_rule()) {
        Some(gate) => group.action = gate.action.to_string(),
        None if tool.is_some_and(|tool| !tool.tool.contains('*')) => {}
        None if is_name(&call.name) => group.target = call.name.clone(),
        None => group.target = OTHER.to_owned(),
    }
}

fn describe_http_request(parsed: &ParsedRequest<'_>, route: Option<&Route>, group: &mut Group) {
    group.method = method_name(parsed);
    group.route = route.map(|route| route.request.to_string()).unwrap_or_default();

    let is_wildcard = route.is_some_and(|route| route.request.is_wildcard());
    match route.and_then(|route| route.effect.gate_rule()) {
        Some(gate) => group.action = gate.action.to_string(),
        None if group.rule.is_some() || is_wildcard && !parsed.request.is(&READS) => {
            group.target = parsed.policy.path_template(&parsed.path);
        }
        None => {}
    }

    if route.is_some_and(Route::is_fallback) {
        group.target = parsed.policy.held_template(&parsed.path);
    }
    if let Some(method) = grpc_method::to_report(parsed, route) {
        group.target = method.to_owned();
    }
}

/// Changes the group of a handshake that no route upgrades, unless it is gated or has another
/// problem.
pub(super) fn count_as_unlisted_websocket(parsed: &ParsedRequest<'_>, group: &mut Group) {
    if group.outcome == TrafficOutcome::Allowed || group.rule == Some(RefusalRule::UnlistedRoute) {
        (group.outcome, group.rule) =
            (TrafficOutcome::Refused, Some(RefusalRule::UnlistedWebsocket));
        group.target = parsed.policy.path_template(&parsed.path);
    }
}

fn method_name(parsed: &ParsedRequest<'_>) -> String {
    let method = parsed.request.method;
    let is_word = method.bytes().all(|byte| byte.is_ascii_alphabetic());
    if is_word && (1..=MAX_METHOD_BYTES).contains(&method.len()) {
        method.to_ascii_uppercase()
    } else {
        OTHER.to_owned()
    }
}

/// The refused route that the request matches. `None` if it only resembles one.
fn refused_route<'a>(parsed: &'a ParsedRequest<'_>) -> Option<&'a Route> {
    let mut refused =
        parsed.routes.iter().copied().filter(|route| route.effect.refuse_rule().is_some());
    refused
        .find(|one| one.request.is_for(parsed.request.method) && one.request.matches(&parsed.path))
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
