//! Which backend a proxy may use.

use approval_api::ext_authz::RejectionKind;
use approval_policy::proxy_config::UserSource;
use approval_routes::backend::{Backend, extensions::Extensions};
use approval_service::extension::auth::Caller;

use super::{response::Rejection, user::NO_USER_SOURCE};

/// The backend that the proxy names, if the proxy may use it. The proxy must also be able to
/// identify its users, or they could approve their own requests, and evade their stops.
pub(super) fn named_backend<'a>(
    extensions: &Extensions,
    caller: &'a Caller,
    users: &UserSource,
) -> Result<&'a Backend, Rejection> {
    let backend = caller.policy().backends().get(extensions.backend.as_deref());
    let backend = backend.map_err(|error| Rejection::plain(RejectionKind::Refused, error))?;
    let name = &backend.name;
    let why = if !backend.principals.selects(caller.principal()) {
        format!("the proxy is not among the principals of the backend {name}")
    } else if caller.scope(&backend.namespace).is_none() {
        // Stops are looked up only in namespaces where the proxy is a requester, so this proxy's
        // ungated requests would evade them.
        format!("the proxy is not a requester in the namespace of the backend {name}")
    } else if extensions.user.is_none() && *users == UserSource::Unset {
        NO_USER_SOURCE.to_owned()
    } else {
        return Ok(backend);
    };
    Err(Rejection::plain(RejectionKind::Refused, why))
}
