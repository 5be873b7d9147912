//! The headers and error bodies that the authority, the built-in proxy and the MCP wrapper share.

use std::time::Duration;

use serde_json::json;

/// The header that tells the backend which approval was used. Senders cannot set it.
pub const APPROVAL_ID_HEADER: &str = "x-approval-id";

/// The header with the label of a [`RejectionKind`].
pub const STATUS_HEADER: &str = "x-approval-status";

/// The longest warning. It shares the 2,000 characters of a reason with the requester's own reason.
pub const MAX_WARNING_CHARS: usize = 600;

/// The longest wait of a status URL. Many clients and load balancers give up after 60 s.
pub const MAX_STATUS_WAIT: Duration = Duration::from_secs(50);

/// When to retry a pending approval, in seconds. People need longer, and each retry costs a
/// database read.
pub const PENDING_RETRY_SECONDS: u64 = 10;

/// The form of an error body. Some clients print an error only in the form of their own API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorFormat {
    #[default]
    Plain,
    Stripe,
    Vault,
    Kubernetes,
    /// Like `Plain`, but the link has the compact form of the id. npm 11.19 prints a UUID as `***`.
    Npm,
}

impl ErrorFormat {
    /// The form that a request's sender reads. `header` looks up a header by its lower-case name.
    pub fn of<'a>(header: impl Fn(&str) -> Option<&'a str>) -> Self {
        let agent = header("user-agent").unwrap_or_default().to_ascii_lowercase();
        // Vault's CLI has the default `User-Agent` of Go.
        if agent.contains("vault") || header("x-vault-request").is_some() {
            Self::Vault
        } else if agent.contains("stripe") {
            Self::Stripe
        } else if agent.contains("kube") {
            Self::Kubernetes
        } else if agent.starts_with("npm/") {
            Self::Npm
        } else {
            Self::Plain
        }
    }

    /// The JSON body of an HTTP rejection. `label` is also the value of [`STATUS_HEADER`].
    pub fn body(self, code: u16, label: &str, reason: &str, message: &str) -> serde_json::Value {
        // Without `error`, Stripe's Node SDK 23.4 even resolves a 403 as a success.
        let mut body = json!({
            "approval_status": label,
            "reason": reason,
            "message": message,
            "error": message,
        });
        match self {
            Self::Plain | Self::Npm => {}
            Self::Stripe => {
                body["error"] =
                    json!({"type": "approval_error", "code": label, "message": message});
            }
            Self::Vault => body["errors"] = json!([message]),
            Self::Kubernetes => {
                body["kind"] = "Status".into();
                body["apiVersion"] = "v1".into();
                body["status"] = "Failure".into();
                body["code"] = code.into();
            }
        }
        body
    }
}

/// Why a request does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionKind {
    Pending,
    /// The request would pass, but the check consumes nothing.
    Ready,
    Denied,
    Refused,
    /// A `refuse` in the policy matches it.
    RefusedByPolicy,
    Repeated,
    Invalid,
    Incomplete,
    TooMany,
    Unavailable,
}

impl RejectionKind {
    /// The machine-readable status in [`STATUS_HEADER`].
    pub fn label(self) -> &'static str {
        match self {
            Self::Pending => "pending_approval",
            Self::Ready => "ready",
            Self::Denied => "denied",
            Self::Refused | Self::TooMany => "refused",
            Self::RefusedByPolicy => "refused_by_policy",
            Self::Repeated => "repeated",
            Self::Invalid => "invalid",
            Self::Incomplete => "incomplete",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The result of an MCP tool call that did not run, with a message for the model.
pub fn tool_error(message: &str) -> serde_json::Value {
    let content = json!([{ "type": "text", "text": message }]);
    // Clients that implement MCP 2026-07-28 refuse a result without its type.
    json!({ "resultType": "complete", "content": content, "isError": true })
}
