//! The parts of a proxied request that an approval covers, but that approvers cannot read.

use approval_api::digest::Context;
use approval_core::policy::routes::{REQUEST_FIELD, UNKNOWN_FIELD, UNKNOWN_MESSAGE};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::inbox) enum Unshown {
    /// The body is too large, or not text.
    Body,
    GrpcMessage,
    GrpcFields,
}

impl Unshown {
    pub(in crate::inbox) fn of(context: &Context) -> Option<Self> {
        // A list has up to 1,000 contexts, and most need not be parsed.
        let text = context.as_str();
        if !text.contains("_sha256") && !text.contains(UNKNOWN_FIELD) {
            return None;
        }
        let context: Value = serde_json::from_str(text).ok()?;
        let request = context.get(REQUEST_FIELD)?;
        let has_hash = request.get("body_sha256").or(request.get("arguments_sha256")).is_some();
        match request.get(UNKNOWN_FIELD) {
            Some(unknown) if unknown[0] == UNKNOWN_MESSAGE => Some(Self::GrpcMessage),
            _ if has_hash => Some(Self::Body),
            Some(_) => Some(Self::GrpcFields),
            None => None,
        }
    }

    /// The badge in lists.
    pub(in crate::inbox) fn flag(&self) -> &'static str {
        match self {
            Self::Body | Self::GrpcMessage => "Body not shown",
            Self::GrpcFields => "Unknown fields",
        }
    }

    pub(in crate::inbox) fn warning(&self) -> &'static str {
        match self {
            Self::Body => "The request has a body. Only its hash is shown.",
            Self::GrpcMessage => {
                "The gRPC message cannot be shown, because the policy has no descriptors for its \
                 backend."
            }
            Self::GrpcFields => {
                "Part of the gRPC message cannot be shown, because it is not in the descriptors. \
                 The backend may still act on it."
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_with_content_that_is_only_hashed_is_flagged() {
        for (request, expected) in [
            (r#"{"body_sha256":"ab"}"#, Some(Unshown::Body)),
            (r#"{"arguments_sha256":"ab"}"#, Some(Unshown::Body)),
            (r#"{"body_sha256":"ab","not_in_descriptors":["field 7 of A"]}"#, Some(Unshown::Body)),
            (r#"{"body":"{}","not_in_descriptors":["field 7 of A"]}"#, Some(Unshown::GrpcFields)),
            (
                r#"{"body_sha256":"ab","not_in_descriptors":["the message"]}"#,
                Some(Unshown::GrpcMessage),
            ),
            (r#"{"body":"body_sha256"}"#, None),
        ] {
            let context = format!(r#"{{"image_sha256":"ab","request":{request}}}"#);
            assert_eq!(Unshown::of(&Context::from_canonical(&context)), expected, "{request}");
        }
    }
}
