//! Copies the server's output to the client, and parses its responses as they pass.
//!
//! A result can hold a large file, so no line is ever held in memory.

use std::io::{self, BufRead, BufReader, Read, Write};

use approval_api::proto;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use super::schemas::Tool;

/// The errors of JSON-RPC 2.0 (section 5.1) with which a server refuses a request before it runs.
const REFUSAL_CODES: [i64; 3] = [-32600, -32601, -32602];

/// The relevant parts of a server response.
pub(super) struct Response {
    pub(super) id: Value,
    /// The result of the operation, if the request was a tool call.
    pub(super) result: proto::Result,
    /// The tools, if the request was `tools/list`.
    pub(super) tools: Vec<Tool>,
}

#[derive(Deserialize)]
struct Message {
    id: Value,
    result: Option<ResultFields>,
    error: Option<ErrorFields>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResultFields {
    is_error: Option<bool>,
    /// Since MCP 2026-07-28. With `input_required`, the tool has not finished.
    result_type: Option<String>,
    /// The tool continues in the background (MCP 2025-11-25).
    task: Option<IgnoredAny>,
    tools: Option<Vec<Tool>>,
}

#[derive(Deserialize)]
struct ErrorFields {
    code: i64,
}

impl Message {
    /// `None` for a request of the server, whose id may equal one of the client's.
    fn response(self) -> Option<Response> {
        let (result, tools) = match (self.result, self.error) {
            (_, Some(error)) if REFUSAL_CODES.contains(&error.code) => {
                (proto::Result::Failed, None)
            }
            (_, Some(_)) => (proto::Result::Unknown, None),
            (Some(ResultFields { is_error, result_type, task, tools }), None) => {
                let is_final = task.is_none() && result_type.is_none_or(|kind| kind == "complete");
                let result = match is_error {
                    _ if !is_final => proto::Result::Unknown,
                    Some(true) => proto::Result::Failed,
                    Some(false) | None => proto::Result::Succeeded,
                };
                (result, tools)
            }
            (None, None) => return None,
        };
        Some(Response { id: self.id, result, tools: tools.unwrap_or_default() })
    }
}

/// Copies lines until the server closes its output. `lock` locks the client's stream for one line.
///
/// `observe` is called before the line feed is written, so the client cannot react to a response
/// that we have not seen yet.
pub(super) fn copy<W: Write>(
    mut server: impl BufRead,
    lock: impl Fn() -> W,
    mut observe: impl FnMut(Response),
) -> io::Result<()> {
    while !server.fill_buf()?.is_empty() {
        let mut client = lock();
        let mut line = BufReader::new(CopiedLine { from: &mut server, to: &mut client });
        let message = serde_json::from_reader::<_, Message>(&mut line);
        // The rest of a line that is not a response.
        io::copy(&mut line, &mut io::sink())?;
        drop(line);
        if let Some(response) = message.ok().and_then(Message::response) {
            observe(response);
        }
        server.skip_until(b'\n')?;
        client.write_all(b"\n")?;
        client.flush()?;
    }
    Ok(())
}

/// Reads up to the next line feed, and writes out everything that it reads.
struct CopiedLine<R, W> {
    from: R,
    to: W,
}

impl<R: BufRead, W: Write> Read for CopiedLine<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.from.fill_buf()?;
        let length = available.iter().take(buffer.len()).take_while(|byte| **byte != b'\n').count();
        buffer[..length].copy_from_slice(&available[..length]);
        self.to.write_all(&buffer[..length])?;
        self.from.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Seek;

    use proto::Result::{Failed, Succeeded, Unknown};

    use super::*;

    #[test]
    fn output_is_copied_unchanged_and_only_responses_are_observed() {
        let large = format!(r#"{{"result":{{"content":"{}"}},"id":1}}"#, "x".repeat(50_000));
        let lines = [
            (&*large, Some(Succeeded)),
            ("Listening on stdio", None),
            ("", None),
            (r#"{"id":1,"method":"roots/list"}"#, None),
            (r#"{"method":"notifications/message"}"#, None),
            ("{ \"id\": 1, \"result\": {\"isError\": true} }\r", Some(Failed)),
            (r#"{"id":1,"result":{"resultType":"complete"}}"#, Some(Succeeded)),
            (r#"{"id":1,"result":{"resultType":"input_required"}}"#, Some(Unknown)),
            (r#"{"id":1,"result":{"task":{"status":"working"}}}"#, Some(Unknown)),
            (r#"{"id":1,"error":{"code":-32602}}"#, Some(Failed)),
            (r#"{"id":1,"error":{"code":-32603}}"#, Some(Unknown)),
        ];
        let output: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();
        let (mut client, mut results) = (tempfile::tempfile().expect("a file"), Vec::new());
        copy(output.as_bytes(), || &client, |seen| results.push(seen.result)).expect("copied");
        assert_eq!(results, lines.iter().filter_map(|(_, result)| *result).collect::<Vec<_>>());
        client.rewind().expect("a file");
        assert!(io::read_to_string(client).expect("text") == output);
    }
}
