//! Advice for a group of held requests: the `allow` route that would let them pass.
//!
//! An untrusted sender chose these requests, and no approver sees a write once a route allows it.
//! So the suggested route is commented out, and no route is suggested if it may cover more than a
//! harmless operation.

use approval_core::{
    approval::Operation,
    traffic::{Count, Group, TrafficOutcome},
};
use approval_policy::title::RequestLine;
use approval_routes::{
    Effect, Path, Route, Routes, Template,
    advice::words,
    backend::Backend,
    decision::{GRAPHQL, ID, TOOL_CALL, example_path},
};

use super::{
    advice::{Advice, literal_template, route_table},
    harmless::check_is_harmless,
};

/// Accompanies the offer to allow a template with an [`ID`], whose values are not stored.
pub(super) const FIELD_WARNING: &str =
    "A field matches any segment, so check that the API has no other operation of this form.";

/// Query fields that choose the operation, as in AWS and MediaWiki.
const DISPATCHER_FIELDS: &str = "action op cmd command";

/// The maximum number of routes to try for one backend. Each attempt copies the backend's routes.
const MAX_ATTEMPTS: usize = 200;

/// Remembers its offers, so that all of them are valid together.
pub(super) struct Offers<'a> {
    backend: &'a Backend,
    /// The backend's routes with all suggestions so far.
    routes: Routes,
    /// The methods and paths of denied requests.
    denied: Vec<(String, String)>,
    /// The methods and paths of held requests that may not be harmless.
    dangerous: Vec<(String, String)>,
    attempts: usize,
}

impl<'a> Offers<'a> {
    pub(super) fn new(
        backend: &'a Backend,
        routes: Routes,
        held: &[(Group, Count)],
        counts: &[(Group, Count)],
        denied: &[Operation],
    ) -> Self {
        let counted = counts.iter().filter(|(group, _)| group.outcome == TrafficOutcome::Denied);
        let counted = counted.map(|(group, _)| (group.method.clone(), example_path(&group.target)));
        // The traffic counts show a denial only if the client retried, so add the stored denials.
        let stored = denied.iter().filter_map(RequestLine::of);
        let stored = stored.filter(|line| line.backend == backend.name.as_str());
        let denied = counted.chain(stored.map(|line| (line.method, line.path))).collect();

        let mut dangerous = Vec::new();
        for (group, count) in held {
            // Skip paths with escapes such as `%2F`: a suggested `{id}` field cannot match them.
            if !group.target.contains('%') && check_group_is_harmless(group, count).is_err() {
                dangerous.push((group.method.clone(), example_path(&group.target)));
            }
        }

        Self { backend, routes, denied, dangerous, attempts: 0 }
    }

    pub(super) fn advise(&mut self, group: &Group, count: &Count) -> Advice {
        match self.offer(group, count) {
            Ok(request) => {
                let table = route_table(self.backend, &request) + "allow = true\n";
                let toml = table.lines().map(|line| format!("# {line}\n")).collect();
                let text = if group.target.contains(ID) { FIELD_WARNING } else { "" };
                Advice { text: text.to_owned(), toml }
            }
            Err(why) => Advice::text(why),
        }
    }

    fn offer(&mut self, group: &Group, count: &Count) -> Result<Template, &'static str> {
        const NAMED: &str = "The policy names it.";
        if [TOOL_CALL, GRAPHQL].contains(&&*group.method) || group.target.is_empty() {
            return Err("");
        }

        let method = if group.method == "HEAD" { "GET" } else { &group.method };
        let example = example_path(&group.target);
        if self.backend.routes.allows(method, &example) {
            return Err("The policy now allows this.");
        } else if self.routes.allows(method, &example) {
            return Err("A route above covers this.");
        }

        check_group_is_harmless(group, count)?;
        let request = literal_template(method, &group.target).ok_or("No route can name it.")?;
        if covers_any(&request, &self.denied) {
            return Err("Such a request was denied.");
        } else if covers_any(&request, &self.dangerous) {
            return Err("Its route would also allow another held request that may be dangerous.");
        }

        let path = Path::read(&example);
        let is_named = self.routes.routes.iter().any(|route| {
            route.effect.is_guarded()
                && !route.is_fallback()
                && route.request.matches_leniently(&path)
        });
        if is_named || self.routes.shadows(&request) {
            return Err(NAMED);
        }

        self.attempts += 1;
        if self.attempts > MAX_ATTEMPTS {
            return Err("Too many suggestions: apply those above, reload, and look again.");
        }

        let mut extended = self.routes.clone();
        extended.add_route(Route {
            request: request.clone(),
            effect: Effect::Allow,
            websocket: false,
        });
        if !extended.allows(method, &example) {
            return Err(NAMED);
        }
        self.routes = extended;
        Ok(request)
    }
}

/// Whether the template matches one of these methods and paths.
fn covers_any(template: &Template, requests: &[(String, String)]) -> bool {
    requests
        .iter()
        .any(|(method, path)| template.is_for(method) && template.matches(&Path::read(path)))
}

fn check_group_is_harmless(group: &Group, count: &Count) -> Result<(), &'static str> {
    check_is_harmless(&group.method, &group.target)?;
    if count.names.query.iter().any(|name| words::is_in(DISPATCHER_FIELDS, &name.to_lowercase())) {
        Err("Its query seems to choose the operation.")
    } else {
        Ok(())
    }
}
