//! The parts of a proxied request that an approval covers, but that approvers cannot read.

use approval_api::{
    digest::Context,
    json::{Children, Lists, Tree},
};
use approval_routes::{
    GRAPHQL_FIELD, REQUEST_FIELD, UNKNOWN_FIELD, UNKNOWN_MESSAGE, without_hidden_values,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unshown {
    /// The body is too large, or not text.
    Body,
    /// The body has a secret that cannot be separated from the rest.
    HiddenBody,
    GrpcMessage,
    GrpcFields,
    GraphqlDocument,
    /// Only the server knows the defaults of arguments that were not sent.
    GraphqlDefaults,
}

impl Unshown {
    pub fn of(context: &Context) -> Option<Self> {
        // A list has up to 1,000 contexts, and most need not be parsed.
        let text = context.as_str();
        if !["_sha256", "hidden ", UNKNOWN_FIELD, GRAPHQL_FIELD]
            .iter()
            .any(|name| text.contains(name))
        {
            return None;
        }

        let Children::Fields(fields) = Tree::of_context(context, Lists::Skip).children else {
            return None;
        };
        let Children::Fields(request) = &fields.get(REQUEST_FIELD)?.children else { return None };

        let has_hash = request.get("body_sha256").or(request.get("arguments_sha256")).is_some();
        let body = request.get("body").and_then(Tree::string).unwrap_or_default();
        // Quotes and SQL comment markers stay visible, but tell an approver nothing.
        let visible = without_hidden_values(&body);
        let is_hidden = visible != *body && !visible.contains(char::is_alphanumeric);
        match request.get(UNKNOWN_FIELD) {
            _ if is_hidden => Some(Self::HiddenBody),
            Some(unknown) if unknown.text.starts_with(&format!("[\"{UNKNOWN_MESSAGE}\"")) => {
                Some(Self::GrpcMessage)
            }
            _ if has_hash => Some(Self::Body),
            Some(_) => Some(Self::GrpcFields),
            None if request.contains_key("graphql_sha256") => Some(Self::GraphqlDocument),
            None => request.get(GRAPHQL_FIELD).map(|_| Self::GraphqlDefaults),
        }
    }

    /// The badge in lists.
    pub fn flag(&self) -> Option<&'static str> {
        match self {
            Self::Body | Self::HiddenBody | Self::GrpcMessage | Self::GraphqlDocument => {
                Some("Body not shown")
            }
            Self::GrpcFields => Some("Unknown fields"),
            Self::GraphqlDefaults => None,
        }
    }

    pub fn warning(&self) -> &'static str {
        match self {
            Self::Body => "The request has a body. Only its hash is shown.",
            Self::HiddenBody => "The whole body is hidden, because it may contain a secret.",
            Self::GrpcMessage => {
                "The gRPC message cannot be shown, because the policy has no descriptors for its \
                 backend."
            }
            Self::GrpcFields => {
                "Part of the gRPC message cannot be shown, because it is not in the descriptors. \
                 The backend may still act on it."
            }
            Self::GraphqlDocument => {
                "The GraphQL document is too large, so only its hash is shown. It can have further \
                 fields with arguments. The schema's defaults are not shown either."
            }
            Self::GraphqlDefaults => {
                "The schema's defaults are not shown. They apply to arguments that were not sent."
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
            (r#"{"graphql":"{}"}"#, Some(Unshown::GraphqlDefaults)),
            (r#"{"graphql_sha256":"ab"}"#, Some(Unshown::GraphqlDocument)),
            (r#"{"body":"body_sha256"}"#, None),
        ] {
            let context = format!(r#"{{"image_sha256":"ab","request":{request}}}"#);
            assert_eq!(Unshown::of(&Context::from_canonical(&context)), expected, "{request}");
        }
    }

    #[test]
    fn body_with_only_punctuation_between_hidden_values_is_flagged() {
        for (body, expected) in [
            ("█", Some(Unshown::HiddenBody)),
            ("█--█", Some(Unshown::HiddenBody)),
            ("█\\n", Some(Unshown::HiddenBody)),
            ("name=a&token=█", None),
            ("{}", None),
        ] {
            let hidden = body.replace('█', &format!("hidden {}", "0f".repeat(16)));
            let context = format!(r#"{{"note":"hidden ","request":{{"body":"{hidden}"}}}}"#);
            assert_eq!(Unshown::of(&Context::from_canonical(&context)), expected, "{body}");
        }
    }
}
