//! Stage 2: finds the route or the tool that a request matches.

use self::closed::closing_gate;
use super::{Cause, Effect, ParsedRequest, Refusal, Route, Template, Tool, read::path::Path};

pub(crate) mod closed;
pub(crate) mod index;
pub(crate) mod longer_paths;
pub(crate) mod template;

/// The first tool that matches a name, unless it is refused.
pub(crate) fn find_tool<'a>(
    parsed: &'a ParsedRequest<'_>,
    name: &str,
) -> Result<&'a Tool, Refusal> {
    if let Some(refuse) = parsed.policy.tool_refusal(name) {
        return Err(refuse.refusal());
    }
    if let Some(Tool { tool, .. }) = parsed.policy.lookalike_tools(name).next() {
        let why = format!("some servers treat the tool {name:?} as {tool:?}: use that name");
        return Err(Refusal::new(Cause::UnlistedTool, why));
    }
    let tool = parsed.policy.find_tool(name);
    tool.ok_or_else(|| {
        Refusal::new(Cause::UnlistedTool, format!("the policy does not list the tool {name:?}"))
    })
}

/// The request's route. A `GET`, `POST` or `DELETE` on an MCP server's path needs no route, and
/// gets `None` if it has none. A route can still refuse such a request.
pub(crate) fn route_unless_mcp<'a>(
    parsed: &'a ParsedRequest<'_>,
) -> Result<Option<&'a Route>, Refusal> {
    let is_mcp_request = parsed.is_for_mcp
        && parsed.request.is(&["GET", "POST", "DELETE"])
        && parsed.path.escaped_segments().next().is_none();
    match find_route(parsed) {
        Err(refusal @ Refusal { cause: Cause::Policy, .. }) => Err(refusal),
        Err(_) if is_mcp_request => Ok(None),
        route => route.map(Some),
    }
}

/// The route of the request. Every interpretation of the path must be allowed, or have the same
/// gated route and workspace.
pub(crate) fn find_route<'a>(parsed: &'a ParsedRequest<'_>) -> Result<&'a Route, Refusal> {
    let route = route_of(parsed, &parsed.path)?;

    let all_agree = parsed.path.other_readings.iter().all(|other| {
        route_of(parsed, other).is_ok_and(|found| {
            gate_and_workspace(found, other) == gate_and_workspace(route, &parsed.path)
        })
    });
    let why = "the path has a different route or workspace on backends that decode it twice or \
         truncate it at #";
    if all_agree { Ok(route) } else { Err(Refusal::new(Cause::EncodedPath, why)) }
}

/// A gated route's template, and its workspace if the path determines it. `None` for other routes.
fn gate_and_workspace(route: &Route, path: &Path<'_>) -> Option<(Template, Option<String>)> {
    let workspace = route.effect.gate_rule()?.workspace_id.text(&route.request.fields(path));
    Some((route.request.clone(), workspace))
}

/// The route for one interpretation of the path. Refuses a path with `%2F` if a backend that
/// splits the path there could run a different operation.
fn route_of<'a>(parsed: &'a ParsedRequest<'_>, path: &Path<'_>) -> Result<&'a Route, Refusal> {
    let route = first_match(parsed, path)?;
    let Route { request: template, effect, .. } = route;
    let has_one_workspace =
        effect.gate_rule().is_some_and(|gate| gate.workspace_id.constant().is_some());
    // Encoded slashes don't matter if a fallback holds the request in a constant workspace, and
    // no interpretation of the path reaches a more specific gated or refused route.
    if route.is_fallback()
        && has_one_workspace
        && !parsed.gates.iter().any(|gate| !gate.is_catch_all() && gate.matches_leniently(path))
    {
        return Ok(route);
    }

    let Some(plain) = path.with_plain_slashes(|at| template.has_slashes(at)) else {
        return Ok(route);
    };
    let agrees = first_match(parsed, &plain).is_ok_and(|found| {
        (found == route || found.extends(route))
            && (*effect == Effect::Allow || found.request.fields(&plain) == template.fields(path))
    });
    let why = "backends disagree about the encoded slash: use {+name} in the route to accept it";
    if agrees { Ok(route) } else { Err(Refusal::new(Cause::EncodedPath, why)) }
}

/// The first route that matches a path, and to which the path is not [`closed`]. For example,
/// if `POST /purge` is gated, `GET /{rest...}` does not allow `GET /purge`.
fn first_match<'a>(parsed: &'a ParsedRequest<'_>, path: &Path<'_>) -> Result<&'a Route, Refusal> {
    let method = parsed.request.method;
    let mut rejects_escapes = None;
    let mut closed_by = None;
    let mut refused = None;
    let routes = parsed.routes.iter().copied().filter(|route| route.request.is_for(method));
    for route in routes.filter(|route| route.request.matches(path)) {
        let takes_escapes = route.request.takes_escapes_of(path);
        match (&route.effect, closed::closing_refusal(parsed, route, path)) {
            (Effect::Refuse(rule), _) => return Err(rule.refusal()),
            (_, Some(refusal)) => refused = Some(refusal),
            (_, None) if !takes_escapes => rejects_escapes = Some(&route.request),
            (Effect::Gate(_), None) => {
                return closed::check_evades_no_gate(parsed, route, path).map(|()| route);
            }
            // A `GET` with a body may be a write, so a catch-all route does not allow it.
            (Effect::Allow, None)
                if route.request.is_catch_all() && parsed.request.is_read_with_body() => {}
            (Effect::Allow, None) => match closing_gate(&parsed.gates, &route.request, path) {
                None => return Ok(route),
                Some(gate) => closed_by = Some(gate),
            },
        }

        // A later route may accept the path, but must not allow what this route gates.
        if route.effect.is_guarded() {
            break;
        }
    }

    if let Some(refusal) = refused.or_else(|| closed::lookalike_refusal(parsed, path)) {
        return Err(refusal);
    }

    let why = match (rejects_escapes, closed_by) {
        (Some(route), _) => {
            format!(": to accept %25 or %23, write the field of {route} as {{+name}}")
        }
        (None, Some(gate)) => match parsed.policy.opener(&parsed.gates, method, path) {
            Some(opener) => format!(
                ": some backends treat it as {gate}. Only a route with the same literal \
                 segments can allow it, such as \"{opener}\""
            ),
            None => format!(": some backends treat it as {gate}"),
        },
        (None, None) if parsed.request.is_read_with_body() => {
            ": a read with a body needs a route that names its path".to_owned()
        }
        (None, None) => String::new(),
    };
    Err(unlisted(method, path, &why))
}

/// The refusal of a path that no route accepts. `why` is empty, or begins with a colon.
fn unlisted(method: &str, path: &Path<'_>, why: &str) -> Refusal {
    let cause = if path.segments.is_some() { Cause::UnlistedRoute } else { Cause::AmbiguousPath };
    Refusal::new(cause, format!("the policy does not list {method} {}{why}", path.written))
}

/// Another gated or refused route that a backend may match for this path. An `allow` route with
/// this template could not allow such a request, so the action's cases must not allow it
/// either.
pub(crate) fn rival_gate<'a>(
    parsed: &'a ParsedRequest<'_>,
    template: &Template,
) -> Option<&'a Template> {
    let plain = parsed.path.with_plain_slashes(|at| template.has_slashes(at));
    plain.iter().chain([&parsed.path]).find_map(|path| closing_gate(&parsed.gates, template, path))
}

/// Whether the request's route, and that of every other interpretation of its path, has
/// `websocket = true`.
pub(crate) fn has_websocket_route(parsed: &ParsedRequest<'_>) -> bool {
    parsed.path.readings().all(|path| route_of(parsed, path).is_ok_and(|route| route.websocket))
}
