//! Suggests a route for a path that the policy does not list.

use approval_core::traffic::Group;
use approval_routes::{
    Effect, GateRule, Path, Route, Routes, Template,
    backend::Backend,
    decision::{ID, READS, example_path},
};

use super::{
    ALLOW_INSTEAD, Advice, Adviser, NOW_LISTED, SUGGESTED_ABOVE, TOO_MANY, gate_keys,
    literal_template, route_table,
};
use crate::reports::harmless::check_is_harmless;

/// A refused request that no route lists.
struct Unlisted<'a> {
    /// `GET` for a `HEAD` request.
    method: &'a str,
    /// The group's path template, with `{id}` for the segments that are not stored.
    target: &'a str,
    /// A path that matches the template.
    example: &'a str,
    /// See [`lookalike_warning`].
    warning: Option<&'a str>,
}

impl Unlisted<'_> {
    fn is_read(&self) -> bool {
        READS.contains(&self.method)
    }

    fn is_encoded(&self) -> bool {
        self.target.contains('%')
    }

    /// `allow` is not offered for a path with `{id}`: that segment may really name an operation.
    fn may_offer_allow(&self) -> bool {
        self.warning.is_none()
            && !self.target.contains(ID)
            && check_is_harmless(self.method, self.target).is_ok()
    }

    fn with_warning(&self, text: &str) -> String {
        match self.warning {
            Some(warning) => format!("{text} {warning}"),
            None => text.to_owned(),
        }
    }
}

impl Adviser<'_> {
    pub(super) fn for_path(
        &mut self,
        backend: &Backend,
        routes: &mut Routes,
        group: &Group,
    ) -> Advice {
        let method = if group.method == "HEAD" { "GET" } else { &group.method };
        let example = example_path(&group.target);
        if backend.routes.lists(method, &example) {
            return Advice::text(NOW_LISTED);
        } else if routes.lists(method, &example) {
            return Advice::text(SUGGESTED_ABOVE);
        } else if !self.may_attempt() {
            return Advice::text(TOO_MANY);
        }

        let warning = lookalike_warning(backend, &example);
        let unlisted = Unlisted {
            method,
            target: &group.target,
            example: &example,
            warning: warning.as_deref(),
        };
        suggest_longer_route(backend, routes, &unlisted)
            .unwrap_or_else(|| self.suggest_new_route(backend, routes, &unlisted))
    }

    fn suggest_new_route(
        &mut self,
        backend: &Backend,
        routes: &mut Routes,
        unlisted: &Unlisted<'_>,
    ) -> Advice {
        let Some(request) = literal_template(unlisted.method, unlisted.target) else {
            return Advice::never_allowed("a route cannot name this request");
        };
        if let Some(enforced) = backend.continued_leaf(&request) {
            return Advice::text(format!(
                "A route for this path would let longer paths of the enforced route {enforced} \
                 pass. Add it by hand, and enforce a copy of that route that ends with {{name...}}."
            ));
        }

        let Some(effect) = self.choose_effect(backend, &request, unlisted) else {
            return Advice::text("No route lists this.");
        };
        let route = Route { request, effect, websocket: false };

        if add_if_it_helps(routes, &route, unlisted.method, unlisted.example) {
            self.describe_route(backend, &route, unlisted)
        } else if unlisted.is_encoded() {
            Advice::text(
                "A route matches, but its field does not accept %2F, %25 or %23. Write that field \
                 as {+name}.",
            )
        } else {
            Advice::text(unlisted.with_warning("No route at the end of the policy can allow this."))
        }
    }

    /// Allows a read that cannot reach a gated route, and gates anything else. `None` if the gate
    /// would have no valid action or workspace.
    fn choose_effect(
        &self,
        backend: &Backend,
        request: &Template,
        unlisted: &Unlisted<'_>,
    ) -> Option<Effect> {
        let Unlisted { method, example, .. } = *unlisted;
        let path = Path::read(example);
        // `allow` could open a gated read under a path variant, and `{+name}` can hold any path.
        let may_be_gated = backend.routes.routes.iter().any(|route| {
            route.effect.is_guarded()
                && route.request.is_for(method)
                && (unlisted.is_encoded() || route.request.matches_leniently(&path))
        });
        if unlisted.is_read() && !may_be_gated {
            return Some(Effect::Allow);
        }

        let word = request.last_literal().unwrap_or("root");
        let gate = self.new_gate(backend, &format!("{method}_{word}"))?;
        // If the request may reach an enforced route, observe mode refuses it today. Enforce
        // the new route too, or adding it would let the request pass.
        let enforce = backend.may_reach_enforced(method, example);
        Some(Effect::Gate(Box::new(GateRule { enforce, ..gate })))
    }

    fn describe_route(
        &mut self,
        backend: &Backend,
        route: &Route,
        unlisted: &Unlisted<'_>,
    ) -> Advice {
        let table = route_table(backend, &route.request);
        let mut advice = match route.effect.gate_rule() {
            Some(gate) if unlisted.is_read() => {
                let text = "No route lists this read, and it could reach a gated one.";
                self.hold(backend, text, &table, gate)
            }
            Some(gate) => self.hold(backend, "No route lists this write.", &table, gate),
            None => Advice {
                text: "No route lists this read.".to_owned(),
                toml: table + "allow = true\n",
            },
        };

        if route.effect.gate_rule().is_some() && unlisted.may_offer_allow() {
            advice.toml += ALLOW_INSTEAD;
        }
        Advice { text: unlisted.with_warning(&advice.text), ..advice }
    }
}

/// A sentence for the operator, if some backends would take the path for that of a gated route.
fn lookalike_warning(backend: &Backend, example: &str) -> Option<String> {
    let path = Path::read(example);
    let gated = backend.routes.routes.iter().find(|route| {
        route.effect.is_guarded() && !route.is_fallback() && route.request.matches_leniently(&path)
    })?;
    Some(format!("Careful: some backends treat this path as the gated route {}.", gated.request))
}

/// Suggests a copy of an existing route whose last field accepts slashes, if that helps.
fn suggest_longer_route(
    backend: &Backend,
    routes: &mut Routes,
    unlisted: &Unlisted<'_>,
) -> Option<Advice> {
    let Unlisted { method, example, .. } = *unlisted;
    let (shorter, longer) = backend.routes.longer_route(method, &Path::read(example))?;
    if !add_if_it_helps(routes, &longer, method, example) {
        return None;
    }

    let keys = match longer.effect.gate_rule() {
        Some(gate) => gate_keys(backend, gate),
        None => "allow = true\n".to_owned(),
    };
    let text = unlisted.with_warning(&format!(
        "The last field of {shorter} seems to contain slashes. This route also matches all longer \
         paths, and the path without that field."
    ));
    Some(Advice { text, toml: route_table(backend, &longer.request) + &keys })
}

/// Appends a route if the policy would accept it there, and the example then has a route.
fn add_if_it_helps(routes: &mut Routes, route: &Route, method: &str, example: &str) -> bool {
    if routes.shadows(&route.request) {
        return false;
    }
    let mut extended = routes.clone();
    extended.add_route(route.clone());
    let helps = extended.lists(method, example);
    if helps {
        *routes = extended;
    }
    helps
}
