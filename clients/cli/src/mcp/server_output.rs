//! Copies the server's output to the client, and parses its responses as they pass.
//!
//! A result can hold a large file, so at most [`MAX_BUFFERED_BYTES`] of a line are in memory.

use std::{
    collections::HashMap,
    fmt,
    io::{self, BufRead, BufReader, Read, Write},
};

use approval_api::json;
use memchr::memchr;
use serde::{
    Deserializer,
    de::{DeserializeOwned, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

use super::{
    check::Report,
    intercept::{HeldLine, Interceptor},
    response::Response,
    tasks::TaskEvent,
};

/// The fields of a result or an error that are read. All others are skipped as they pass.
const KEPT_FIELDS: [&str; 7] =
    ["code", "isError", "resultType", "status", "task", "taskId", "tools"];

/// The notification with a task's state, which has the same fields as the result of `tasks/get`.
const TASK_NOTIFICATION: &str = "notifications/tasks";

/// A line up to this length is parsed from memory, which is several times faster than parsing a
/// stream byte by byte.
const MAX_BUFFERED_BYTES: usize = 2 * 1024 * 1024;

const INVALID_RESPONSE: &str = "the server's response is invalid";
pub(super) const UNFINISHED: &str = "the tool has not finished";

/// The fields of a message that matter, as far as it was parsed. Their values are interpreted only
/// afterwards, so that an unexpected one cannot hide the id.
#[derive(Default)]
struct Message {
    id: Option<Value>,
    result: Option<Fields>,
    error: Option<Fields>,
    method: Option<Value>,
    params: Option<Fields>,
    /// Whether the line is valid JSON.
    is_complete: bool,
}

impl Message {
    /// `None` for a request of the server, whose id may equal one of the client's.
    fn response(self) -> Option<Response> {
        let report = match (&self.result, &self.error) {
            (None, None) => return self.task_notification(),
            _ if !self.is_complete => Report::unknown(INVALID_RESPONSE),
            (_, Some(Fields::Object(error))) => report_for_error(error),
            (Some(Fields::Object(result)), None | Some(Fields::Null)) => report_for_result(result),
            _ => Report::unknown(INVALID_RESPONSE),
        };

        let result = self.result.as_ref().and_then(Fields::as_object);
        let task = result.filter(|_| self.is_complete).and_then(task_event);
        let tools = result.and_then(|result| json::items(result.fields.get("tools")?));
        let tools = tools.into_iter().flatten();
        let tools = tools.filter_map(|tool| serde_json::from_str(tool.get()).ok()).collect();
        Some(Response { id: self.id?, report, tools, task })
    }

    fn task_notification(&self) -> Option<Response> {
        if !self.is_complete || *self.method.as_ref()? != TASK_NOTIFICATION {
            return None;
        }
        let task = task_event(self.params.as_ref()?.as_object()?);
        let report = Report::unknown(UNFINISHED);
        Some(Response { id: Value::Null, report, tools: Vec::new(), task })
    }
}

fn task_event(result: &Object) -> Option<TaskEvent> {
    if let Some(task) = result.fields.get("task") {
        return json::text(json::members(task)?.get("taskId")?).map(TaskEvent::Started);
    }

    let text = |name: &str| json::text(result.fields.get(name)?);
    let id = text("taskId")?;
    if text("resultType").as_deref() == Some("task") {
        return Some(TaskEvent::Started(id));
    }
    let report = match text("status")?.as_str() {
        // A tool that returned an error has completed, too.
        "completed" => report_for_result(result.tool_result.as_deref()?.as_object()?),
        "failed" => Report::unknown("the task failed"),
        "cancelled" => Report::unknown("the task was cancelled"),
        _ => return None,
    };
    Some(TaskEvent::Ended(id, report))
}

/// No error code proves that the tool did not run. For example, the TypeScript SDK sends "invalid
/// params" (-32602) if the result of a finished tool is invalid.
fn report_for_error(error: &Object) -> Report {
    match field::<i64>(error, "code") {
        Some(Ok(code)) => Report::unknown(format!("JSON-RPC error {code}")),
        Some(Err(_)) | None => Report::unknown(INVALID_RESPONSE),
    }
}

fn report_for_result(result: &Object) -> Report {
    // A task continues in the background (MCP 2025-11-25). With the type `input_required`, the tool
    // has not finished (MCP 2026-07-28).
    let is_final = !result.fields.contains_key("task")
        && field::<String>(result, "resultType").is_none_or(|r| r.is_ok_and(|r| r == "complete"));

    match field(result, "isError") {
        Some(Ok(false)) | None if is_final => Report::succeeded("the tool returned no error"),
        Some(Ok(false)) | None => Report::unknown(UNFINISHED),
        // SDKs turn any exception into `isError`, so such a tool may have done its work first.
        Some(Ok(true)) => Report::unknown("the tool returned an error"),
        Some(Err(_)) => Report::unknown(INVALID_RESPONSE),
    }
}

fn field<T: DeserializeOwned>(object: &Object, name: &str) -> Option<serde_json::Result<T>> {
    object.fields.get(name).map(|value| serde_json::from_str(value.get()))
}

impl<'de> Visitor<'de> for &mut Message {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON-RPC message")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "id" => self.id = Some(map.next_value()?),
                "result" => map.next_value_seed(self.result.insert(Fields::Other))?,
                "error" => map.next_value_seed(self.error.insert(Fields::Other))?,
                "method" => self.method = Some(map.next_value()?),
                "params" => map.next_value_seed(self.params.insert(Fields::Other))?,
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Object {
    /// The [`KEPT_FIELDS`] that are not null.
    fields: HashMap<String, Box<RawValue>>,
    /// The field `result` of a task.
    tool_result: Option<Box<Fields>>,
}

/// A result or an error, of any type.
enum Fields {
    Object(Object),
    Null,
    Other,
}

impl Fields {
    fn as_object(&self) -> Option<&Object> {
        match self {
            Self::Object(object) => Some(object),
            Self::Null | Self::Other => None,
        }
    }
}

impl<'de> DeserializeSeed<'de> for &mut Fields {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        *self = deserializer.deserialize_any(FieldsVisitor)?;
        Ok(())
    }
}

struct FieldsVisitor;

macro_rules! visit_scalars {
    ($($method:ident: $type:ty),+) => {$(
        fn $method<E>(self, _: $type) -> Result<Fields, E> {
            Ok(Fields::Other)
        }
    )+};
}

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Fields;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
        let mut kept = Object::default();
        while let Some(name) = map.next_key::<String>()? {
            if name == "result" {
                map.next_value_seed(&mut **kept.tool_result.insert(Box::new(Fields::Other)))?;
            } else if !KEPT_FIELDS.contains(&name.as_str()) {
                map.next_value::<IgnoredAny>()?;
            } else if let Some(value) = map.next_value::<Option<Box<RawValue>>>()? {
                kept.fields.insert(name, value);
            }
        }
        Ok(Fields::Object(kept))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Fields, A::Error> {
        IgnoredAny.visit_seq(items).map(|_| Fields::Other)
    }

    fn visit_unit<E>(self) -> Result<Fields, E> {
        Ok(Fields::Null)
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);
}

/// Copies lines until the server closes its output. `lock` locks the client's stream for one line.
///
/// `observe` is called before the line feed is written, so the client cannot react to a response
/// that we have not seen yet.
pub(super) fn copy<W: Write>(
    mut server: impl BufRead,
    lock: impl Fn() -> W,
    interceptor: &Interceptor,
    mut observe: impl FnMut(Response),
) -> io::Result<()> {
    while !server.fill_buf()?.is_empty() {
        let (mut client, response) = if interceptor.is_active() {
            // The id can be at the end of the line.
            let mut line = HeldLine::new();
            let response = match copy_line(&mut server, &mut line.file)? {
                Some(response) if interceptor.is_own(&response.id) => {
                    interceptor.deliver(response, line.text()?);
                    continue;
                }
                response => response,
            };
            if let Some(response) = &response {
                interceptor.amend(&response.id, &mut line)?;
            }
            let mut client = lock();
            line.copy_to(&mut client)?;
            (client, response)
        } else {
            let mut client = lock();
            let response = copy_line(&mut server, &mut client)?;
            (client, response)
        };

        if let Some(response) = response {
            observe(response);
        }
        client.write_all(b"\n")?;
        client.flush()?;
    }
    Ok(())
}

/// Copies one line without its line feed, and returns it if it is a response.
fn copy_line(server: &mut impl BufRead, to: &mut impl Write) -> io::Result<Option<Response>> {
    let mut line = CopiedLine { from: &mut *server, to };
    let mut start = Vec::new();
    line.by_ref().take(MAX_BUFFERED_BYTES as u64).read_to_end(&mut start)?;

    let mut message = Message::default();
    let parsed = if start.len() < MAX_BUFFERED_BYTES {
        serde_json::Deserializer::from_slice(&start).deserialize_map(&mut message)
    } else {
        let whole = BufReader::new(start.as_slice().chain(&mut line));
        serde_json::Deserializer::from_reader(whole).deserialize_map(&mut message)
    };
    message.is_complete = parsed.is_ok();

    // The rest of a line that is not a response.
    io::copy(&mut line, &mut io::sink())?;
    server.skip_until(b'\n')?;
    Ok(message.response())
}

/// Reads up to the next line feed, and writes out everything that it reads.
struct CopiedLine<R, W> {
    from: R,
    to: W,
}

impl<R: BufRead, W: Write> Read for CopiedLine<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.from.fill_buf()?;
        let available = &available[..available.len().min(buffer.len())];
        let length = memchr(b'\n', available).unwrap_or(available.len());
        buffer[..length].copy_from_slice(&available[..length]);
        self.to.write_all(&buffer[..length])?;
        self.from.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Seek;

    use approval_api::proto::OperationResult::{Succeeded, Unknown};

    use super::*;

    #[test]
    fn output_is_copied_unchanged_and_only_responses_are_observed() {
        let large = format!(r#"{{"result":{{"content":"{}"}},"id":1}}"#, "x".repeat(50_000));
        let padding = "x".repeat(MAX_BUFFERED_BYTES);
        let streamed = format!(r#"{{"result":{{"content":"{padding}","isError":true}},"id":1}}"#);
        let lines = [
            (&*large, Some(Succeeded)),
            (&*streamed, Some(Unknown)),
            (&*padding, None),
            ("Listening on stdio", None),
            ("", None),
            (r#"{"id":1,"method":"roots/list"}"#, None),
            (r#"{"method":"notifications/message"}"#, None),
            ("{ \"id\": 1, \"result\": {\"isError\": true} }\r", Some(Unknown)),
            (r#"{"id":1,"result":{"resultType":"complete"}}"#, Some(Succeeded)),
            (r#"{"id":1,"result":{"resultType":"input_required"}}"#, Some(Unknown)),
            (r#"{"id":1,"result":{"task":{"status":"working"}}}"#, Some(Unknown)),
            (r#"{"id":1,"error":{"code":-32602}}"#, Some(Unknown)),
            (r#"{"id":1,"error":{"code":-32603}}"#, Some(Unknown)),
            (r#"{"result":{"tools":3,"content":[]},"id":1}"#, Some(Succeeded)),
            (r#"{"result":{"tools":[{"name":1}],"task":null},"id":1}"#, Some(Succeeded)),
            (r#"{"result":{},"error":null,"id":1}"#, Some(Succeeded)),
            (r#"{"result":{"isError":"no"},"id":1}"#, Some(Unknown)),
            (r#"{"result":{"resultType":1},"id":1}"#, Some(Unknown)),
            (r#"{"result":null,"id":1}"#, Some(Unknown)),
            (r#"{"result":["done"],"id":1}"#, Some(Unknown)),
            (r#"{"error":"failed","id":1}"#, Some(Unknown)),
            (r#"{"error":{"code":"E1"},"id":1}"#, Some(Unknown)),
            (r#"{"id":1,"result":{"mean":NaN}}"#, Some(Unknown)),
        ];
        let output: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();

        for holds_lines in [false, true] {
            let interceptor = Interceptor::new();
            if holds_lines {
                interceptor.expect_response();
            }

            let mut client = tempfile::tempfile().unwrap();
            let mut results = Vec::new();
            copy(
                output.as_bytes(),
                || &client,
                &interceptor,
                |seen| results.push(seen.report.result),
            )
            .unwrap();

            assert_eq!(results, lines.iter().filter_map(|(_, result)| *result).collect::<Vec<_>>());
            client.rewind().unwrap();
            assert!(io::read_to_string(client).unwrap() == output);
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use std::io::{Read, Seek};

    use approval_api::proto::OperationResult;
    use approval_fuzz::{few_mutations, mutate, run};
    use proptest::{prelude::*, sample::select};

    use super::{Interceptor, TaskEvent, copy};

    /// The results of a task's tool, and whether they are a success.
    const RESULTS: &[(&str, bool)] = &[
        (r#"{"content":[{"isError":true}]}"#, true),
        (r#"{"isError":false,"result":{"isError":true}}"#, true),
        (r#"{"isError":true,"result":{}}"#, false),
        (r#"{"isError":"no"}"#, false),
        (r#"{"resultType":"input_required"}"#, false),
        ("null", false),
        (r#""done""#, false),
    ];

    #[test]
    fn output_is_copied_and_a_task_succeeds_only_if_its_tool_does() {
        let start =
            select(vec![r#""id":1,"result""#, r#""method":"notifications/tasks","params""#]);
        let status = select(vec!["working", "completed", "failed", "cancelled"]);
        let cases = (start, status, select(RESULTS), few_mutations());
        let wanted = ["succeeded", "no success", "corrupted"];
        run("task messages", &wanted, cases, |(start, status, (result, is_success), mutations)| {
            let task = format!(r#"{{"taskId":"t1","status":"{status}","result":{result}}}"#);
            let mut output = mutate(format!("{{{start}:{task}}}").as_bytes(), &mutations);
            output.push(b'\n');

            let mut client = tempfile::tempfile().unwrap();
            let mut events: Vec<TaskEvent> = Vec::new();
            copy(
                output.as_slice(),
                || &client,
                &Interceptor::new(),
                |seen| events.extend(seen.task),
            )
            .unwrap();

            let mut copied = Vec::new();
            client.rewind().unwrap();
            client.read_to_end(&mut copied).unwrap();
            prop_assert_eq!(copied, output);
            if !mutations.is_empty() {
                return Ok("corrupted");
            }
            let has_succeeded = events.iter().any(|event| match event {
                TaskEvent::Ended(_, report) => report.result == OperationResult::Succeeded,
                TaskEvent::Started(_) => false,
            });
            prop_assert_eq!(has_succeeded, status == "completed" && is_success);
            Ok(if has_succeeded { "succeeded" } else { "no success" })
        });
    }
}
