//! Tests a suggested route against an example request before it is offered.

use crate::{
    Effect, HttpRequest, Path, Route, Routes, Settings, Template,
    backend::Backend,
    decision::{READS, enforced},
    matching,
};

impl Routes {
    /// Whether a request with this method and path would match a route.
    pub fn lists(&self, method: &str, target: &str) -> bool {
        let request = HttpRequest { method, target, ..HttpRequest::default() };
        let settings = Settings::default();
        matching::find_route(&self.parse(&request, &settings)).is_ok()
    }

    /// Whether a route would let a handshake with this path upgrade.
    pub fn lists_websocket(&self, target: &str) -> bool {
        let request = HttpRequest { method: "GET", target, ..HttpRequest::default() };
        matching::has_websocket_route(&self.parse(&request, &Settings::default()))
    }

    /// Whether a request with this method and path would match an `allow` route.
    pub fn allows(&self, method: &str, target: &str) -> bool {
        let request = HttpRequest { method, target, ..HttpRequest::default() };
        let settings = Settings::default();
        matching::find_route(&self.parse(&request, &settings))
            .is_ok_and(|route| route.effect == Effect::Allow)
    }

    /// The route whose last field may hold the rest of the path, and its copy with `{name...}`.
    pub fn longer_route(&self, method: &str, path: &Path<'_>) -> Option<(&Template, Route)> {
        let candidates = self.candidates([path].into_iter(), [].into_iter());
        candidates.into_iter().filter(|route| route.request.is_for(method)).find_map(|route| {
            let request = route.request.with_rest().filter(|longer| longer.matches(path))?;
            // `{name...}` also matches the path without the field.
            let has_field = request.fields(path).last().is_some_and(|(_, value)| !value.is_empty());
            // A copy of an `allow` route must allow neither more writes nor every path.
            let is_safe = match route.effect {
                Effect::Allow => READS.contains(&method) && !request.matches(&Path::read("/")),
                Effect::Gate(_) => true,
                Effect::Refuse(_) => false,
            };
            let longer = Route { request, effect: route.effect.clone(), websocket: false };
            (has_field && is_safe && self.is_leaf(&route.request))
                .then_some((&route.request, longer))
        })
    }
}

impl Backend {
    /// The enforced route that would protect fewer paths if `request` were added as a route. For
    /// example, `/files/{name}` also protects `/files/a/b`, but only until a route such as
    /// `/files/{name}/tags` continues its path.
    pub fn continued_leaf(&self, request: &Template) -> Option<&Template> {
        let enforced = self.enforced.as_ref()?;
        let gated = enforced.routes.iter().filter(|route| route.effect.is_guarded());
        gated.map(|route| &route.request).find(|gate| {
            gate.is_parent_of(request) && gate.with_rest().is_some() && enforced.is_leaf(gate)
        })
    }

    /// Whether an observed backend could treat a request as one of its enforced routes.
    pub fn may_reach_enforced(&self, method: &str, target: &str) -> bool {
        let request = HttpRequest { method, target, ..HttpRequest::default() };
        let settings = Settings::default();
        self.enforced
            .as_ref()
            .is_some_and(|only| enforced::may_reach_gate(&only.parse(&request, &settings)))
    }

    /// Whether an observed backend could treat a name as one of its enforced tools.
    pub fn may_be_enforced_tool(&self, name: &str) -> bool {
        self.enforced.as_ref().is_some_and(|only| only.may_be_gated_tool(name))
    }
}
