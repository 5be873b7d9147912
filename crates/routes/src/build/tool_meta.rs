//! Chooses the metadata (`_meta`) of a tool call that an approval covers.
//!
//! Servers may read metadata as they read arguments: FastMCP finds the version of a tool there. So
//! a key is left out only if it is known to identify one attempt.
//!
//! The keys are those that Claude Code 2.1.358 and Codex 0.177.3 sent to a stdio server. Gemini CLI
//! 0.72.0, Copilot CLI 1.0.102, Qwen Code 0.24.4 and opencode 1.19.5 sent only `progressToken`, and
//! Kimi Code 2.1.0 nothing. VS Code's keys are from its source code.

use std::collections::BTreeMap;

use approval_api::json;
use serde_json::{Value, value::RawValue};

/// The metadata of the protocol itself.
const PROTOCOL_PREFIX: &str = "io.modelcontextprotocol/";

/// Identifiers that can differ when a model repeats a call.
const ATTEMPT_KEYS: [&str; 9] = [
    "progressToken",
    "traceparent",
    "tracestate",
    "baggage",
    "claudecode/toolUseId",
    "vscode.requestId",
    // Codex
    "callId",
    "itemId",
    "windowId",
];

/// Keys that say where a call comes from. Some servers keep state for each conversation, so an
/// approval covers them. But the client adds them to every call, so they don't disable cases.
const CONVERSATION_KEYS: [&str; 4] =
    ["vscode.conversationId", "sessionId", "threadId", CODEX_TURN_KEY];

const CODEX_TURN_KEY: &str = "x-codex-turn-metadata";

/// The metadata that an approval covers.
pub(crate) struct BoundMeta {
    /// A JSON object in compact form.
    pub(crate) json: String,
    /// Whether it only describes the conversation.
    pub(crate) is_conversation: bool,
}

impl BoundMeta {
    /// `None` if nothing is left to cover.
    pub(crate) fn of(mut meta: BTreeMap<String, &RawValue>) -> Option<Self> {
        meta.retain(|key, _| !ATTEMPT_KEYS.contains(&&**key) && !key.starts_with(PROTOCOL_PREFIX));
        let is_conversation = meta.keys().all(|key| CONVERSATION_KEYS.contains(&&**key));
        let fields = meta.iter().map(|(key, value)| {
            let turn = (key == CODEX_TURN_KEY).then(|| codex_turn(value)).flatten();
            (key.clone(), turn.unwrap_or_else(|| json::compact(value)))
        });
        (!meta.is_empty()).then(|| Self { json: json::object(fields), is_conversation })
    }
}

/// The part of Codex's turn metadata that tells a server where to act: the project's directories
/// and the sandbox mode. The rest describes the turn, such as its id, its model and the Git status.
fn codex_turn(turn: &RawValue) -> Option<String> {
    let turn = json::members(turn)?;
    let directories = turn.get("workspaces").map(|all| match json::members(all) {
        Some(all) => Value::from_iter(all.into_keys()).to_string(),
        None => json::compact(all),
    });
    let mode = turn.get("sandbox_mode").map(|mode| json::compact(mode));
    let fields = [("sandbox_mode", mode), ("workspaces", directories)].into_iter();
    Some(json::object(fields.filter_map(|(name, value)| Some((name.to_owned(), value?)))))
}
