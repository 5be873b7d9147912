//! API descriptions seldom say which fields can hold slashes, as in `contents/docs/a.md`. A route
//! that ends with `{path}` then misses requests that the backend passes to its handler.

use crate::{GateRule, Route, Routes, Template};

impl Route {
    /// Whether this route widens the last field of `other`, as `/files/{name...}` widens
    /// `/files/{name}`, and has the same action, namespace and workspace, if any.
    pub(crate) fn extends(&self, other: &Self) -> bool {
        let operation = |gate: &GateRule| {
            (gate.action.clone(), gate.namespace.clone(), gate.workspace_id.clone())
        };
        other.request.with_rest().is_some_and(|rest| rest == self.request)
            && self.gate.as_ref().map(operation) == other.gate.as_ref().map(operation)
    }
}

impl Routes {
    /// Whether the last field of a template may hold slashes, because no route goes beyond it.
    pub(crate) fn is_leaf(&self, template: &Template) -> bool {
        !self.routes.iter().any(|route| template.is_parent_of(&route.request))
    }
}
