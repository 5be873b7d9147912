//! Closed paths.
//!
//! If `POST /purge` is gated, the wildcard `GET /{rest...}` does not allow `GET /purge`, because
//! many frameworks run one handler for all methods. The gated route *closes* its path to the
//! wildcard. An `allow` route with the same fixed segments, `GET /purge`, *opens* the path.
//!
//! A refused route also closes its path to gated routes. If `/purge` is refused, nobody is asked to
//! approve a path variant such as `/purge.json`.

use super::unlisted;
use crate::{Cause, ParsedRequest, Refusal, Route, Template, read::path::Path};

impl Route {
    /// The refusal of a request that does not match this route, but may reach its handler.
    fn indirect_refusal(&self) -> Option<Refusal> {
        let reason = &self.effect.refuse_rule()?.reason;
        let request = &self.request;
        Some(Refusal::new(Cause::Policy, format!("{reason} (some backends treat it as {request})")))
    }

    /// Whether this route is refused, and closes a path to another route that matches it.
    pub(crate) fn closes(&self, other: &Template, path: &Path<'_>) -> bool {
        let refused = &self.request;
        // `POST /dbs/{rest...}` has all the fixed segments of a refused `DELETE /dbs/{db}`, but was
        // not written for that path, so it must not open it.
        let is_wider_write = other.is_wildcard() && !other.is_for("GET") && !refused.is_wildcard();
        self.effect.refuse_rule().is_some()
            && may_share_handler(refused, &other.method)
            && (refused.may_be_bypassed_by(other, path)
                || is_wider_write && refused.matches_leniently(path))
    }
}

/// The refusal that closes a path to a route that matches it.
pub(crate) fn closing_refusal(
    parsed: &ParsedRequest<'_>,
    route: &Route,
    path: &Path<'_>,
) -> Option<Refusal> {
    parsed.routes.iter().find(|one| one.closes(&route.request, path))?.indirect_refusal()
}

/// Refuses a lookalike of an earlier gated route, such as `/purge.json` for `/purge`. `held` is
/// the gated route that the path matches. If it applied, the request would escape the earlier
/// route's quorum, stops and denials.
///
/// If `held` is a wildcard, a route whose action has refusal conditions is protected even if
/// that route comes later, or is for another method that may share the handler.
pub(crate) fn check_evades_no_gate(
    parsed: &ParsedRequest<'_>,
    held: &Route,
    path: &Path<'_>,
) -> Result<(), Refusal> {
    let position = parsed.routes.iter().position(|route| route.request == held.request);
    let evaded = parsed.routes.iter().enumerate().find(|(at, route)| {
        // Whether `route`, rather than `held`, would get a request for `/purge` itself.
        let has_precedence = position.is_none_or(|position| *at < position)
            && route.request.is_for(parsed.request.method)
            && route.request.may_overlap(&held.request);
        let is_protected = route
            .effect
            .gate_rule()
            .is_some_and(|gate| has_precedence || gate.has_refusals && held.request.is_wildcard());
        is_protected
            && route.request != held.request
            && closing_gate(&[&route.request], &held.request, path).is_some()
    });

    let Some((_, Route { request, .. })) = evaded else { return Ok(()) };
    Err(unlisted(parsed.request.method, path, &format!(": some backends treat it as {request}")))
}

/// The refusal of a path that matches no route, but is a variant of a refused one.
pub(crate) fn lookalike_refusal(parsed: &ParsedRequest<'_>, path: &Path<'_>) -> Option<Refusal> {
    let mut refused = parsed.routes.iter().filter(|route| route.effect.refuse_rule().is_some());
    refused
        .find(|route| {
            route.request.is_for(parsed.request.method) && route.request.matches_leniently(path)
        })?
        .indirect_refusal()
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
