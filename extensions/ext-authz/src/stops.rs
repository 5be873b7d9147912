//! The stops for requests that pass without the gate.

use std::sync::Arc;

use approval_api::names::{Namespace, OnBehalfOf};
use approval_core::approval::{Operation, stop::Stop};
use approval_routes::HttpRequest;
use approval_service::extension::{StopSubject, StoppedCall, StopsByNamespace, auth::Caller};

use super::{AuthorizationService, ProxyCheck, user::names};

/// The sender of a request, as far as stops depend on it.
#[derive(Default)]
pub(super) struct Sender {
    /// The namespaces whose stops can apply. The proxy is a requester in each of them.
    pub(super) namespaces: Vec<Namespace>,
    /// The people that it acts for. `None` if they cannot be identified, so every stop applies.
    names: Option<Vec<OnBehalfOf>>,
}

impl Sender {
    /// The stops that apply to it, in any workspace.
    pub(super) fn stops(&self, caller: &Caller, active: &StopsByNamespace) -> Vec<Arc<Stop>> {
        let stops = self.namespaces.iter().flat_map(|namespace| active.of(namespace));
        let applicable = stops.filter(|stop| match self.names.as_deref() {
            None => true,
            Some([]) => applies_to(stop, caller, None),
            Some(names) => names.iter().any(|name| applies_to(stop, caller, Some(name))),
        });
        applicable.cloned().collect()
    }
}

fn applies_to(stop: &Stop, caller: &Caller, on_behalf_of: Option<&OnBehalfOf>) -> bool {
    let requester = caller.actor();
    let people = caller.policy().people();
    StopSubject { requester, on_behalf_of, people }.is_stopped_by(stop)
}

impl AuthorizationService {
    /// Logs a request that a stop has refused without a call to the gate.
    pub(super) fn log_stopped(&self, stop: &Stop, caller: &Caller, operation: Option<&Operation>) {
        self.approvals.stops().refusal_log.record(StoppedCall {
            namespace: &stop.namespace,
            stop_id: stop.id,
            principal: caller.principal(),
            operation: operation.map(|operation| (&operation.workspace_id, &operation.action)),
        });
    }

    pub(super) fn sender<'a>(
        &self,
        namespaces: impl Iterator<Item = &'a Namespace>,
        request: &HttpRequest<'_>,
        check: &ProxyCheck,
        caller: &Caller,
    ) -> Sender {
        let namespaces: Vec<_> =
            namespaces.filter(|namespace| caller.scope(namespace).is_some()).cloned().collect();
        if namespaces.is_empty() {
            return Sender::default();
        }
        let names = match &check.extensions.user {
            Some(user) => vec![user.to_string()],
            None => names(&self.proxy.on_behalf_of, request, &check.attributes),
        };
        let names = names.into_iter().filter(|name| !name.is_empty());
        Sender {
            namespaces,
            // One invalid name makes this `None`, so that every stop applies.
            names: names.map(|name| OnBehalfOf::parse(name).ok()).collect(),
        }
    }
}
