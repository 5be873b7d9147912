//! Backends: the systems behind proxies, each with its own routes and tools.

use std::collections::BTreeMap;

use approval_api::{
    names::{BackendName, NameError, Namespace, Principal},
    selector::Selector,
};
use serde::Deserialize;

use crate::{GateRule, Routes, Wait};

pub mod extensions;

/// Whether a backend's decisions take effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    #[default]
    Enforce,
    /// Decisions are only counted, except for routes and tools with `enforce = true`.
    Observe,
}

/// A system behind a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend {
    pub name: BackendName,
    pub mode: Mode,
    /// The namespace of the routes and tools that don't set their own.
    pub namespace: Namespace,
    /// The proxies that may name it.
    pub principals: Selector<Principal>,
    pub routes: Routes,
    /// The `wait` of the routes that don't set their own.
    pub wait: Wait,
    /// In observe mode, if anything is enforced: a copy of the routes and tools in which only the
    /// enforced ones are gated.
    pub(crate) enforced: Option<Routes>,
}

impl Backend {
    /// `routes` must be complete, because observe mode copies the enforced ones here.
    pub fn new(
        name: BackendName,
        mode: Mode,
        namespace: Namespace,
        principals: Selector<Principal>,
        routes: Routes,
        wait: Wait,
    ) -> Self {
        let enforced = if mode == Mode::Observe { routes.only_enforced() } else { None };
        Self { name, mode, namespace, principals, routes, wait, enforced }
    }

    /// Whether the stops of a namespace apply to its ungated requests. If a route sets a different
    /// namespace from the backend's, an ungated request could belong to either.
    pub fn serves(&self, namespace: &Namespace) -> bool {
        self.namespace == *namespace || self.routes.gated_namespaces().contains(namespace)
    }

    /// The namespaces that it [serves](Self::serves), possibly with a duplicate.
    pub fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        [&self.namespace].into_iter().chain(self.routes.gated_namespaces())
    }
}

/// The backends of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backends(BTreeMap<BackendName, Backend>);

/// Why a check has no backend. The request's sender sees this error, so it does not reveal which
/// backends exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownBackend {
    #[error(
        "the proxy names no backend: set `backend` in Envoy's context_extensions, or ask at /check/NAME"
    )]
    Unnamed,
    #[error("the backend's name {0}")]
    InvalidName(NameError),
    #[error("the policy has no backend {0:?}")]
    Unlisted(BackendName),
}

impl FromIterator<Backend> for Backends {
    fn from_iter<I: IntoIterator<Item = Backend>>(backends: I) -> Self {
        Self(backends.into_iter().map(|backend| (backend.name.clone(), backend)).collect())
    }
}

impl Backends {
    /// The backends, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Backend> {
        self.0.values()
    }

    /// Lets the caller add a backend's gRPC descriptors, which come from a separate file.
    pub fn get_mut(&mut self, name: &BackendName) -> Option<&mut Backend> {
        self.0.get_mut(name)
    }

    /// The backends in observe mode.
    pub fn observed(&self) -> impl Iterator<Item = &Backend> {
        self.iter().filter(|backend| backend.mode == Mode::Observe)
    }

    /// The names of the observed backends that [serve](Backend::serves) a namespace.
    pub fn observed_in(&self, namespace: &Namespace) -> Vec<String> {
        let serving = self.observed().filter(|backend| backend.serves(namespace));
        serving.map(|backend| backend.name.to_string()).collect()
    }

    /// Whether the policy has no routes or tools at all.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The rules of the gated routes and tools of all backends.
    pub fn gate_rules(&self) -> impl Iterator<Item = &GateRule> {
        self.iter().flat_map(|backend| backend.routes.gate_rules())
    }

    /// The backend that a proxy names.
    ///
    /// # Errors
    ///
    /// If the name is missing or unknown, even if there is only one backend: its rules may have
    /// been written for another system.
    pub fn get(&self, name: Option<&str>) -> Result<&Backend, UnknownBackend> {
        let name = name.ok_or(UnknownBackend::Unnamed)?;
        let name = BackendName::parse(name).map_err(UnknownBackend::InvalidName)?;
        self.0.get(&name).ok_or(UnknownBackend::Unlisted(name))
    }
}
