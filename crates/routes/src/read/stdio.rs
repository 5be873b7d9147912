//! The lines that an MCP client writes to a server's standard input.

use std::collections::BTreeMap;

use approval_api::json;
use serde_json::{Value, value::RawValue};

use super::tool_call::{EXTRA_FIELD_ERROR, McpMessage, Response, ToolCall};
use crate::{HttpRequest, Transport};

/// Why a line cannot be forwarded. The message completes the sentence "the line ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLine(String);

/// A line from an MCP client, classified without the policy.
#[derive(Debug)]
pub enum StdioMessage<'a> {
    /// The policy's tools decide.
    ToolCall {
        id: Value,
        name: String,
        arguments: Option<&'a RawValue>,
        /// The other parameters that an approval covers, in compact form.
        others: BTreeMap<String, String>,
    },
    /// An answer to the server's question, or an unknown method. Either could determine what a
    /// tool does, so it is allowed only if the policy gates no tool.
    Answer,
    /// A message that is allowed under every policy.
    Other,
}

impl<'a> StdioMessage<'a> {
    /// Classifies a line, without its line feed.
    ///
    /// # Errors
    ///
    /// If the line is not one unambiguous JSON-RPC message.
    pub fn classify(line: &'a [u8]) -> Result<Self, InvalidLine> {
        let message = one_message(line).map_err(InvalidLine)?;
        match McpMessage::parse(Some(message)).map_err(InvalidLine)? {
            McpMessage::ToolCall(ToolCall { client, name, arguments, others, .. }) => {
                Ok(Self::ToolCall { id: client.id, name, arguments, others })
            }
            McpMessage::Response(Response::Alone | Response::InBatch) | McpMessage::Steering(_) => {
                Ok(Self::Answer)
            }
            McpMessage::Response(Response::InToolCall) => {
                Err(InvalidLine(EXTRA_FIELD_ERROR.to_owned()))
            }
            McpMessage::Other => Ok(Self::Other),
        }
    }
}

/// The JSON of a line, if every server reads it as one message.
pub(crate) fn one_message(line: &[u8]) -> Result<&RawValue, String> {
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
