//! A problem with one field of a request.

/// A field of a request that is missing, malformed or over its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The path of the field, as in the API: `context`, `workspace.id`.
    pub field: String,
    /// What is wrong with it.
    pub description: String,
}
