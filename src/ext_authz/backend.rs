//! Which backend a proxy may use.

use approval_core::policy::{
    backend::{Backend, extensions::Extensions},
    routes::Refusal,
};
use approval_engine::auth::Caller;

use super::user::NO_USER_SOURCE;
use crate::config::UserSource;

/// The backend that the proxy names, if the proxy may use it. The proxy must also be able to
/// identify its users, or they could approve their own requests, and evade their stops.
pub(super) fn named_backend<'a>(
    extensions: &Extensions,
    caller: &'a Caller,
    users: &UserSource,
) -> Result<&'a Backend, Refusal> {
    let name = extensions.backend.as_deref();
    let backend = caller.policy.backends().get(name).map_err(Refusal::Unlisted)?;
    // Otherwise its ungated requests would evade every stop.
    let is_requester = |namespace| caller.scope(namespace).is_some();
    let why = match name {
        None if !backend.namespaces().any(is_requester) => {
            "the proxy is not a requester in a namespace of the top-level routes and tools"
                .to_owned()
        }
        Some(name) if !backend.principals.selects(&caller.principal) => {
            format!("the proxy is not among the principals of the backend {name}")
        }
        Some(name) if !is_requester(&backend.namespace) => {
            format!("the proxy is not a requester in the namespace of the backend {name}")
        }
        _ if extensions.user.is_none() && *users == UserSource::Unset => NO_USER_SOURCE.to_owned(),
        None | Some(_) => return Ok(backend),
    };
    Err(Refusal::Unlisted(why))
}
