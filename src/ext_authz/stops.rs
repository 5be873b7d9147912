//! The stops for requests that pass without the gate.

use std::sync::Arc;

use approval_api::names::OnBehalfOf;
use approval_core::approval::stop::Stop;
use approval_engine::{
    auth::Caller,
    background::stops::{StopSubject, StopsByNamespace},
};
use approval_policy::{backend::Backend, routes::HttpRequest};

use super::{AuthorizationService, ProxyCheck, user::names};

impl AuthorizationService {
    /// The stops that apply to the sender of a request, in the namespaces of the backend in which
    /// the proxy is a requester.
    pub(super) fn stops_of_sender(
        &self,
        backend: &Backend,
        request: &HttpRequest<'_>,
        check: &ProxyCheck,
        caller: &Caller,
        active: &StopsByNamespace,
    ) -> Vec<Arc<Stop>> {
        let mut stops = Vec::new();
        for namespace in backend.namespaces() {
            let active = active.of(namespace);
            if !active.is_empty() && caller.scope(namespace).is_some() {
                stops.extend_from_slice(active);
            }
        }
        if stops.is_empty() {
            return stops;
        }
        let names = match &check.extensions.user {
            Some(user) => vec![user.to_string()],
            None => names(&self.proxy.on_behalf_of, request, &check.attributes),
        };
        let names = names.into_iter().filter(|name| !name.is_empty());
        let Ok(names) = names.map(OnBehalfOf::parse).collect::<Result<Vec<_>, _>>() else {
            // The sender cannot be identified.
            return stops;
        };
        let applies_to = |stop: &Stop, on_behalf_of: Option<&OnBehalfOf>| {
            let requester = caller.actor();
            let people = caller.policy.people();
            StopSubject { requester, on_behalf_of, people }.is_stopped_by(stop)
        };
        stops.retain(|stop| {
            if names.is_empty() {
                applies_to(stop, None)
            } else {
                names.iter().any(|name| applies_to(stop, Some(name)))
            }
        });
        stops
    }
}
