//! Why a login at an OpenID provider has failed, in words that anybody may read.

use approval_api::escape::Visible;
use reqwest::StatusCode;

const MAX_REFUSAL_CHARS: usize = 500;

/// Why a login failed. It holds no secrets.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    #[error("{0} cannot be reached: {1}")]
    Unreachable(String, String),
    #[error("{0} answered {1}")]
    Refused(String, String),
    #[error("{provider} answered {status}: {}", describe_refusal(code, description))]
    ErrorCode {
        provider: String,
        status: StatusCode,
        /// Such as `invalid_client` or `invalid_grant` (RFC 6749, section 5.2).
        code: String,
        /// Empty if the provider gave none.
        description: String,
    },
    #[error("{0} answered {1}")]
    Status(String, StatusCode),
    #[error("{0} gave a login that is not valid for this page; the log says why")]
    Invalid(String),
    #[error("the client secret cannot be read: {0}")]
    Secret(String),
    #[error("the code is not one that this page has given to a terminal")]
    Code,
}

impl LoginError {
    /// Whether the token endpoint rejects our client id or secret. Providers differ in the code
    /// that comes with a 401: Keycloak sends `unauthorized_client`.
    pub(super) fn is_invalid_client(&self) -> bool {
        match self {
            Self::ErrorCode { status, code, .. } => {
                *status == StatusCode::UNAUTHORIZED || code == "invalid_client"
            }
            Self::Status(_, status) => *status == StatusCode::UNAUTHORIZED,
            _ => false,
        }
    }

    /// Some providers quote the request in their description, and anybody can read the error.
    pub(super) fn hide(&mut self, secret: &str) {
        if let Self::ErrorCode { description, .. } = self
            && !secret.is_empty()
        {
            let encoded: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
            *description = description.replace(secret, "[hidden]").replace(&encoded, "[hidden]");
        }
    }
}

/// A provider's `error` and `error_description`, shortened, and without control characters.
pub(in crate::auth) fn describe_refusal(code: &str, description: &str) -> String {
    let text =
        if description.is_empty() { code.to_owned() } else { format!("{code}: {description}") };
    let text: String = text.trim_end_matches('.').chars().take(MAX_REFUSAL_CHARS).collect();
    Visible(&text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_of_a_refusal_is_one_line_without_the_secret() {
        let mut refusal = LoginError::ErrorCode {
            provider: "corp".to_owned(),
            status: StatusCode::BAD_REQUEST,
            code: "invalid_client".to_owned(),
            description: "Wrong secret a:b (a%3Ab).\nTrace 7".to_owned(),
        };

        refusal.hide("a:b");

        let text = refusal.to_string();
        assert!(text.contains("invalid_client: Wrong secret [hidden] ([hidden])."), "{text}");
        assert!(text.ends_with("Trace 7") && !text.contains('\n'), "{text}");
    }

    #[test]
    fn rejected_secret_is_recognised_by_its_status_or_its_code() {
        let error = |status, code: &str| LoginError::ErrorCode {
            provider: "corp".to_owned(),
            status,
            code: code.to_owned(),
            description: String::new(),
        };
        let rejected = error(StatusCode::UNAUTHORIZED, "unauthorized_client");
        assert!(rejected.is_invalid_client());
        assert_eq!(rejected.to_string(), "corp answered 401 Unauthorized: unauthorized_client");
        assert!(LoginError::Status(String::new(), StatusCode::UNAUTHORIZED).is_invalid_client());
        assert!(error(StatusCode::BAD_REQUEST, "invalid_client").is_invalid_client());
        assert!(!error(StatusCode::BAD_REQUEST, "invalid_grant").is_invalid_client());
    }
}
