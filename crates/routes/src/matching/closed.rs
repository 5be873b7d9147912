//! Finds closed paths, and the routes that would open them.
//!
//! If `POST /purge` is gated, the wildcard `GET /{rest...}` does not allow `GET /purge`, because
//! many frameworks run one handler for all methods. The gated route *closes* its path to the
//! wildcard. An `allow` route with the same fixed segments, `GET /purge`, *opens* the path.
//!
//! A refused route also closes its path to gated routes. If `/purge` is refused, nobody is asked to
//! approve a path variant such as `/purge.json`.

use super::unlisted;
use crate::{
    Cause, Effect, GateRule, ParsedRequest, Refusal, Route, Routes, Template, Tool,
    read::path::Path,
};

impl Route {
    /// The refusal of a request that does not match this route, but may reach its handler.
    fn indirect_refusal(&self) -> Option<Refusal> {
        let reason = &self.effect.refuse_rule()?.reason;
        let request = &self.request;
        Some(Refusal::new(Cause::Policy, format!("{reason} (some backends treat it as {request})")))
    }

    /// Whether this route is refused, and closes a path to another route that matches it.
    fn closes(&self, other: &Template, path: &Path<'_>) -> bool {
        let refused = &self.request;
        // `POST /dbs/{rest...}` has all the fixed segments of a refused `DELETE /dbs/{db}`, but was
        // not written for that path, so it must not open it.
        let is_wider_write = other.is_wildcard() && !other.is_for("GET") && !refused.is_wildcard();
        self.effect.refuse_rule().is_some()
            && may_share_handler(refused, &other.method)
            && (refused.may_be_bypassed_by(other, path) || is_wider_write && refused.is_in(path))
    }
}

impl ParsedRequest<'_> {
    /// The refusal that closes a path to a route that matches it.
    pub(crate) fn closing_refusal(&self, route: &Route, path: &Path<'_>) -> Option<Refusal> {
        self.routes.iter().find(|one| one.closes(&route.request, path))?.indirect_refusal()
    }

    /// Refuses a lookalike of an earlier gated route, such as `/purge.json` for `/purge`. `held` is
    /// the gated route that the path matches. If it applied, the request would escape the earlier
    /// route's quorum, stops and denials.
    ///
    /// If `held` is a wildcard, a route whose action has refusal conditions is protected even if
    /// that route comes later, or is for another method that may share the handler.
    pub(crate) fn check_evades_no_gate(
        &self,
        held: &Route,
        path: &Path<'_>,
    ) -> Result<(), Refusal> {
        let position = self.routes.iter().position(|route| route.request == held.request);
        let evaded = self.routes.iter().enumerate().find(|(at, route)| {
            // Whether `route`, rather than `held`, would get a request for `/purge` itself.
            let has_precedence = position.is_none_or(|position| *at < position)
                && route.request.is_for(self.request.method)
                && route.request.may_overlap(&held.request);
            let closes =
                |gate: &GateRule| has_precedence || gate.has_refusals && held.request.is_wildcard();
            route.effect.gate_rule().is_some_and(closes)
                && route.request != held.request
                && closing_gate(&[&route.request], &held.request, path).is_some()
        });
        let Some((_, Route { request, .. })) = evaded else { return Ok(()) };
        Err(unlisted(self.request.method, path, &format!(": some backends treat it as {request}")))
    }

    /// The refusal of a path that matches no route, but is a variant of a refused one.
    pub(crate) fn lookalike_refusal(&self, path: &Path<'_>) -> Option<Refusal> {
        let mut refused = self.routes.iter().filter(|route| route.effect.refuse_rule().is_some());
        refused
            .find(|route| route.request.is_for(self.request.method) && route.request.is_in(path))?
            .indirect_refusal()
    }
}

/// Requests that a wildcard would allow if their path were not that of a gated route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedPath<'a> {
    pub gated: &'a Template,
    pub wildcard: &'a Template,
    /// An `allow` route that opens the path if it is added at the end of the policy.
    pub opener: Template,
}

impl Routes {
    /// One entry for each method that a gated or refused route closes on its path, in file order.
    pub fn closed_paths(&self) -> Vec<ClosedPath<'_>> {
        let gated = self.routes.iter().filter(|route| route.effect.is_guarded());
        let gates: Vec<&Template> = gated.map(|route| &route.request).collect();
        let mut closed: Vec<ClosedPath<'_>> = Vec::new();
        for &gated in &gates {
            // The names of the fields stand in for their values.
            let path = Path::read(gated.path());
            let matching: Vec<&Route> =
                self.routes.iter().filter(|route| route.request.matches(&path)).collect();
            let applies = |route: &Route| {
                let is_refused = self.routes.iter().any(|one| one.closes(&route.request, &path));
                match route.effect {
                    Effect::Allow => {
                        !is_refused && closing_gate(&gates, &route.request, &path).is_none()
                    }
                    Effect::Gate(_) => !is_refused,
                    Effect::Refuse(_) => true,
                }
            };
            for Route { request: wildcard, .. } in &matching {
                let method = &wildcard.method;
                if matching.iter().any(|route| route.request.is_for(method) && applies(route)) {
                    continue;
                }
                let opener = self.opener(&gates, method, &path);
                let is_new =
                    |opener: &Template| !closed.iter().any(|one| one.opener.covers(opener));
                closed.extend(opener.filter(is_new).map(|opener| ClosedPath {
                    gated,
                    wildcard,
                    opener,
                }));
            }
        }
        closed
    }

    /// An `allow` route that would open a closed path, and that the policy accepts at its end.
    pub(crate) fn opener(
        &self,
        gates: &[&Template],
        method: &str,
        path: &Path<'_>,
    ) -> Option<Template> {
        let method = method.to_ascii_uppercase();
        let method = if method == "HEAD" { "GET" } else { &method };
        let of_gates = gates.iter().filter(|gate| gate.matches(path));
        let paths = of_gates.map(|gate| gate.path().to_owned()).chain(literal_template(path));
        let templates =
            paths.filter_map(|path| Template::try_from(format!("{method} {path}")).ok());
        let allows = |template: &Template, path: &Path<'_>| {
            template.matches(path)
                && template.takes_escapes_of(path)
                && closing_gate(gates, template, path).is_none()
        };
        templates.filter(|template| !self.shadows(template)).find(|template| {
            path.readings().all(|path| {
                let plain = path.with_plain_slashes(|at| template.has_slashes(at));
                plain.iter().chain([path]).all(|path| allows(template, path))
            })
        })
    }

    /// Whether no request would reach a route that is added at the end.
    pub fn shadows(&self, later: &Template) -> bool {
        let mut earlier =
            self.routes.iter().filter(|one| !one.is_fallback() || later.is_catch_all());
        earlier.any(|route| {
            if route.effect.is_guarded() {
                route.request.includes(later)
            } else {
                route.request.covers(later)
            }
        })
    }
}

/// The gated route that closes a path to an `allow` route that matches it.
pub(crate) fn closing_gate<'a>(
    gates: &[&'a Template],
    route: &Template,
    path: &Path<'_>,
) -> Option<&'a Template> {
    let mut gates = gates.iter().copied();
    gates
        .find(|gate| may_share_handler(gate, &route.method) && gate.may_be_bypassed_by(route, path))
}

/// Whether a backend may run the handler of a gated route for a method. Frameworks often run one
/// handler for GET and POST, and seldom one for GET and DELETE.
pub(crate) fn may_share_handler(gate: &Template, method: &str) -> bool {
    let is_read = ["GET", "HEAD"].iter().any(|read| read.eq_ignore_ascii_case(method));
    !is_read || gate.is_for("GET") || gate.is_for("POST")
}

/// A template for one path, with a field for each segment that a template cannot express.
fn literal_template(path: &Path<'_>) -> Option<String> {
    let segments = path.segments.as_ref()?.iter().zip(1..).map(|(segment, number)| {
        let is_literal = |c: char| c.is_ascii_graphic() && !"/%#*{}\"".contains(c);
        if segment.chars().all(is_literal) {
            format!("/{segment}")
        } else {
            format!("/{{+segment{number}}}")
        }
    });
    Some(segments.collect())
}
