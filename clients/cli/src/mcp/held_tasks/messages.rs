//! Reads and rewrites the messages of the extension for tasks. Values are copied as they were
//! written, so no number loses a digit.

use std::collections::BTreeMap;

use approval_api::json;
use serde_json::{Value, value::RawValue};

use super::task::Ending;
use crate::mcp::intercept::MAX_RESULT_BYTES;

pub(super) const EXTENSION: &str = "io.modelcontextprotocol/tasks";

const PROTOCOL_PREFIX: &str = "io.modelcontextprotocol/";
const CAPABILITIES_KEY: &str = "io.modelcontextprotocol/clientCapabilities";

type Fields<'a> = BTreeMap<String, &'a RawValue>;

fn fields_of(line: &[u8]) -> Option<Fields<'_>> {
    json::members(serde_json::from_slice(line).ok()?)
}

fn child<'a>(fields: &Fields<'a>, name: &str) -> Option<Fields<'a>> {
    json::members(fields.get(name)?)
}

fn object(fields: Fields<'_>) -> String {
    json::object(fields.into_iter().map(|(name, value)| (name, value.get().to_owned())))
}

/// The object with one field set to JSON text.
fn with_field(mut fields: Fields<'_>, name: &str, value: String) -> String {
    fields.remove(name);
    let others = fields.into_iter().map(|(name, value)| (name, value.get().to_owned()));
    json::object(others.chain([(name.to_owned(), value)]))
}

/// Whether the `_meta` of a request declares the extension.
pub(in crate::mcp) fn is_declared(meta: &RawValue) -> bool {
    json::members(meta)
        .and_then(|meta| child(&meta, CAPABILITIES_KEY))
        .and_then(|capabilities| child(&capabilities, "extensions"))
        .is_some_and(|extensions| child(&extensions, EXTENSION).is_some())
}

/// The response to `server/discover` with the extension. `None` if it needs no change.
pub(in crate::mcp) fn advertise(line: &[u8]) -> Option<String> {
    let response = fields_of(line)?;
    let result = child(&response, "result")?;
    let capabilities = child(&result, "capabilities")?;
    let extensions = child(&capabilities, "extensions").unwrap_or_default();
    if child(&extensions, EXTENSION).is_some() {
        return None;
    }

    let extensions = with_field(extensions, EXTENSION, "{}".to_owned());
    let capabilities = with_field(capabilities, "extensions", extensions);
    Some(with_field(response, "result", with_field(result, "capabilities", capabilities)))
}

/// What the wrapper needs to send a call, and requests about it, in the client's name.
pub(super) struct ServerCall {
    /// The parameters of `tools/call`.
    pub(super) params: String,
    /// The protocol's metadata, which every request needs.
    protocol_meta: String,
}

impl ServerCall {
    pub(super) fn of(line: &[u8]) -> Option<Self> {
        let params = child(&fields_of(line)?, "params")?;
        let mut meta = child(&params, "_meta")?;
        // The client's request has ended, so the token may now belong to another one.
        meta.remove("progressToken");
        let params = with_field(params, "_meta", object(meta.clone()));
        meta.retain(|key, _| key.starts_with(PROTOCOL_PREFIX));
        Some(Self { params, protocol_meta: object(meta) })
    }

    /// The parameters of a request about a task of the server.
    pub(super) fn task_params(&self, task_id: &str) -> String {
        format!(r#"{{"taskId":{},"_meta":{}}}"#, Value::from(task_id), self.protocol_meta)
    }
}

/// The state of a task that the server has started for a forwarded call.
pub(super) enum ServerTask {
    Working { message: Option<String> },
    Asking,
    Ended(Ending),
}

/// Reads the response to `tasks/get`.
pub(super) fn server_task(line: &[u8]) -> ServerTask {
    let response = fields_of(line).unwrap_or_default();
    let Some(task) = child(&response, "result") else {
        return ServerTask::Ended(ending(&response));
    };
    let text = |name: &str| json::text(task.get(name)?);
    match text("status").as_deref() {
        Some("working") => ServerTask::Working { message: text("statusMessage") },
        Some("input_required") => ServerTask::Asking,
        Some("cancelled") => ServerTask::Ended(Ending::Cancelled(
            "The server cancelled the running call, so its result is unknown.",
        )),
        Some(_) | None => ServerTask::Ended(ending(&task)),
    }
}

/// Reads the response to `tools/call`. `line` is `None` if it was too long to keep.
pub(super) fn call_ending(line: Option<&[u8]>) -> Ending {
    let Some(line) = line else {
        let limit = MAX_RESULT_BYTES >> 20;
        return unknown_result(&format!("its result is larger than {limit} MiB, and was not kept"));
    };
    ending(&fields_of(line).unwrap_or_default())
}

/// Reads the `result` or the `error` of a response or a finished task.
fn ending(outcome: &Fields<'_>) -> Ending {
    let raw = match (child(outcome, "error"), child(outcome, "result")) {
        (Some(error), _) => RawValue::from_string(object(error)).map(Ending::Error).ok(),
        (None, Some(result)) => {
            let kind = result.get("resultType").and_then(|kind| json::text(kind));
            if kind.as_deref() == Some("input_required") {
                return question();
            }
            let is_final = kind.is_none_or(|kind| kind == "complete");
            let result = with_field(result, "resultType", r#""complete""#.to_owned());
            RawValue::from_string(result).map(Ending::Result).ok().filter(|_| is_final)
        }
        (None, None) => None,
    };
    raw.unwrap_or_else(|| unknown_result("the server's response is invalid"))
}

/// No approver has seen the question, so nobody may answer it.
pub(super) fn question() -> Ending {
    Ending::ToolError(
        "The call was approved, but the tool asked a question, which a task cannot answer. It has \
         not finished. Put the answer into the arguments of a new call."
            .to_owned(),
    )
}

pub(super) fn unknown_result(why: &str) -> Ending {
    Ending::ToolError(format!(
        "The call was approved and sent to the tool, but {why}. Check whether it took effect \
         before you repeat it."
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extension_is_added_beside_those_of_the_server() {
        let line =
            br#"{"id":1,"result":{"ttlMs":5,"capabilities":{"tools":{},"extensions":{"a":{}}}}}"#;

        let amended = advertise(line).unwrap();

        let capabilities = json!({ "tools": {}, "extensions": { "a": {}, EXTENSION: {} } });
        let expected = json!({ "id": 1, "result": { "ttlMs": 5, "capabilities": capabilities } });
        assert_eq!(serde_json::from_str::<Value>(&amended).unwrap(), expected);
        assert_eq!(advertise(amended.as_bytes()), None);
        assert_eq!(advertise(br#"{"id":1,"error":{"code":-32601}}"#), None);
    }

    #[test]
    fn forwarded_call_loses_only_its_progress_token() {
        let arguments = r#"{"z":1.10,"a":123456789012345678901234567890}"#;
        let line = format!(
            r#"{{"params":{{"name":"pay","arguments":{arguments},"_meta":{{"progressToken":1,"v":2}}}}}}"#
        );

        let call = ServerCall::of(line.as_bytes()).unwrap();

        assert_eq!(
            call.params,
            format!(r#"{{"arguments":{arguments},"name":"pay","_meta":{{"v":2}}}}"#)
        );
    }
}
