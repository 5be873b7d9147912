//! Takes a parsed request through the stages `matching`, `check` and `build`.

use crate::{
    Cause, Effect, ParsedRequest, Refusal, Route, Transport, Treatment,
    build::request_parts::RequestParts,
    check, grpc, matching,
    read::{call::Call, tool_call::ToolCall},
};

/// The treatment, plus the route and the tool call if they were found before any refusal.
pub(crate) fn gating<'a>(
    parsed: &'a ParsedRequest<'_>,
) -> (Treatment, Option<&'a Route>, Option<ToolCall<'a>>) {
    let (route, checked) = match parsed.request.transport {
        Transport::Http => match matching::route_unless_mcp(parsed) {
            Ok(route) => (route, check::http(parsed, route)),
            Err(refusal) => (None, Err(refusal)),
        },
        Transport::McpStdio => (None, check::stdio(parsed)),
    };
    let call = match checked {
        Ok(call) => call,
        Err(refusal) => return (Treatment::Refused(refusal), route, None),
    };
    (treatment(parsed, route, call.as_ref()).unwrap_or_else(Treatment::Refused), route, call)
}

/// Holds the request if its route or its tool is gated.
fn treatment(
    parsed: &ParsedRequest<'_>,
    route: Option<&Route>,
    call: Option<&ToolCall<'_>>,
) -> Result<Treatment, Refusal> {
    let tool = call.map(|call| matching::find_tool(parsed, &call.name)).transpose()?;
    // Only a request to an MCP server gets here without a route.
    let effects = (route.map(|route| &route.effect), tool.map(|tool| &tool.effect));
    let (rule, template, call) = match effects {
        (Some(Effect::Refuse(rule)), _) | (_, Some(Effect::Refuse(rule))) => {
            return Err(rule.refusal());
        }
        (Some(Effect::Allow) | None, Some(Effect::Allow) | None) => {
            return Ok(Treatment::Ungated);
        }
        (Some(Effect::Gate(rule)), Some(Effect::Allow) | None) => {
            (rule, route.map(|route| &route.request), None)
        }
        (Some(Effect::Allow) | None, Some(Effect::Gate(rule))) => {
            (rule, None, call.map(Call::of_tool))
        }
        (Some(Effect::Gate(_)), Some(Effect::Gate(_))) => {
            // A tool call is JSON, so it cannot be a gRPC message.
            let is_grpc = parsed.request.is_protobuf_call();
            let cause = if is_grpc { Cause::UnreadableGrpc } else { Cause::InvalidOperation };
            return Err(Refusal::new(cause, "the request matches two different operations"));
        }
    };

    let fields_in = |path| template.map(|template| template.fields(path)).unwrap_or_default();
    let fields = fields_in(&parsed.path);
    let decoded_path = parsed.path.other_readings.last().map(fields_in);
    let message = if template.is_some() { grpc::message(parsed, rule)? } else { None };
    let decoded = message.as_ref().map(grpc::Message::body);
    let body = decoded.as_ref().unwrap_or(&parsed.body);
    let call = call.as_ref();
    let parts = RequestParts::new(parsed.request, &fields, body, call);

    let rival = template.and_then(|template| matching::rival_gate(parsed, template));
    let operation = rule.operation(&parts, decoded_path.as_deref(), rival, call, parsed.settings);
    let gated = operation.map_err(|why| Refusal::new(Cause::InvalidOperation, why))?;
    Ok(Treatment::Gated(Box::new(gated)))
}
