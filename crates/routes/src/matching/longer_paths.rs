//! API descriptions seldom say which fields can hold slashes, as in `contents/docs/a.md`. A route
//! that ends with `{path}` then misses requests that the backend passes to its handler.

use crate::{Effect, Route, Routes, Template};

impl Route {
    /// Whether this route widens the last field of `other`, as `/files/{name...}` widens
    /// `/files/{name}`, and has the same action, namespace and workspace, if any.
    pub(crate) fn extends(&self, other: &Self) -> bool {
        let has_same_effect = match (&self.effect, &other.effect) {
            (Effect::Allow, Effect::Allow) => true,
            (Effect::Gate(own), Effect::Gate(other)) => {
                own.action == other.action
                    && own.namespace == other.namespace
                    && own.workspace_id == other.workspace_id
            }
            _ => false,
        };
        has_same_effect && other.request.with_rest().is_some_and(|rest| rest == self.request)
    }
}

impl Routes {
    /// Whether the last field of a template may hold slashes, because no route goes beyond it.
    pub(crate) fn is_leaf(&self, template: &Template) -> bool {
        !self.routes.iter().any(|route| template.is_parent_of(&route.request))
    }
}
