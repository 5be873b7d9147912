//! Stage 1: reads a request in every way that a backend might.

pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod field_names;
pub(crate) mod form_fields;
mod mcp_methods;
pub(crate) mod multipart;
pub(crate) mod parsed;
pub(crate) mod path;
pub(crate) mod request;
pub(crate) mod stdio;
pub(crate) mod tool_call;
pub(crate) mod websocket;
