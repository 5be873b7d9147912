//! Says which characters are a secret, for every entrance of the service. An entrance only chooses
//! what happens to them:
//!
//! | where | function | what happens to a secret |
//! |---|---|---|
//! | reasons and logs, which no hash covers | [`mask`] | it becomes `***` |
//! | the proxy, the MCP wrapper and the hook | [`hideable`], [`in_json`], [`commands`] | the caller replaces it with a keyed hash |
//! | a direct context, and the values that a route reads | [`in_context`] | the caller refuses the call |
//!
//! A false alarm blocks an operation or conceals a part of it, so anything ambiguous is no secret.
//! The input may be hostile, and the work is linear in its length. There is no I/O.

mod assignments;
mod authorization;
mod characters;
pub mod commands;
mod comments;
mod context;
mod encoding;
mod fields;
mod free_text;
#[cfg(test)]
mod fuzz_tests;
mod json;
mod lines;
pub mod names;
mod pairs;
mod private_keys;
mod readable;
mod shapes;
mod siblings;
mod sql;
#[cfg(test)]
mod tests;
mod text;
mod values;
mod variables;

pub use self::{
    comments::without_comment_markers,
    context::{SecretField, in_context},
    fields::{FieldRules, Hidden, JsonString, in_form, in_json, in_part},
    free_text::mask,
    lines::{LineSecret, ParseLine},
    pairs::may_be_secret_label,
    readable::is_switch,
    text::{Encoding, Kind, Secret, hideable, replace},
    values::is_inert,
    variables::reads_variables_indirectly,
};
