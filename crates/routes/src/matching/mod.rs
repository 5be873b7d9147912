//! Stage 2: finds the route or the tool that a request matches.

use self::closed::closing_gate;
use super::{Cause, Effect, ParsedRequest, Refusal, Route, Template, Tool, read::path::Path};

pub(crate) mod closed;
pub(crate) mod index;
pub(crate) mod longer_paths;
pub(crate) mod template;

impl ParsedRequest<'_> {
    /// The first tool that matches a name, unless it is refused.
    pub(crate) fn tool(&self, name: &str) -> Result<&Tool, Refusal> {
        if let Some(refuse) = self.policy.tool_refusal(name) {
            return Err(refuse.refusal());
        }
        if let Some(Tool { tool, .. }) = self.policy.lookalike_tools(name).next() {
            let why = format!("some servers treat the tool {name:?} as {tool:?}: use that name");
            return Err(Refusal::new(Cause::UnlistedTool, why));
        }
        let tool = self.policy.find_tool(name);
        tool.ok_or_else(|| {
            Refusal::new(Cause::UnlistedTool, format!("the policy does not list the tool {name:?}"))
        })
    }

    /// The route of the request. Every interpretation of the path must be allowed, or have the same
    /// gated route and workspace.
    pub(crate) fn route(&self) -> Result<&Route, Refusal> {
        let operation = |route: &Route, path: &Path<'_>| {
            let workspace =
                route.effect.gate_rule()?.workspace_id.text(&route.request.fields(path));
            Some((route.request.clone(), workspace))
        };
        let route = self.route_of(&self.path)?;
        let agrees = |other: &Path<'_>| {
            let found = self.route_of(other);
            found.is_ok_and(|found| operation(found, other) == operation(route, &self.path))
        };
        let why = "the path has a different route or workspace on backends that decode it twice or \
             truncate it at #";
        let all_agree = self.path.other_readings.iter().all(agrees);
        all_agree.then_some(route).ok_or_else(|| Refusal::new(Cause::EncodedPath, why))
    }

    /// The route for one interpretation of the path. Refuses a path with `%2F` if a backend that
    /// splits the path there could run a different operation.
    pub(crate) fn route_of(&self, path: &Path<'_>) -> Result<&Route, Refusal> {
        let route = self.find(path)?;
        let Route { request: template, effect, .. } = route;
        let may_reach = |gate: &&Template| !gate.is_catch_all() && gate.is_in(path);
        let has_one_workspace =
            effect.gate_rule().is_some_and(|gate| gate.workspace_id.constant().is_some());
        // Encoded slashes don't matter if a fallback holds the request in a constant workspace, and
        // no interpretation of the path reaches a more specific gated or refused route.
        if route.is_fallback() && has_one_workspace && !self.gates.iter().any(may_reach) {
            return Ok(route);
        }
        let agrees = |plain: Path<'_>| {
            self.find(&plain).is_ok_and(|found| {
                (found == route || found.extends(route))
                    && (*effect == Effect::Allow
                        || found.request.fields(&plain) == template.fields(path))
            })
        };
        let plain = path.with_plain_slashes(|at| template.has_slashes(at));
        let why =
            "backends disagree about the encoded slash: use {+name} in the route to accept it";
        plain
            .is_none_or(agrees)
            .then_some(route)
            .ok_or_else(|| Refusal::new(Cause::EncodedPath, why))
    }

    /// The first route that matches a path, and to which the path is not [`closed`]. For example,
    /// if `POST /purge` is gated, `GET /{rest...}` does not allow `GET /purge`.
    fn find(&self, path: &Path<'_>) -> Result<&Route, Refusal> {
        let method = self.request.method;
        let mut rejects_escapes = None;
        let mut closed_by = None;
        let mut refused = None;
        let routes = self.routes.iter().copied().filter(|route| route.request.is_for(method));
        for route in routes.filter(|route| route.request.matches(path)) {
            let takes_escapes = route.request.takes_escapes_of(path);
            match (&route.effect, self.closing_refusal(route, path)) {
                (Effect::Refuse(rule), _) => return Err(rule.refusal()),
                (_, Some(refusal)) => refused = Some(refusal),
                (_, None) if !takes_escapes => rejects_escapes = Some(&route.request),
                (Effect::Gate(_), None) => {
                    return self.check_evades_no_gate(route, path).map(|()| route);
                }
                // A `GET` with a body may be a write, so a catch-all route does not allow it.
                (Effect::Allow, None)
                    if route.request.is_catch_all() && self.request.is_read_with_body() => {}
                (Effect::Allow, None) => match closing_gate(&self.gates, &route.request, path) {
                    None => return Ok(route),
                    Some(gate) => closed_by = Some(gate),
                },
            }
            // A later route may accept the path, but must not allow what this route gates.
            if route.effect.is_guarded() {
                break;
            }
        }
        if let Some(refusal) = refused.or_else(|| self.lookalike_refusal(path)) {
            return Err(refusal);
        }
        let why = match (rejects_escapes, closed_by) {
            (Some(route), _) => {
                format!(": to accept %25 or %23, write the field of {route} as {{+name}}")
            }
            (None, Some(gate)) => match self.policy.opener(&self.gates, method, path) {
                Some(opener) => format!(
                    ": some backends treat it as {gate}. Only a route with the same literal \
                     segments can allow it, such as \"{opener}\""
                ),
                None => format!(": some backends treat it as {gate}"),
            },
            (None, None) if self.request.is_read_with_body() => {
                ": a read with a body needs a route that names its path".to_owned()
            }
            (None, None) => String::new(),
        };
        Err(unlisted(method, path, &why))
    }
}

/// The refusal of a path that no route accepts. `why` is empty, or begins with a colon.
fn unlisted(method: &str, path: &Path<'_>, why: &str) -> Refusal {
    let cause = if path.segments.is_some() { Cause::UnlistedRoute } else { Cause::AmbiguousPath };
    Refusal::new(cause, format!("the policy does not list {method} {}{why}", path.written))
}
