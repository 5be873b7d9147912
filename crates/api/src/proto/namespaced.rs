//! The namespace of a request. Clients send it as metadata too, so that a proxy can route the call
//! without reading the message.

use super::{CheckHttpRequestRequest, GetPolicyRequest, PutWorkspaceRequest, envoy::CheckRequest};

/// The gRPC metadata key.
pub const NAMESPACE_KEY: &str = "x-approval-namespace";

/// A request of the API.
pub trait Namespaced {
    /// The request's namespace. `None` if the request has none.
    fn namespace(&self) -> Option<&str>;
}

/// An unset namespace is the default one.
fn or_default(namespace: &str) -> Option<&str> {
    Some(if namespace.is_empty() { "default" } else { namespace })
}

macro_rules! impl_namespaced {
    ($($request:ty),+ $(,)?) => {
        $(impl Namespaced for $request {
            fn namespace(&self) -> Option<&str> {
                or_default(&self.namespace)
            }
        })+
    };
}

// Implements the trait for every request with a `namespace` field: see build.rs.
include!(concat!(env!("OUT_DIR"), "/namespaced.rs"));
#[cfg(feature = "v1alpha")]
impl_namespaced!(
    super::v1alpha::GetStatsRequest,
    super::v1alpha::GetTrafficRequest,
    super::v1alpha::ListObservedBackendsRequest
);

impl Namespaced for PutWorkspaceRequest {
    fn namespace(&self) -> Option<&str> {
        or_default(self.workspace.as_ref().map_or("", |workspace| &workspace.namespace))
    }
}

impl Namespaced for GetPolicyRequest {
    fn namespace(&self) -> Option<&str> {
        None
    }
}

/// The route of a request determines its namespace.
impl Namespaced for CheckHttpRequestRequest {
    fn namespace(&self) -> Option<&str> {
        None
    }
}

/// The route of a request determines its namespace.
impl Namespaced for CheckRequest {
    fn namespace(&self) -> Option<&str> {
        None
    }
}

/// The policy's tool determines the namespace.
#[cfg(feature = "v1alpha")]
impl Namespaced for super::v1alpha::CheckToolCallRequest {
    fn namespace(&self) -> Option<&str> {
        None
    }
}
