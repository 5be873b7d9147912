//! Backends: the systems behind proxies, each with its own routes and tools.

use std::collections::BTreeMap;

use approval_api::names::{BackendName, Namespace, Principal};
use serde::Deserialize;

use super::{
    Selector,
    routes::{GateRule, Routes, Wait},
};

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
    /// `None`: the default backend, which has the top-level routes and tools.
    pub name: Option<BackendName>,
    pub mode: Mode,
    /// The namespace of the routes and tools that don't set their own.
    pub namespace: Namespace,
    /// The proxies that may name it.
    pub principals: Selector<Principal>,
    pub routes: Routes,
    /// The `wait` of the routes that don't set their own.
    pub(super) wait: Wait,
    /// In observe mode, if anything is enforced: a copy of the routes and tools in which only the
    /// enforced ones are gated.
    pub(super) enforced: Option<Routes>,
}

impl Backend {
    /// The name, or an empty string for the default backend.
    pub fn label(&self) -> &str {
        self.name.as_ref().map_or("", BackendName::as_str)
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
pub struct Backends {
    pub(super) default: Backend,
    pub(super) named: BTreeMap<BackendName, Backend>,
}

impl Backends {
    /// The backends that have routes or tools: the default one first, then the others by name.
    pub fn iter(&self) -> impl Iterator<Item = &Backend> {
        self.default().into_iter().chain(self.named.values())
    }

    /// The backends in observe mode. All of them have a name.
    pub fn observed(&self) -> impl Iterator<Item = &Backend> {
        self.named.values().filter(|backend| backend.mode == Mode::Observe)
    }

    /// The names of the observed backends that [serve](Backend::serves) a namespace.
    pub fn observed_in(&self, namespace: &Namespace) -> Vec<String> {
        let serving = self.observed().filter(|backend| backend.serves(namespace));
        serving.map(|backend| backend.label().to_owned()).collect()
    }

    /// Whether the policy has no routes or tools at all.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The rules of the gated routes and tools of all backends.
    pub fn gate_rules(&self) -> impl Iterator<Item = &GateRule> {
        self.iter().flat_map(|backend| backend.routes.gate_rules())
    }

    /// The backend that a proxy names, or the default one if it names none. An unknown name never
    /// falls back to the default backend, whose rules were written for another system.
    ///
    /// The error is a message for the sender of the request, so it lists no other backends.
    pub fn get(&self, name: Option<&str>) -> Result<&Backend, String> {
        let Some(name) = name else {
            let why = "no backend is named, and the policy has no top-level routes or tools";
            return self.default().ok_or_else(|| why.to_owned());
        };
        let name = BackendName::parse(name).map_err(|why| format!("the backend's name {why}"))?;
        self.named.get(&name).ok_or_else(|| format!("the policy has no backend {name:?}"))
    }

    fn default(&self) -> Option<&Backend> {
        (!self.default.routes.is_empty()).then_some(&self.default)
    }
}

#[cfg(test)]
mod tests;
