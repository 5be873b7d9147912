//! The lines that an MCP client writes to a server's standard input.

use approval_api::json;
use serde_json::{Value, value::RawValue};

use super::tool_call::ToolCall;
use crate::routes::{HttpRequest, ParsedRequest, Refusal, Transport};

/// Why a line cannot be forwarded. The message completes the sentence "the line ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLine(String);

/// A line from an MCP client, classified without the policy.
#[derive(Debug)]
pub enum StdioMessage<'a> {
    /// The policy's tools decide.
    ToolCall { id: Value, name: String, arguments: Option<&'a RawValue> },
    /// A response to the server that could determine what a tool does. It is allowed only if the
    /// policy gates no tool.
    Answer,
    /// It is allowed under every policy.
    Other,
}

impl<'a> StdioMessage<'a> {
    /// Classifies a line, without its line feed.
    ///
    /// # Errors
    ///
    /// If the line is not one unambiguous JSON-RPC message.
    pub fn classify(line: &'a [u8]) -> Result<Self, InvalidLine> {
        let message = Some(one_message(line).map_err(InvalidLine)?);
        let call = ToolCall::find(message, true, false).map_err(InvalidLine)?;
        let if_gated = ToolCall::find(message, true, true);
        match (call, if_gated) {
            (Some(ToolCall { client, name, arguments, .. }), _) => {
                Ok(Self::ToolCall { id: client.id, name, arguments })
            }
            (None, Err(_)) => Ok(Self::Answer),
            (None, Ok(_)) => Ok(Self::Other),
        }
    }
}

/// The JSON of a line, if every server reads it as one message.
fn one_message(line: &[u8]) -> Result<&RawValue, String> {
    // JSON allows both as white space, and servers end a line at either.
    if line.strip_suffix(b"\r").unwrap_or(line).iter().any(|byte| b"\r\n".contains(byte)) {
        return Err("must not contain a line break".to_owned());
    }
    json::written(line).map_err(|error| format!("must be exactly one JSON-RPC message: {error}"))
}

impl<'a> HttpRequest<'a> {
    /// The request for a line of an MCP client.
    pub fn stdio(line: &'a [u8]) -> Self {
        let headers = &[("content-type", "application/json")];
        Self { headers, body: line, transport: Transport::McpStdio, ..Self::default() }
    }
}

impl ParsedRequest<'_> {
    /// Checks that the line is unambiguous. Returns its tool call.
    pub(crate) fn check_stdio(&self) -> Result<Option<ToolCall<'_>>, Refusal> {
        let invalid = |why| Refusal::Invalid(format!("the line {why}"));
        let message = one_message(self.request.body).map_err(invalid)?;
        self.body.check_complete(self.request.sent, true)?;
        let has_gates = self.policy.index.has_gated_tools;
        let mut call = ToolCall::find(Some(message), true, has_gates).map_err(invalid)?;
        if let Some(call) = &mut call {
            // The call waits for the decision instead.
            call.client.shows_pages = false;
        }
        Ok(call)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        file,
        routes::{Settings, Treatment},
    };

    const POLICY: &str = r#"
[[backends.api.routes]]
request = "POST /{rest...}"
action = "secret_write"
workspace_id = "w1"

[backends.api.mcp]
path = "/mcp"

[[backends.api.tools]]
tool = "drop"
action = "delete_workspace"
workspace_id = "w1"

[[backends.api.tools]]
tool = "list"
allow = true
"#;

    const ACCEPT: &str = r#"{"jsonrpc":"2.0","id":1,"result":{"action":"accept"}}"#;

    fn call(tool: &str) -> String {
        let params = json!({ "name": tool, "arguments": { "a": 1 } });
        json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params }).to_string()
    }

    fn treatment(policy: &str, line: &str) -> Treatment {
        let policy = file::tests::parse_routes(policy).expect("a policy");
        let settings = Settings { max_body_bytes: 200, ..Settings::default() };
        policy.routes().gating(&HttpRequest::stdio(line.as_bytes()), &settings).0
    }

    #[test]
    fn only_tools_apply_and_approvers_see_nothing_of_http() {
        assert_eq!(treatment(POLICY, &call("list")), Treatment::Ungated);
        let unlisted = treatment(POLICY, &call("other"));
        assert!(matches!(unlisted, Treatment::Refused(Refusal::Unlisted(_))), "{unlisted:?}");
        let Treatment::Gated(gated) = treatment(POLICY, &call("drop")) else { panic!("gated") };
        assert_eq!(
            gated.context.as_str(),
            r#"{"request":{"arguments":"{\"a\":1}","backend":"api","tool":"drop"}}"#
        );
        assert_eq!(gated.reason.as_str(), "api: MCP: the tool drop");
    }

    #[test]
    fn line_that_reaches_the_body_limit_may_be_cut_off() {
        let padded = treatment(POLICY, &format!("{:200}", call("list")));
        assert!(matches!(padded, Treatment::Refused(Refusal::Incomplete(_))), "{padded:?}");
    }

    #[test]
    fn answer_passes_only_if_no_tool_is_gated() {
        assert!(matches!(StdioMessage::classify(ACCEPT.as_bytes()), Ok(StdioMessage::Answer)));
        assert!(matches!(treatment(POLICY, ACCEPT), Treatment::Refused(_)));
        assert_eq!(
            treatment("[[backends.api.tools]]\ntool = \"*\"\nallow = true\n", ACCEPT),
            Treatment::Ungated
        );
        let declines = ACCEPT.replace("accept", "decline");
        assert!(matches!(StdioMessage::classify(declines.as_bytes()), Ok(StdioMessage::Other)));
    }

    #[test]
    fn line_must_be_exactly_one_message() {
        let ping = r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;
        assert!(StdioMessage::classify(format!("{ping}\r").as_bytes()).is_ok());
        for line in [
            format!("{ping}{ping}"),
            format!("[{ping}]"),
            ping.replace(',', ",\r"),
            ping.replace(',', ",\n"),
            ping.replace("\"id\":1", "\"id\":1,\"id\":2"),
            ping.replace("2.0", "1.0"),
            "ping".to_owned(),
        ] {
            assert!(StdioMessage::classify(line.as_bytes()).is_err(), "{line}");
            assert!(matches!(treatment(POLICY, &line), Treatment::Refused(_)), "{line}");
        }
    }
}
