//! Keeps observed requests away from the routes and tools that are already enforced.
//!
//! The usual rules run a second time, under a copy of the routes that gates only the enforced
//! ones. An observed request then gets no further than an `allow` route would let it.

use crate::policy::routes::{
    GateRule, ParsedRequest, Route, Routes, Template, Tool, Transport, closed::may_share_handler,
    form_fields::is_field,
};

impl Routes {
    /// The same routes and tools, in which all that are not enforced become `allow`. `None`:
    /// nothing is enforced.
    pub(in crate::policy) fn only_enforced(&self) -> Option<Self> {
        let enforced = |gate: &Option<GateRule>| gate.as_ref().filter(|gate| gate.enforce).cloned();
        let mut copy = Self::default();
        for Route { request, gate } in &self.routes {
            copy.add_route(Route { request: request.clone(), gate: enforced(gate) });
        }
        // Tools restrict every JSON body, which only an enforced tool needs.
        if self.tools.iter().any(|tool| enforced(&tool.gate).is_some()) {
            for Tool { tool, gate } in &self.tools {
                copy.add_tool(Tool { tool: tool.clone(), gate: enforced(gate) });
            }
        }
        let has_gates = copy.gate_rules().next().is_some();
        has_gates.then_some(copy)
    }
}

impl ParsedRequest<'_> {
    /// Whether a backend may take the request for a gated route or tool. Unlike
    /// [`gating`](Self::gating), this does not mind that the request is unlisted.
    pub(super) fn may_reach_gate(&self) -> bool {
        let has_tools = !self.policy.tools.is_empty();
        let call = match self.request.transport {
            Transport::McpStdio if !has_tools => return false,
            Transport::McpStdio => self.check_stdio(),
            Transport::Http => {
                let is_gated = match self.route_unless_mcp() {
                    Ok(route) => route.is_some_and(|route| self.is_gated_or_longer(route)),
                    Err(_) => self.gates.iter().any(|gate| self.may_have_path_of(gate)),
                };
                let Ok(is_on_gated_path) = self.check_fields() else { return true };
                // Another method matters only on a gated path, and a tool can be on any path.
                let has_other_header = match is_on_gated_path || has_tools {
                    true => self.request.check_headers().is_err(),
                    false => self.request.has_path_header(),
                };
                if is_gated || has_other_header {
                    return true;
                }
                self.check_body(None, is_on_gated_path)
            }
        };
        match call {
            Ok(None) => false,
            Ok(Some(call)) => self.may_be_gated_tool(&call.name),
            Err(_) => true,
        }
    }

    /// An operator can enforce `{name}` and forget its copy with `{name...}`.
    fn is_gated_or_longer(&self, route: &Route) -> bool {
        let is_copy = |gate: &&Template| gate.with_rest().as_ref() == Some(&route.request);
        route.gate.is_some() || route.request.is_wildcard() && self.gates.iter().any(is_copy)
    }

    /// For a request without a route.
    fn may_have_path_of(&self, gate: &Template) -> bool {
        let (method, path) = (self.request.method, &self.path);
        let is_longer = || gate.with_rest().is_some_and(|longer| longer.is_in(path));
        may_share_handler(gate, method) && gate.is_in(path)
            || gate.is_for(method) && is_longer() && self.policy.is_leaf(gate)
    }

    fn may_be_gated_tool(&self, name: &str) -> bool {
        if let Some(tool) = self.policy.find_tool(name) {
            return tool.gate.is_some();
        }
        // Some servers ignore white space, a prefix such as `server.`, or `-` and `_`.
        let trimmed = self.policy.find_tool(name.trim());
        let mut gated = self.policy.tools.iter().filter(|tool| tool.gate.is_some());
        gated.any(|tool| trimmed == Some(tool) || is_field(&tool.tool, name))
    }
}
