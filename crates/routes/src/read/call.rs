//! A name with arguments: the call of an MCP tool, or the top-level field of a GraphQL operation.

use serde_json::{Map, Value, value::RawValue};

use super::tool_call::ToolCall;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    Tool,
    Graphql,
}

/// What a rule reads instead of a request's body.
pub(crate) struct Call<'a> {
    pub(crate) kind: CallKind,
    /// The tool, or the operation's type and the field, as in `mutation volumeDelete`.
    pub(crate) name: &'a str,
    pub(crate) arguments: Option<&'a RawValue>,
    /// The approval covers these context fields besides the arguments: `{"tool": "drop_db"}`.
    pub(crate) bound: Map<String, Value>,
    /// [`ToolCall::undeclared`], each with the prefix `params.`. Empty for GraphQL.
    pub(crate) undeclared: Vec<String>,
}

impl<'a> Call<'a> {
    pub(crate) fn of_tool(call: &'a ToolCall<'_>) -> Self {
        let mut bound = Map::from_iter([("tool".to_owned(), Value::from(&*call.name))]);
        if !call.others.is_empty() {
            let others =
                call.others.iter().map(|(name, value)| (name.clone(), value.as_str().into()));
            bound.insert("params".to_owned(), Value::Object(others.collect()));
        }
        let undeclared = call.undeclared.iter().map(|name| format!("params.{name}")).collect();
        Self {
            kind: CallKind::Tool,
            name: &call.name,
            arguments: call.arguments,
            bound,
            undeclared,
        }
    }
}
