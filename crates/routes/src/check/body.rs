//! A body that can affect the decision must be complete and unambiguous.

use crate::{
    BodySent, Cause, GateRule, ParsedRequest, Refusal, Route, grpc,
    read::{
        body::{Body, BodyKind},
        tool_call::{McpMessage, ToolCall},
    },
};

/// Checks the parts of the body that can matter. Returns its tool call.
pub(crate) fn check_body<'a>(
    parsed: &'a ParsedRequest<'_>,
    route: Option<&Route>,
    is_on_gated_path: bool,
) -> Result<Option<ToolCall<'a>>, Refusal> {
    let ParsedRequest { policy, request, body, .. } = parsed;
    let has_tools = !policy.tools.is_empty();
    let is_post = request.is(&["POST"]);
    let is_mcp_message = parsed.is_for_mcp && is_post;
    // Whether the body can name a method or call a tool. A tool can be called on any path.
    let can_select_operation = match body.kind {
        BodyKind::Empty | BodyKind::Other => false,
        BodyKind::Form | BodyKind::Multipart => is_on_gated_path,
        BodyKind::Json => is_post && (is_on_gated_path || has_tools),
        BodyKind::Mixed => true,
    };

    let gate = route.and_then(|route| route.effect.gate_rule());
    if gate.is_some() {
        // Only validates the gRPC call, if it is one. `treatment` decodes the message.
        grpc::check_call(parsed)?;
    }

    if gate.is_some() || is_mcp_message {
        let policy_reads_body = is_mcp_message || gate.is_some_and(GateRule::reads_body);
        body.check_complete(request.sent, policy_reads_body)?;
    } else if can_select_operation {
        let why = if is_on_gated_path {
            "a held route, such as a wildcard, also matches its path, and a field such as \
             _method could select that route"
        } else {
            "its body could name a held route or tool"
        };
        body.check_complete(request.sent, false).map_err(|Refusal { cause, message }| {
            Refusal::new(cause, format!("{message}. This request is not held, but {why}"))
        })?;
    }

    // On a gated route, invalid JSON is refused, because its secrets could not be hidden from
    // approvers. A compressed body is exempt, because approvers see only its hash.
    let is_shown_json = gate.is_some()
        && body.kind == BodyKind::Json
        && request.header("content-encoding").is_none();
    let json = if has_tools { body.json } else { None };
    let message = match body.error {
        Some(why) if (can_select_operation || is_shown_json) && !is_mcp_message => {
            Err(why.to_owned())
        }
        _ if is_mcp_message => McpMessage::parse(json),
        _ => McpMessage::find(json),
    };
    let call = message.and_then(|message| policy.check_message(message));

    let is_json_in_grpc = gate.is_some() && request.is_protobuf_call() && json.is_some();
    let cause = if is_json_in_grpc { Cause::UnreadableGrpc } else { Cause::AmbiguousBody };
    call.map_err(|why| Refusal::new(cause, format!("the body {why}")))
}

impl Body<'_> {
    /// Refuses a partial body. [`BodySent::NoBody`] can pass, because the backend gets no body
    /// either, but not if the policy reads the body.
    pub(crate) fn check_complete(
        &self,
        sent: BodySent,
        policy_reads_body: bool,
    ) -> Result<(), Refusal> {
        let why = match sent {
            BodySent::NoBody | BodySent::HeadersOnly if policy_reads_body => {
                "the policy reads the body, but the proxy did not send it: Envoy and Traefik can"
            }
            BodySent::HeadersOnly => {
                "the proxy must send the body, as Envoy and Traefik can, or drop it and set X-No-Body"
            }
            _ if self.is_complete => return Ok(()),
            _ => {
                if let Some(limit) = self.reached_limit {
                    return Err(Refusal::new(
                        Cause::IncompleteBody,
                        format!(
                            "the authority needs the complete body, but reads at most {limit} bytes \
                         (proxy.max_body_bytes)"
                        ),
                    ));
                }
                "the authority needs the complete body, but it is truncated or has no \
                 Content-Length"
            }
        };
        Err(Refusal::new(Cause::IncompleteBody, why))
    }
}
