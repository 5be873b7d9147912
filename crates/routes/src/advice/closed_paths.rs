//! Lists the [closed](crate::matching::closed) paths, and the routes that would open them.

use crate::{Effect, Path, Route, Routes, Template, matching::closed::closing_gate};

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

            for Route { request: wildcard, .. } in &matching {
                let method = &wildcard.method;
                let mut for_method = matching.iter().filter(|route| route.request.is_for(method));
                if for_method.any(|route| self.is_open_to(route, &gates, &path)) {
                    continue;
                }

                if let Some(opener) = self.opener(&gates, method, &path)
                    && !closed.iter().any(|one| one.opener.makes_redundant(&opener))
                {
                    closed.push(ClosedPath { gated, wildcard, opener });
                }
            }
        }

        closed
    }

    /// Whether a route that matches the path also applies, because no other route closes the path.
    fn is_open_to(&self, route: &Route, gates: &[&Template], path: &Path<'_>) -> bool {
        let is_refused = self.routes.iter().any(|one| one.closes(&route.request, path));
        match route.effect {
            Effect::Allow => !is_refused && closing_gate(gates, &route.request, path).is_none(),
            Effect::Gate(_) => !is_refused,
            Effect::Refuse(_) => true,
        }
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

        // Prefer a gated route's own path, whose fields also cover the similar requests.
        let gated_paths =
            gates.iter().filter(|gate| gate.matches(path)).map(|gate| gate.path().to_owned());
        let mut candidates = gated_paths
            .chain(literal_template(path))
            .filter_map(|candidate| Template::try_from(format!("{method} {candidate}")).ok());

        candidates.find(|candidate| {
            !self.shadows(candidate) && opens_every_reading(candidate, gates, path)
        })
    }

    /// Whether no request would reach a route that is added at the end.
    pub fn shadows(&self, later: &Template) -> bool {
        let mut earlier =
            self.routes.iter().filter(|one| !one.is_fallback() || later.is_catch_all());
        earlier.any(|route| {
            if route.effect.is_guarded() {
                route.request.matches_all_of(later)
            } else {
                route.request.makes_redundant(later)
            }
        })
    }
}

/// Whether an `allow` route would open a path in each way that a backend might read the path.
fn opens_every_reading(route: &Template, gates: &[&Template], path: &Path<'_>) -> bool {
    path.readings().all(|reading| {
        let with_plain_slashes = reading.with_plain_slashes(|index| route.has_slashes(index));
        with_plain_slashes.iter().chain([reading]).all(|variant| opens(route, gates, variant))
    })
}

fn opens(route: &Template, gates: &[&Template], path: &Path<'_>) -> bool {
    route.matches(path)
        && route.takes_escapes_of(path)
        && closing_gate(gates, route, path).is_none()
}

/// A template for one path, with a field for each segment that a template cannot express.
fn literal_template(path: &Path<'_>) -> Option<String> {
    let segments = path.segments.as_ref()?.iter().zip(1..).map(|(segment, number)| {
        let is_literal = segment.chars().all(|c| c.is_ascii_graphic() && !"/%#*{}\"".contains(c));
        if is_literal { format!("/{segment}") } else { format!("/{{+segment{number}}}") }
    });
    Some(segments.collect())
}
