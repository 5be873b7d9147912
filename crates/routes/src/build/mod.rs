//! Stage 4: builds the operation that approvers see, and that their approval covers.

pub(crate) mod covered;
pub(crate) mod credentials;
pub(crate) mod gated;
pub(crate) mod numbers;
pub(crate) mod operation;
pub(crate) mod path_variants;
pub(crate) mod request_parts;
pub(crate) mod secrets;
pub(crate) mod source;
pub(crate) mod tool_meta;
pub(crate) mod undeclared;
pub(crate) mod volatile;
