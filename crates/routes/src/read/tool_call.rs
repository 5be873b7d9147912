//! Recognises calls of MCP tools.

use std::collections::BTreeMap;

use approval_api::json;
use serde::Deserialize;
use serde_json::{Map, Value, value::RawValue};
use uuid::Uuid;

use super::{form_fields::member, mcp_methods, path::is_same};
use crate::{Routes, build::tool_meta::BoundMeta};

/// The fields of a JSON-RPC request. An approval would not cover any others.
const JSON_RPC_FIELDS: [&str; 4] = ["id", "jsonrpc", "method", "params"];

/// The parameter with a client's responses to what it was asked before.
const INPUT_RESPONSES_PARAM: &str = "inputResponses";

/// The metadata with a client's capabilities.
const CAPABILITIES_META_KEY: &str = "io.modelcontextprotocol/clientCapabilities";

/// The capability to show pages to the user: elicitation in URL mode (MCP 2026-07-28).
const URL_ELICITATION_POINTER: &str = "/elicitation/url";

/// The prefix of the elicitation key that asks a client to show an approval's page. The approval's
/// id follows.
pub const ELICITATION_KEY_PREFIX: &str = "approval-";

const BATCH_ERROR: &str = "must not contain a tool call or a response in a batch";
const RESPONSE_ERROR: &str =
    "must not be a response to the server, which could change what a tool does";
const TASK_ANSWER_ERROR: &str =
    "must not answer a task's question, which could change what a tool does; it can only decline";
const UNKNOWN_METHOD_ERROR: &str =
    "must have a known MCP method, because another one could change what a tool does";
pub(super) const EXTRA_FIELD_ERROR: &str = "must have only JSON-RPC fields in a tool call";

/// The fields of a message.
type Message<'a> = BTreeMap<String, &'a RawValue>;

/// The parts of an MCP client's tool call that the response depends on.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientRequest {
    pub id: Value,
    /// Whether the client can show a page to its user and then retry the call.
    pub shows_pages: bool,
    /// The approval whose page the client showed before retrying the call.
    pub shown: Option<Uuid>,
}

/// A JSON-RPC request that calls a tool.
#[derive(Debug)]
pub(crate) struct ToolCall<'a> {
    /// The data for a response to the client.
    pub(crate) client: ClientRequest,
    pub(crate) name: String,
    pub(crate) arguments: Option<&'a RawValue>,
    /// The other parameters in compact form. Without metadata that differs in each attempt, and
    /// without the client's response to our own request to show a page.
    pub(crate) others: BTreeMap<String, String>,
    /// The keys of `others`, except for a `_meta` that only describes the conversation. No rule
    /// names these parameters, so the action's cases cannot allow a call that has any.
    pub(crate) undeclared: Vec<String>,
}

/// A parsed message to an MCP server.
#[derive(Debug)]
pub(crate) enum McpMessage<'a> {
    ToolCall(ToolCall<'a>),
    /// A response to the server that could change what a tool does.
    Response(Response),
    /// A request or a notification that could change what a tool does. If a tool is gated, it is
    /// refused for this reason.
    Steering(&'static str),
    Other,
}

/// How a body carries a response.
#[derive(Debug)]
pub(crate) enum Response {
    Alone,
    InBatch,
    /// The response is in a message that also calls a tool, which no policy allows.
    InToolCall,
}

impl<'a> McpMessage<'a> {
    /// Parses a body that must be exactly one JSON-RPC message.
    pub(crate) fn parse(body: Option<&'a RawValue>) -> Result<Self, String> {
        let message = body.and_then(json::members).ok_or("must be exactly one JSON-RPC message")?;
        if !is_json_rpc(&message) {
            return Err("must be a JSON-RPC 2.0 message".to_owned());
        }
        Self::of(&message)
    }

    /// Looks for a message in any other body, because a tool can be called on any path.
    pub(crate) fn find(body: Option<&'a RawValue>) -> Result<Self, String> {
        if let Some(message) = body.and_then(json::members) {
            return Self::of(&message);
        }
        let batch = body.and_then(json::items).unwrap_or_default();
        let mut found = Self::Other;
        for message in batch.into_iter().filter_map(json::members) {
            if calls_tool(&message) {
                return Err(BATCH_ERROR.to_owned());
            }
            if answers_server_question(&message) {
                found = Self::Response(Response::InBatch);
            } else if let Some(why) = steers_tool(&message) {
                found = Self::Steering(why);
            }
        }
        Ok(found)
    }

    fn of(message: &Message<'a>) -> Result<Self, String> {
        Ok(match (answers_server_question(message), calls_tool(message)) {
            (true, true) => Self::Response(Response::InToolCall),
            (true, false) => Self::Response(Response::Alone),
            (false, true) => Self::ToolCall(ToolCall::parse(message)?),
            (false, false) => steers_tool(message).map_or(Self::Other, Self::Steering),
        })
    }
}

impl Routes {
    /// The tool call in a message. If any tool is gated, a client's response to a question from the
    /// server is refused: the gated tool may have asked, and the response could change the
    /// tool's effect. The same goes for an answer to a task, and for an unknown method.
    pub(crate) fn check_message<'a>(
        &self,
        message: McpMessage<'a>,
    ) -> Result<Option<ToolCall<'a>>, String> {
        match message {
            McpMessage::ToolCall(call) => Ok(Some(call)),
            McpMessage::Response(response) if self.index.has_gated_tools => Err(match response {
                Response::Alone | Response::InToolCall => RESPONSE_ERROR.to_owned(),
                Response::InBatch => BATCH_ERROR.to_owned(),
            }),
            McpMessage::Steering(why) if self.index.has_gated_tools => Err(why.to_owned()),
            McpMessage::Response(Response::InToolCall) => Err(EXTRA_FIELD_ERROR.to_owned()),
            McpMessage::Response(Response::Alone | Response::InBatch)
            | McpMessage::Steering(_)
            | McpMessage::Other => Ok(None),
        }
    }
}

impl<'a> ToolCall<'a> {
    fn parse(message: &Message<'a>) -> Result<Self, String> {
        if message.keys().any(|name| !JSON_RPC_FIELDS.contains(&&**name)) {
            return Err(EXTRA_FIELD_ERROR.to_owned());
        }

        let mut params = message.get("params").and_then(|params| json::members(params));
        let params = params.as_mut().ok_or("must have an object in params")?;
        let name = member(params, "name")?.and_then(json::text);
        let name = name.ok_or("must name the tool that it calls")?;
        let arguments = member(params, "arguments")?;
        let meta = params.get("_meta").and_then(|meta| json::members(meta)).unwrap_or_default();
        let capabilities =
            meta.get(CAPABILITIES_META_KEY).and_then(|all| serde_json::from_str(all.get()).ok());
        let capabilities: Value = capabilities.unwrap_or_default();

        params.retain(|name, _| !["name", "arguments", "_meta"].contains(&&**name));
        let shown = params.get(INPUT_RESPONSES_PARAM).and_then(|responses| shown_page(responses));
        if shown.is_some() {
            params.remove(INPUT_RESPONSES_PARAM);
        }
        // Any remaining parameter may answer a question from the MCP server. If we asked the client
        // to show a page, its retry would answer us instead of the server.
        let shows_pages = params.is_empty()
            && capabilities.pointer(URL_ELICITATION_POINTER).is_some_and(Value::is_object);

        let mut others: BTreeMap<String, String> =
            params.iter().map(|(name, value)| (name.clone(), json::compact(value))).collect();
        let mut undeclared: Vec<String> = others.keys().cloned().collect();
        if let Some(meta) = BoundMeta::of(meta) {
            undeclared.extend((!meta.is_conversation).then(|| "_meta".to_owned()));
            others.insert("_meta".to_owned(), meta.json);
        }

        let id = message.get("id").and_then(|id| serde_json::from_str(id.get()).ok());
        match id {
            Some(id @ (Value::String(_) | Value::Number(_))) => {
                let client = ClientRequest { id, shows_pages, shown };
                Ok(Self { client, name, arguments, others, undeclared })
            }
            Some(_) | None => Err("must have an id in a tool call".to_owned()),
        }
    }
}

/// The approval whose page was shown, if that is the client's only response.
fn shown_page(responses: &RawValue) -> Option<Uuid> {
    let responses = json::members(responses).filter(|all| all.len() == 1)?;
    let (name, response) = responses.into_iter().next()?;
    let response: ElicitationResponse = serde_json::from_str(response.get()).ok()?;
    if response.content.is_some_and(|content| !content.is_empty()) {
        return None;
    }
    name.strip_prefix(ELICITATION_KEY_PREFIX)?.parse().ok()
}

/// The response of a client that was asked to show a page.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ElicitationResponse {
    action: ElicitationAction,
    content: Option<Map<String, Value>>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ElicitationAction {
    Accept,
    Decline,
    Cancel,
}

fn is_json_rpc(message: &Message<'_>) -> bool {
    message.get("jsonrpc").and_then(|version| json::text(version)).is_some_and(|text| text == "2.0")
}

/// Whether a message answers a question that a server asks in the middle of a call (MCP 2025-06-18
/// and older), other than with "no" or a list of roots. The answer does not say which tool asked.
fn answers_server_question(message: &Message<'_>) -> bool {
    let mut answers = message.iter().filter(|(name, _)| is_same(name, "result"));
    // A server may accept a response without `jsonrpc`. An MCP response has an id, and its result
    // is an object.
    let has_id = message.keys().any(|name| is_same(name, "id"));
    answers.any(|(name, answer)| {
        let is_answer = is_json_rpc(message) || has_id && json::members(answer).is_some();
        is_answer && !is_empty_or_no(answer) && !(name == "result" && lists_roots(answer))
    })
}

fn is_empty_or_no(answer: &RawValue) -> bool {
    let says_no = serde_json::from_str(answer.get()).is_ok_and(|answer: ElicitationResponse| {
        answer.action != ElicitationAction::Accept
            && answer.content.is_none_or(|all| all.is_empty())
    });
    says_no || json::compact(answer) == "{}"
}

/// Whether a result is the answer to `roots/list`, and nothing more. A server cannot mistake it for
/// the answer to another question.
fn lists_roots(result: &RawValue) -> bool {
    let members = json::members(result).filter(|members| members.len() == 1);
    let roots = members.and_then(|members| json::items(members.get("roots")?));
    roots.is_some_and(|roots| roots.into_iter().all(is_root))
}

fn is_root(value: &RawValue) -> bool {
    let Some(root) = json::members(value) else { return false };
    root.contains_key("uri")
        && root.iter().all(|(name, value)| {
            ["uri", "name"].contains(&name.as_str()) && json::text(value).is_some()
        })
}

/// Every field that a server may read as the method. Empty for a value that is not a string.
fn methods(message: &Message<'_>) -> Vec<String> {
    let fields = message.iter().filter(|(name, _)| is_same(name, "method"));
    fields.map(|(_, method)| json::text(method).unwrap_or_default()).collect()
}

fn calls_tool(message: &Message<'_>) -> bool {
    methods(message).iter().any(|method| is_same(method, "tools/call"))
}

/// Why a message that calls no tool could still change what a tool does. A task's id does not say
/// which tool runs.
fn steers_tool(message: &Message<'_>) -> Option<&'static str> {
    methods(message).iter().find_map(|method| {
        if is_same(method, mcp_methods::TASK_UPDATE) {
            (!only_declines(message)).then_some(TASK_ANSWER_ERROR)
        } else if mcp_methods::is_harmless(method) {
            None
        } else {
            // The body of an ordinary API can have a field `method`, too.
            is_json_rpc(message).then_some(UNKNOWN_METHOD_ERROR)
        }
    })
}

/// Whether a `tasks/update` has only the answers that a response to the server may have.
fn only_declines(update: &Message<'_>) -> bool {
    let params = update.get("params").and_then(|params| json::members(params));
    let Some(params) = params else { return false };
    update.keys().all(|name| JSON_RPC_FIELDS.contains(&name.as_str()))
        && params.iter().all(|(name, value)| match name.as_str() {
            "taskId" => true,
            "_meta" => json::members(value)
                .is_some_and(|meta| BoundMeta::of(meta).is_none_or(|meta| meta.is_conversation)),
            INPUT_RESPONSES_PARAM => json::members(value).is_some_and(|answers| {
                answers.into_values().all(|answer| is_empty_or_no(answer) || lists_roots(answer))
            }),
            _ => false,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The call in a body, under routes that gate a tool.
    fn call_in(body: Option<&RawValue>, is_for_mcp: bool) -> Result<Option<ToolCall<'_>>, String> {
        let mut routes = Routes::default();
        routes.index.has_gated_tools = true;
        let message = if is_for_mcp { McpMessage::parse(body) } else { McpMessage::find(body) };
        routes.check_message(message?)
    }

    /// The id, the tool and its arguments.
    fn find(text: &str, is_for_mcp: bool) -> Result<Option<(Value, String, String)>, String> {
        let call = call_in(json::written(text.as_bytes()).ok(), is_for_mcp)?;
        let arguments = |call: &ToolCall<'_>| call.arguments.map_or("", RawValue::get).to_owned();
        Ok(call.map(|call| (call.client.id.clone(), call.name.clone(), arguments(&call))))
    }

    #[test]
    fn a_call_is_found_on_every_path() {
        let call = r#"{"jsonrpc":"2.0","id":7,"method":"tools/call",
            "params":{"name":"drop","arguments":{"a":1},"_meta":{"progressToken":3}}}"#;
        for is_for_mcp in [true, false] {
            let expected = (7.into(), "drop".to_owned(), r#"{"a":1}"#.to_owned());
            assert_eq!(find(call, is_for_mcp), Ok(Some(expected)));
        }
        let other = r#"{"jsonrpc":"2.0","id":7,"method":"tools/list"}"#;
        assert_eq!(find(other, true), Ok(None));
        for ordinary in ["[1]", "1", r#"{"name":"x"}"#, ""] {
            assert_eq!(find(ordinary, false), Ok(None), "{ordinary}");
            assert!(find(ordinary, true).is_err(), "{ordinary}");
        }
    }

    #[test]
    fn only_the_response_about_our_own_page_is_left_out() {
        let id = "01890000-0000-7000-8000-000000000000";
        let find = |params: &str| {
            let text = format!(
                r#"{{"jsonrpc":"2.0","id":7,"method":"tools/call","params":{{"name":"drop",{params}}}}}"#
            );
            let body = json::written(text.as_bytes()).unwrap();
            let call = call_in(Some(body), true).unwrap().unwrap();
            let others: Vec<String> = call.others.into_keys().collect();
            (call.client.shows_pages, call.client.shown.is_some(), others.join(" "))
        };

        let responses = |name: &str, response: &str| {
            find(&format!(r#""inputResponses":{{"{name}":{response}}}"#))
        };
        let ours = format!("approval-{id}");

        for response in [r#"{"action":"accept"}"#, r#"{"action":"decline","content":{}}"#] {
            assert_eq!(responses(&ours, response), (false, true, String::new()), "{response}");
        }

        let bound = (false, false, "inputResponses".to_owned());
        for (name, response) in [
            (&*ours, r#"{"action":"accept","content":{"all":true}}"#),
            (&ours, r#"{"action":"accept","also":1}"#),
            (&ours, r#"{"action":"drop"}"#),
            (&ours, r#"{"action":"accept"},"other":{"action":"accept"}"#),
            ("approval", r#"{"action":"accept"}"#),
            ("approval-1", r#"{"action":"accept"}"#),
        ] {
            assert_eq!(responses(name, response), bound, "{name} {response}");
        }

        let meta =
            r#""_meta":{"io.modelcontextprotocol/clientCapabilities":{"elicitation":{"url":{}}}}"#;
        assert_eq!(find(meta), (true, false, String::new()));
        let in_a_dialogue = find(&format!(r#"{meta},"requestState":"s""#));
        assert_eq!(in_a_dialogue, (false, false, "requestState".to_owned()));
        assert_eq!(find(&meta.replace("url", "form")), (false, false, String::new()));

        let version = r#""_meta":{"progressToken":1,"fastmcp":{"version":"1"}}"#;
        assert_eq!(find(version), (false, false, "_meta".to_owned()));
    }

    #[test]
    fn repeated_call_of_a_coding_agent_is_the_same_call() {
        let read = |meta: &str| {
            let text = format!(
                r#"{{"jsonrpc":"2.0","id":7,"method":"tools/call","params":{{"name":"drop","_meta":{meta}}}}}"#
            );
            let body = json::written(text.as_bytes()).unwrap();
            let call = call_in(Some(body), true).unwrap().unwrap();
            (call.others, call.undeclared)
        };

        // `#` is replaced with the attempt's number.
        let claude = r##"{"claudecode/toolUseId":"toolu_#","progressToken":#}"##;
        let vscode = r##"{"vscode.conversationId":"chat","vscode.requestId":"request_#"}"##;
        let codex = r##"{"callId":"call_#","itemId":"fc_#","progressToken":#,"threadId":"thread",
            "sessionId":"session","windowId":"thread:#","x-codex-turn-metadata":{"turn_id":"t#",
            "turn_started_at_unix_ms":#,"model":"m#","sandbox_mode":"read-only",
            "workspaces":{"/srv/shop":{"has_changes":#}}}}"##;

        for meta in [claude, vscode, codex] {
            let first = read(&meta.replace('#', "1"));
            assert_eq!(first, read(&meta.replace('#', "2")));
            assert!(first.1.is_empty(), "{first:?}");
        }

        let codex = codex.replace('#', "1");
        for value in [r#""thread""#, r#""session""#, r#""read-only""#, r#""/srv/shop""#] {
            assert_ne!(read(&codex).0, read(&codex.replace(value, r#""other""#)).0, "{value}");
        }
        assert_eq!(read(&codex.replace("callId", "tenant")).1, ["_meta"]);
    }

    #[test]
    fn response_to_a_server_may_only_decline_or_list_roots() {
        let answer = |members: &str| {
            let text = format!(r#"{{"jsonrpc":"2.0","id":7,{members}}}"#);
            call_in(json::written(text.as_bytes()).ok(), true).is_ok()
        };

        for members in [
            r#""result":{}"#,
            r#""result":{"action":"decline"}"#,
            r#""result":{"action":"cancel","content":null}"#,
            r#""result":{"roots":[]}"#,
            r#""result":{"roots":[{"uri":"file:///a"},{"name":"b","uri":"file:///b"}]}"#,
            r#""error":{"code":-1,"message":"no"}"#,
        ] {
            assert!(answer(members), "{members}");
        }

        for members in [
            r#""result":{"action":"accept"}"#,
            r#""result":{"action":"decline","content":{"all":true}}"#,
            r#""Result":{"roots":[]}"#,
            r#""Result":{},"result":{"action":"accept"}"#,
            r#""result":7"#,
            r#""result":{"roots":[],"action":"accept"}"#,
            r#""result":{"roots":[{"uri":"file:///a","action":"accept"}]}"#,
            r#""result":{"roots":[{"uri":{"action":"accept"}}]}"#,
            r#""result":{"roots":[{"name":"a"}]}"#,
            r#""result":{"roots":[["file:///a","a"]]}"#,
            r#""result":{"roots":{"uri":"file:///a"}}"#,
            r#""Result":{"action":"accept"},"result":{"roots":[]}"#,
        ] {
            assert!(!answer(members), "{members}");
        }
    }

    #[test]
    fn ambiguous_tool_call_is_refused() {
        for text in [
            r#"[{"method":"ping"},{"method":"tools/call","id":1,"params":{"name":"drop"}}]"#,
            r#"{"method":"ping","Method":"tools/call","id":1,"params":{"name":"drop"}}"#,
            r#"{"method":"tools/call","id":1,"params":{"name":"list","Name":"drop"}}"#,
            r#"{"method":"tools/call","id":1,"params":{}}"#,
            r#"{"method":"tools/call","params":{"name":"drop"}}"#,
            r#"{"method":"tools/call","id":1,"params":{"name":"drop"},"name":"x"}"#,
        ] {
            assert!(find(text, false).is_err(), "{text}");
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{few_mutations, mutate_text, run};
    use proptest::{collection::vec, prelude::*, sample::select};
    use serde_json::{Value, json, value::to_raw_value};

    use super::{
        McpMessage, is_same,
        mcp_methods::{HARMLESS, TASK_UPDATE, is_harmless},
    };
    use crate::Routes;

    /// Answers to a task's question, and whether they leave the tool's effect alone.
    const ANSWERS: &[(&str, bool)] = &[
        (r#"{"action":"decline"}"#, true),
        (r#"{"action":"cancel","content":null}"#, true),
        (r#"{"roots":[{"uri":"file:///a"}]}"#, true),
        (r#"{"action":"accept"}"#, false),
        (r#"{"action":"decline","content":{"all":true}}"#, false),
        (r#"{"roots":[],"action":"accept"}"#, false),
        ("7", false),
    ];

    #[test]
    fn only_harmless_methods_and_declines_pass_beside_a_gated_tool() {
        let mut routes = Routes::default();
        routes.index.has_gated_tools = true;
        let method = prop_oneof![
            select(HARMLESS.to_vec()),
            select(vec![TASK_UPDATE, "Tasks/Update", "tools/call", "skills/list"]),
        ];
        let cases = (method, few_mutations(), vec(select(ANSWERS), 0..3), any::<bool>());
        let wanted = ["passed", "refused"];
        run("MCP methods", &wanted, cases, |(method, mutations, answers, is_batch)| {
            let method = mutate_text(method, &mutations);
            let mut responses = json!({});
            for (index, (answer, _)) in answers.iter().enumerate() {
                responses[index.to_string()] = serde_json::from_str::<Value>(answer).unwrap();
            }
            let params = json!({"taskId": "t1", "inputResponses": responses});
            let message = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
            let body = if is_batch { json!([message]) } else { message };
            let body = to_raw_value(&body).unwrap();

            let checked = McpMessage::find(Some(&*body)).and_then(|it| routes.check_message(it));

            let declines = is_same(&method, TASK_UPDATE) && answers.iter().all(|answer| answer.1);
            let passes = declines || is_harmless(&method);
            prop_assert_eq!(checked.is_ok(), passes);
            Ok(if passes { "passed" } else { "refused" })
        });
    }
}
