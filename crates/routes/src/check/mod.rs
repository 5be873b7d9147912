//! Stage 3: refuses a request in which a backend may find another operation than its route's.

use crate::{
    Cause, ParsedRequest, Refusal, Route,
    read::{
        stdio::one_message,
        tool_call::{McpMessage, ToolCall},
    },
};

pub(crate) mod body;
pub(crate) mod overrides;

/// Checks that the request is unambiguous. Returns its tool call.
pub(crate) fn http<'a>(
    parsed: &'a ParsedRequest<'_>,
    route: Option<&Route>,
) -> Result<Option<ToolCall<'a>>, Refusal> {
    parsed.request.check_headers()?;
    let is_on_gated_path = overrides::check_fields(parsed)?;
    body::check_body(parsed, route, is_on_gated_path)
}

/// Checks that the line is unambiguous. Returns its tool call.
pub(crate) fn stdio<'a>(parsed: &'a ParsedRequest<'_>) -> Result<Option<ToolCall<'a>>, Refusal> {
    let message = one_message(parsed.request.body).map_err(ambiguous_line)?;
    parsed.body.check_complete(parsed.request.sent, true)?;

    let message = McpMessage::parse(Some(message)).map_err(ambiguous_line)?;
    let mut call = parsed.policy.check_message(message).map_err(ambiguous_line)?;
    if let Some(call) = &mut call {
        // The call waits for the decision instead.
        call.client.shows_pages = false;
    }
    Ok(call)
}

fn ambiguous_line(why: String) -> Refusal {
    Refusal::new(Cause::AmbiguousBody, format!("the line {why}"))
}
