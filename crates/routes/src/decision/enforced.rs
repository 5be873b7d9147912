//! Keeps observed requests away from the routes and tools that are already enforced.
//!
//! The usual rules run a second time, under a copy of the routes that gates only the enforced
//! ones. An observed request then gets no further than an `allow` route would let it.

use crate::{
    Cause, Effect, ParsedRequest, Refusal, Route, Routes, Template, Tool, Transport,
    check::{self, body, overrides},
    graphql,
    matching::{self, closed::may_share_handler},
    read::{form_fields::is_same_field, path::Path},
};

impl Effect {
    fn when_observed(&self) -> Self {
        if self.is_enforced() { self.clone() } else { Self::Allow }
    }
}

impl Routes {
    /// The same routes and tools, in which all that are not enforced become `allow`. `None`:
    /// nothing is enforced.
    pub(crate) fn only_enforced(&self) -> Option<Self> {
        let mut copy = Self { assume_json: self.assume_json, ..Self::default() };
        for Route { request, effect, .. } in self.in_order() {
            let effect = effect.when_observed();
            copy.add_route(Route { request: request.clone(), effect, websocket: false });
        }
        // If there are any tools, JSON bodies get stricter checks, because they could be tool
        // calls. So copy the tools only if at least one is enforced.
        if self.tools.iter().any(|tool| tool.effect.is_enforced()) {
            copy.mcp_paths.clone_from(&self.mcp_paths);
            for Tool { tool, effect } in &self.tools {
                copy.add_tool(Tool { tool: tool.clone(), effect: effect.when_observed() });
            }
        }
        if let Some(mut graphql) = self.graphql.clone() {
            for rule in &mut graphql.rules {
                rule.effect = rule.effect.when_observed();
            }
            if graphql.rules.iter().any(|rule| rule.effect.is_guarded()) {
                copy.set_graphql(graphql);
            }
        }
        (copy.enforced_count() > 0).then_some(copy)
    }

    /// The number of routes and tools with `enforce = true`.
    pub fn enforced_count(&self) -> usize {
        self.effects().filter(|effect| effect.is_enforced()).count()
    }

    /// Whether a server may take a name for that of a gated or refused tool.
    pub(crate) fn may_be_gated_tool(&self, name: &str) -> bool {
        if let Some(tool) = self.find_tool(name).filter(|tool| !tool.tool.contains('*')) {
            return tool.effect.is_guarded();
        }
        self.find_tool(name).is_some_and(|tool| tool.effect.is_guarded())
            || self.other_guarded_tools(name).next().is_some()
            || self
                .tools
                .iter()
                .any(|tool| tool.effect.is_guarded() && is_same_field(&tool.tool, name))
    }
}

/// Whether a backend may interpret the request as a gated route or tool. Unlike
/// [`gating`](crate::stages::gating), this ignores whether the request is unlisted.
pub(crate) fn may_reach_gate(parsed: &ParsedRequest<'_>) -> bool {
    if let Some(reaches) = graphql::may_reach_gate(parsed) {
        return reaches;
    }

    let has_tools = !parsed.policy.tools.is_empty();
    let call = match parsed.request.transport {
        Transport::McpStdio if !has_tools => return false,
        Transport::McpStdio => check::stdio(parsed),
        Transport::Http => {
            let widened = widened_gates(parsed);
            let mut gates: Vec<&Template> = widened.iter().collect();
            gates.extend_from_slice(&parsed.gates);
            let is_gated = may_have_route_of(parsed, &gates);
            let Ok(is_on_gated_path) = overrides::check_fields_against(parsed, &gates) else {
                return true;
            };

            // A header that overrides the path always matters. Other overrides, such as of the
            // method, matter only on a gated path, or if there are tools, which can be on any
            // path.
            let has_overriding_header = if is_on_gated_path || has_tools {
                parsed.request.check_headers().is_err()
            } else {
                parsed.request.has_path_header()
            };
            if is_gated || has_overriding_header {
                return true;
            }

            body::check_body(parsed, None, is_on_gated_path)
        }
    };

    match call {
        Ok(None) => false,
        Ok(Some(call)) => parsed.policy.may_be_gated_tool(&call.name),
        Err(_) => true,
    }
}

/// Copies of the gated routes whose last field also matches slashes: `/files/{name...}` for
/// `/files/{name}`. A route is widened if no route continues its path, as `/files/{name}/tags`
/// would, or if the policy already has the widened route, perhaps without `enforce = true`.
fn widened_gates(parsed: &ParsedRequest<'_>) -> Vec<Template> {
    let widened = parsed.gates.iter().filter_map(|gate| {
        let widened = gate.with_rest()?;
        let has_copy = parsed.routes.iter().any(|route| route.request == widened);
        (has_copy || parsed.policy.is_leaf(gate)).then_some(widened)
    });
    widened.collect()
}

/// Whether the method and the path may lead to one of `gates`, which include the widened ones.
fn may_have_route_of(parsed: &ParsedRequest<'_>, gates: &[&Template]) -> bool {
    let method = parsed.request.method;
    match matching::route_unless_mcp(parsed) {
        Ok(None) => false,
        Err(Refusal { cause: Cause::Policy, .. }) => true,
        Ok(Some(route)) if route.effect.is_guarded() => true,
        Ok(Some(route)) if route.request.is_wildcard() => has_gate(gates, method, &parsed.path),
        // An observed route must not hide a gate behind the encoded slashes of `{+name}`, or
        // below a prefix such as `/en`.
        Ok(Some(_)) => {
            let readings = parsed.path.readings();
            let mut plain = readings.filter_map(|path| path.with_plain_slashes(|_| false));
            plain.any(|path| has_gate(gates, method, &path))
                || parsed.gates.iter().any(|gate| {
                    gate.is_for(method)
                        && parsed.path.readings().any(|one| gate.is_below_prefix(one))
                })
        }
        Err(_) => {
            // No route accepts the request. The backend may still run a gated route's handler,
            // even one for another method.
            let mut same_handler =
                parsed.gates.iter().filter(|gate| may_share_handler(gate, method));
            has_gate(gates, method, &parsed.path)
                || same_handler.any(|gate| gate.matches_leniently(&parsed.path))
        }
    }
}

fn has_gate(gates: &[&Template], method: &str, path: &Path<'_>) -> bool {
    gates.iter().any(|gate| gate.is_for(method) && gate.matches_leniently(path))
}
