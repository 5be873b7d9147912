//! Reads the client's lines, and forwards, holds or refuses each.
//!
//! Nothing here waits for the authority or the server, so a cancellation takes effect at once.

use std::sync::Arc;

use approval_api::{escape::Sentence, json, next_step::NextStep};
use approval_routes::StdioMessage;
use serde_json::{Value, json, value::RawValue};
use tokio::io::{self, AsyncBufRead, AsyncBufReadExt, AsyncReadExt, BufReader};

use super::{
    backlog::MAX_LINE_BYTES,
    check::not_executed,
    connection::ToServer,
    held_tasks::{Fingerprint, TaskRequest},
    log,
    session::Session,
    task_extension,
};

/// JSON-RPC 2.0, section 5.1.
const INVALID_REQUEST: i32 = -32600;

/// Serves the client until it closes our stdin.
pub(super) async fn read(session: Arc<Session>, to_server: ToServer) {
    let mut input = BufReader::new(io::stdin());
    loop {
        match next_line(&mut input).await {
            Ok(Line::Complete(line)) if line.trim_ascii().is_empty() => {}
            Ok(Line::Complete(line)) => dispatch(&session, &to_server, line),
            Ok(Line::TooLong) => {
                let why = format!("the line is longer than {} MiB", MAX_LINE_BYTES >> 20);
                Envelope::default().refuse(&session, &to_server, &why);
            }
            Ok(Line::End) => break,
            Err(error) => {
                log(format_args!("cannot read stdin: {error}"));
                break;
            }
        }
    }
    session.close();
}

#[derive(Debug, PartialEq)]
enum Line {
    /// A line, without its line feed.
    Complete(Vec<u8>),
    /// The line was too long, and was skipped.
    TooLong,
    End,
}

async fn next_line(input: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Line> {
    let mut line = Vec::new();
    let mut is_too_long = false;
    loop {
        let length = (&mut *input).take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut line).await?;
        if line.pop_if(|last| *last == b'\n').is_some() || length < MAX_LINE_BYTES {
            return Ok(match length {
                _ if is_too_long => Line::TooLong,
                0 => Line::End,
                _ => Line::Complete(line),
            });
        }
        is_too_long = true;
        line.clear();
    }
}

fn dispatch(session: &Arc<Session>, to_server: &ToServer, line: Vec<u8>) {
    let envelope = Envelope::read(&line);
    if !envelope.is_response && !envelope.id.is_null() {
        session.observe_request(&envelope.id, envelope.result_of.as_deref());
    }

    match StdioMessage::classify(&line) {
        Err(why) => envelope.refuse(session, to_server, &format!("the line {why}")),
        // Its response would be mistaken for the result of the open call.
        Ok(_) if !envelope.is_response && session.is_open(&envelope.id) => {
            let why = "the id is already used by an open tool call";
            Envelope::default().refuse(session, to_server, why);
        }
        Ok(StdioMessage::ToolCall { id, name, arguments, others }) => {
            let room = match session.backlog.reserve_checked(&line) {
                Ok(room) => room,
                Err(why) => {
                    return session.fail_call(&id, &not_executed(why, NextStep::NoWorkaround));
                }
            };
            let warning = session.warning(&name, arguments);
            let fingerprint =
                envelope.supports_tasks.then(|| Fingerprint::of(&name, arguments, &others));
            session.start_call(id, room.fill(line), warning, fingerprint, to_server.clone());
        }
        Ok(StdioMessage::Answer | StdioMessage::Other)
            if !envelope.id.is_null()
                && let Some(request) = &envelope.task_request =>
        {
            session.held_tasks.answer(envelope.id.clone(), request, envelope.supports_tasks);
        }
        Ok(StdioMessage::Answer) => {
            let line = match session.backlog.reserve_checked(&line) {
                Ok(room) => room.fill(line),
                Err(why) => return envelope.refuse(session, to_server, &why),
            };
            let session = session.clone();
            let to_server = to_server.clone();
            tokio::spawn(async move {
                match session.check_answer(line.clone()).await {
                    Ok(()) => drop(to_server.send(line)),
                    // JSON-RPC forbids a response to a notification.
                    Err(why) if envelope.id.is_null() => log_refusal(&why),
                    Err(why) => envelope.refuse(&session, &to_server, &why),
                }
            });
        }
        Ok(StdioMessage::Other) => {
            if let Some(id) = &envelope.cancels {
                session.cancel(id);
            }
            if envelope.is_discovery {
                session.connection.interceptor.expect_discovery(&envelope.id);
            }
            match session.backlog.reserve_unchecked(&line) {
                // If the server is gone, this process is about to exit.
                Some(room) => drop(to_server.send(room.fill(line))),
                None => envelope.refuse(session, to_server, "the server is not reading its input"),
            }
        }
    }
}

fn log_refusal(why: &str) {
    log(format_args!("refused a message from the client: {}", Sentence(why)));
}

/// The fields needed to respond to a line. They never cause it to be forwarded, so parsing is
/// lenient.
#[derive(Default)]
struct Envelope {
    /// Null if the line has none.
    id: Value,
    /// Whether the line answers a request of the server.
    is_response: bool,
    /// The id of the request that the line cancels.
    cancels: Option<Value>,
    /// The id of the task whose result the line asks for.
    result_of: Option<String>,
    /// Set if the line is about a task of the wrapper.
    task_request: Option<TaskRequest>,
    /// Whether the line declares the extension for tasks.
    supports_tasks: bool,
    /// Whether the line asks for the server's capabilities.
    is_discovery: bool,
}

impl Envelope {
    fn read(line: &[u8]) -> Self {
        let message = serde_json::from_slice::<&RawValue>(line).ok();
        let message = message.and_then(json::members).unwrap_or_default();
        let id = message.get("id").and_then(|id| Self::parse_id(id));
        let method = message.get("method").and_then(|method| json::text(method));
        let params = message.get("params").and_then(|params| json::members(params));
        let params = params.unwrap_or_default();
        let task_id = params.get("taskId").and_then(|id| json::text(id));
        let has_outcome = message.contains_key("result") || message.contains_key("error");
        let is_response = id.is_some() && method.is_none() && has_outcome;

        let mut envelope = Self { id: id.unwrap_or_default(), is_response, ..Self::default() };
        envelope.supports_tasks =
            params.get("_meta").is_some_and(|meta| task_extension::is_declared(meta));
        match method.as_deref().unwrap_or_default() {
            "notifications/cancelled" => {
                envelope.cancels = params.get("requestId").and_then(|id| Self::parse_id(id));
            }
            "server/discover" => envelope.is_discovery = true,
            "tasks/result" => envelope.result_of = task_id,
            method => envelope.task_request = task_id.and_then(|id| TaskRequest::new(method, id)),
        }
        envelope
    }

    fn parse_id(raw: &RawValue) -> Option<Value> {
        let id = serde_json::from_str::<Value>(raw.get()).ok();
        id.filter(|id| id.is_string() || id.is_number())
    }

    /// Sends an error to the side that waits for a response with this id.
    fn refuse(self, session: &Session, to_server: &ToServer, why: &str) {
        log_refusal(why);
        let error = json!({ "code": INVALID_REQUEST, "message": format!("approvalctl: {why}") });
        let response = json!({ "jsonrpc": "2.0", "id": self.id, "error": error });
        if self.is_response {
            let line = response.to_string().into_bytes();
            if let Some(room) = session.backlog.reserve_unchecked(&line) {
                let _ = to_server.send(room.fill(line));
            }
        } else {
            session.connection.respond(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_part_of_an_overlong_line_is_taken_for_a_line() {
        let longest = "x".repeat(MAX_LINE_BYTES - 1);
        let input = format!("a\r\n{longest}\n{longest}x\n{longest}x{longest}xb\nc");
        let mut input = input.as_bytes();
        let complete = |text: &str| Line::Complete(text.into());
        let first = complete("a\r");
        let last = complete("c");
        for expected in [first, complete(&longest), Line::TooLong, Line::TooLong, last, Line::End] {
            assert!(next_line(&mut input).await.unwrap() == expected);
        }
    }
}
