//! Reads an operation's result from a GraphQL response. The HTTP status is 200 even for a failure.

use approval_api::json;

/// How much of a response is kept. A longer one is incomplete.
pub(super) const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// Data without errors.
    Data,
    /// A resolver can fail after it has done the work. Without `has_data`, not even as `null`, the
    /// execution has not begun (GraphQL, section 7.1).
    Errors { has_data: bool },
    /// The body may be a response, but is too long, too deep or cut off. The sender's selection
    /// decides how long it is.
    Incomplete,
    /// The body is not a GraphQL response.
    Unreadable,
}

impl Answer {
    pub(super) fn of(body: &[u8]) -> Self {
        let fields = json::written(body).ok().and_then(json::members);
        let Some(fields) = fields else {
            let is_object = body.trim_ascii_start().starts_with(b"{");
            return if is_object { Self::Incomplete } else { Self::Unreadable };
        };
        let errors = fields.get("errors").map(|errors| json::compact(errors));
        let has_no_errors = matches!(errors.as_deref(), None | Some("null" | "[]"));
        match (fields.get("data"), has_no_errors) {
            (Some(data), true) if data.get() != "null" => Self::Data,
            (_, true) => Self::Unreadable,
            (data, false) => Self::Errors { has_data: data.is_some() },
        }
    }
}
