use approval_routes::{Cause, HttpRequest, Refusal, Settings, StdioMessage, Treatment};
use serde_json::json;

use crate::file;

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
    let policy = file::tests::parse_routes(policy).unwrap();
    let settings = Settings { max_body_bytes: 200, ..Settings::default() };
    policy.routes().gating(&HttpRequest::stdio(line.as_bytes()), &settings).0
}

#[test]
fn only_tools_apply_and_approvers_see_nothing_of_http() {
    assert_eq!(treatment(POLICY, &call("list")), Treatment::Ungated);
    let unlisted = treatment(POLICY, &call("other"));
    assert!(
        matches!(unlisted, Treatment::Refused(Refusal { cause: Cause::UnlistedTool, .. })),
        "{unlisted:?}"
    );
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
    assert!(
        matches!(padded, Treatment::Refused(Refusal { cause: Cause::IncompleteBody, .. })),
        "{padded:?}"
    );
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
