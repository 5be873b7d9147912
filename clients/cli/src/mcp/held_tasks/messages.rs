//! The messages between a task and the server.

use approval_api::json;
use serde_json::{Value, value::RawValue};

use super::task::Ending;
use crate::mcp::{
    intercept::MAX_RESULT_BYTES,
    json_fields::{Fields, child, fields_of, object, with_field},
};

const PROTOCOL_PREFIX: &str = "io.modelcontextprotocol/";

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
    use super::*;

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

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{few_mutations, json, mutate, run};
    use proptest::{prelude::*, sample::select};
    use serde_json::json;

    use super::*;

    /// The tool must get the call that was approved.
    #[test]
    fn forwarded_call_keeps_its_name_and_arguments() {
        let cases = (json(), few_mutations());
        run("held calls", &["kept", "invalid"], cases, |(arguments, mutations)| {
            let meta = json!({ "progressToken": 1, "io.modelcontextprotocol/a": 2, "b": 3 });
            let call =
                json!({ "params": { "name": "pay", "arguments": arguments, "_meta": meta } });
            let line = mutate(call.to_string().as_bytes(), &mutations);
            let (Ok(mut sent), Some(kept)) = (json::parse(&line), ServerCall::of(&line)) else {
                return Ok("invalid");
            };

            sent["params"]["_meta"].as_object_mut().unwrap().remove("progressToken");
            prop_assert_eq!(&json::parse(kept.params.as_bytes()).unwrap(), &sent["params"]);
            let about_task = json::parse(kept.task_params("\"").as_bytes()).unwrap();
            prop_assert_eq!(&about_task["taskId"], "\"");
            Ok("kept")
        });
    }

    #[test]
    fn task_ends_with_a_result_only_if_the_server_sent_it() {
        let kind = select(&["complete", "input_required", "task"][..]);
        let cases = (select(&["result", "error"][..]), kind, json(), few_mutations());
        let wanted = ["result", "error", "no result"];
        run("responses", &wanted, cases, |(field, kind, content, mutations)| {
            let response = json!({ "id": 1, field: { "resultType": kind, "content": content } });
            let line = mutate(response.to_string().as_bytes(), &mutations);

            let ending = call_ending(Some(&line));

            let Ok(mut sent) = json::parse(&line) else { return Ok("invalid") };
            let (kept, field) = match ending {
                Ending::Result(result) => {
                    let sent_kind = sent["result"]["resultType"].as_str();
                    prop_assert!(!matches!(sent_kind, Some("input_required" | "task")));
                    sent["result"]["resultType"] = "complete".into();
                    (result, "result")
                }
                Ending::Error(error) => (error, "error"),
                Ending::ToolError(_) | Ending::Cancelled(_) => {
                    prop_assert!(!mutations.is_empty() || field == "result" && kind != "complete");
                    return Ok("no result");
                }
            };
            prop_assert_eq!(&json::parse(kept.get().as_bytes()).unwrap(), &sent[field]);
            Ok(field)
        });
    }
}
