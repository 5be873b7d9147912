//! Recognises secrets by their shapes and names. Every entrance of the service uses this crate, and
//! treats what it finds in one of three ways:
//!
//! | where | function | what happens to a secret |
//! |---|---|---|
//! | reasons and logs, which no hash covers | [`mask`] | it becomes `***` |
//! | the proxy, the MCP wrapper and the hook | [`hideable`] | the caller replaces it with a keyed hash |
//! | a direct context, whose hash is fixed | [`in_context`] | the caller refuses the call |
//!
//! A false alarm blocks an operation or conceals a part of it, so anything ambiguous is no secret.
//! The input may be hostile, and the work is linear in its length. There is no I/O.

mod assignments;
mod comments;
mod context;
mod encoding;
#[cfg(test)]
mod fuzz_tests;
pub mod names;
pub mod shapes;
#[cfg(test)]
mod tests;
mod text;
mod values;

pub use self::{
    assignments::reads_variables_indirectly,
    comments::without_comment_markers,
    context::{SecretField, in_context},
    text::{Encoding, Kind, hideable, mask, replace},
    values::is_inert,
};
