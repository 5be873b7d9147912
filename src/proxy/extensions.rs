//! The settings that a proxy sends in `context_extensions`. They come from its own configuration,
//! so no client can choose them.

use approval_core::policy::{backend::Backend, routes::Refusal};

use crate::{auth::Caller, proto::envoy::AttributeContext};

/// The key for the name of the backend.
pub(super) const BACKEND_KEY: &str = "backend";

/// The backend that the proxy names, if it may.
pub(super) fn backend<'a>(
    attributes: &AttributeContext,
    caller: &'a Caller,
) -> Result<&'a Backend, Refusal> {
    let name = attributes.context_extensions.get(BACKEND_KEY).map(String::as_str);
    let backend = caller.policy.backends().get(name).map_err(Refusal::Unlisted)?;
    let Some(name) = name else { return Ok(backend) };
    let why = if !backend.principals.selects(&caller.principal) {
        format!("the proxy is not among the principals of the backend {name}")
    } else if caller.scope(&backend.namespace).is_none() {
        // Its ungated requests would escape the stops of that namespace.
        format!("the proxy is not a requester in the namespace of the backend {name}")
    } else {
        return Ok(backend);
    };
    Err(Refusal::Unlisted(why))
}
