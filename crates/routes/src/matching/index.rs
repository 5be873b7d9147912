//! Finds the few routes and tools that can matter for a request, so that its cost does not depend
//! on the size of the policy. The index only rules routes out. The rules still check every
//! candidate.

use std::collections::{BTreeSet, HashMap, HashSet};

use approval_api::names::Namespace;
use approval_core::approval::case_fold::fold;
use approval_secrets::names::letters;

use crate::{
    Graphql, RefuseRule, Route, Routes, Tool,
    read::{
        form_fields::Field,
        path::{Path, glob_matches, is_name_char},
    },
};

/// Holds indices of [`Routes::routes`] and [`Routes::tools`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RouteIndex {
    /// Routes by their last literal segment, folded.
    by_literal: HashMap<String, Vec<usize>>,
    max_literal_bytes: usize,
    /// Routes that are candidates for every request.
    unindexed_routes: Vec<usize>,
    /// The first tool of each folded name.
    tools_by_name: HashMap<String, usize>,
    /// Tools by the [`letters`] of their names.
    tools_by_letters: HashMap<String, Vec<usize>>,
    /// Tools with `*` in their name.
    unindexed_tools: Vec<usize>,
    pub(crate) gated_methods: BTreeSet<String>,
    pub(crate) has_gated_tools: bool,
    gated_namespaces: BTreeSet<Namespace>,
    /// The fixed segments and suffixes of all routes, in lower case.
    pub(crate) words: HashSet<String>,
}

impl Route {
    /// Whether it is a held `METHOD /{rest...}`. Such a route is tried last, wherever it stands, so
    /// that routes can be appended to a policy.
    pub fn is_fallback(&self) -> bool {
        self.effect.gate_rule().is_some() && self.request.is_catch_all()
    }
}

impl Routes {
    /// The routes in the order in which they are tried.
    pub fn in_order(&self) -> Vec<&Route> {
        fallbacks_last(self.routes.iter().collect())
    }

    pub fn add_route(&mut self, route: Route) {
        let index = &mut self.index;
        let at = self.routes.len();

        // Only visible ASCII is indexed. A literal with other characters can match a segment
        // although the two fold to different strings, so a lookup could miss it.
        match route.request.last_literal() {
            Some(literal) if literal.bytes().all(|byte| byte.is_ascii_graphic()) => {
                index.max_literal_bytes = index.max_literal_bytes.max(literal.len());
                index.by_literal.entry(fold(literal)).or_default().push(at);
            }
            Some(_) | None => index.unindexed_routes.push(at),
        }

        index.words.extend(route.request.words().map(str::to_ascii_lowercase));
        if let Some(gate) = route.effect.gate_rule() {
            index.gated_namespaces.insert(gate.namespace.clone());
        }
        if route.effect.is_guarded() {
            index.gated_methods.insert(route.request.method.clone());
        }
        self.routes.push(route);
    }

    pub fn add_tool(&mut self, tool: Tool) {
        let index = &mut self.index;
        let at = self.tools.len();
        let name = fold(&tool.tool);
        if name.contains('*') {
            index.unindexed_tools.push(at);
        } else {
            index.tools_by_letters.entry(letters(&name)).or_default().push(at);
            index.tools_by_name.entry(name).or_insert(at);
        }
        index.has_gated_tools |= tool.effect.gate_rule().is_some();
        index.gated_namespaces.extend(tool.effect.gate_rule().map(|gate| gate.namespace.clone()));
        self.tools.push(tool);
    }

    pub fn set_graphql(&mut self, graphql: Graphql) {
        let gates = graphql.rules.iter().filter_map(|rule| rule.effect.gate_rule());
        self.index.gated_namespaces.extend(gates.map(|gate| gate.namespace.clone()));
        self.graphql = Some(graphql);
    }

    /// The namespaces of the gated routes and tools.
    pub fn gated_namespaces(&self) -> &BTreeSet<Namespace> {
        &self.index.gated_namespaces
    }

    /// The first tool that matches a name.
    pub fn find_tool(&self, name: &str) -> Option<&Tool> {
        let pattern =
            self.index.unindexed_tools.iter().find(|&&at| glob_matches(&self.tools[at].tool, name));
        let first = self.index.tools_by_name.get(&fold(name)).into_iter().chain(pattern).min()?;
        self.tools.get(*first)
    }

    /// The rule that refuses a tool. If `drop_db` is refused, so is `drop-db`, despite a wildcard.
    pub fn tool_refusal(&self, name: &str) -> Option<&RefuseRule> {
        self.find_tool(name)
            .into_iter()
            .chain(self.lookalike_tools(name))
            .find_map(|tool| tool.effect.refuse_rule())
    }

    /// The gated and refused tools that a server may confuse with `name`, such as `drop_db` for
    /// `drop-db`. Empty unless the first entry that matches `name` is a pattern, such as `*`.
    pub(crate) fn lookalike_tools(&self, name: &str) -> impl Iterator<Item = &Tool> {
        let has_pattern = self.find_tool(name).is_some_and(|tool| tool.tool.contains('*'));
        has_pattern.then(|| self.other_guarded_tools(name)).into_iter().flatten()
    }

    /// The gated and refused tools that match a name only if a server ignores white space, a prefix
    /// such as `server.`, or the separators between words.
    pub(crate) fn other_guarded_tools(&self, name: &str) -> impl Iterator<Item = &Tool> {
        let whole = fold(name.trim()).replace('-', "_");
        let mut found: BTreeSet<usize> = BTreeSet::new();
        for name in [&whole, whole.rsplit('.').next().unwrap_or_default()] {
            // A pattern keeps its separators, or `drop_*` would match `dropdown`.
            for &at in &self.index.unindexed_tools {
                if glob_matches(&self.tools[at].tool.replace('-', "_"), name) {
                    found.insert(at);
                }
            }
            found.extend(self.index.tools_by_letters.get(&letters(name)).into_iter().flatten());
        }

        let similar = found.into_iter().map(|at| &self.tools[at]);
        // An entry that matches the name as it was sent is not a lookalike. The policy's order
        // decides there: an earlier `drop_tmp_*` can allow what `drop_*` would gate.
        similar.filter(move |tool| tool.effect.is_guarded() && !glob_matches(&tool.tool, name))
    }

    /// The routes that a backend may match under some interpretation of these paths, or in the name
    /// or value of a field. They are in the order in which they are tried.
    pub(crate) fn candidates<'r>(
        &self,
        paths: impl Iterator<Item = &'r Path<'r>>,
        fields: impl Iterator<Item = &'r Field>,
    ) -> Vec<&Route> {
        let index = &self.index;
        let mut found = BTreeSet::new();
        for path in paths.flat_map(Path::readings) {
            // Such a path can mean anything.
            let Some(segments) = &path.segments else { return self.in_order() };
            for segment in segments {
                index.add_literals_in(segment, &mut found);
                index.add_literals_between_slashes(segment, &mut found);
            }
        }
        for text in fields.flat_map(|(name, value)| [name, value]) {
            index.add_literals_between_slashes(text, &mut found);
        }
        let indexed = found.into_iter().flat_map(|literal| &index.by_literal[literal]);
        let mut routes: Vec<usize> = indexed.chain(&index.unindexed_routes).copied().collect();
        routes.sort_unstable();
        fallbacks_last(routes.into_iter().map(|at| &self.routes[at]).collect())
    }
}

fn fallbacks_last(mut routes: Vec<&Route>) -> Vec<&Route> {
    routes.sort_by_key(|route| route.is_fallback());
    routes
}

impl RouteIndex {
    fn add_literals_between_slashes<'i>(&'i self, text: &str, found: &mut BTreeSet<&'i str>) {
        if text.contains('/') {
            text.split('/').for_each(|segment| self.add_literals_in(segment, found));
        }
    }

    /// Adds each literal that the segment [may match](crate::read::path::may_match_literal).
    fn add_literals_in<'i>(&'i self, segment: &str, found: &mut BTreeSet<&'i str>) {
        let folded = fold(segment);
        found.extend(self.literal(&folded));
        if !segment.chars().all(is_name_char) {
            let folded = folded.trim();
            for length in 1..=folded.len().min(self.max_literal_bytes) {
                found.extend(folded.get(..length).and_then(|prefix| self.literal(prefix)));
                found.extend(
                    folded.get(folded.len() - length..).and_then(|suffix| self.literal(suffix)),
                );
            }
        }
    }

    /// The index's own copy of a word, if the word is an indexed literal.
    fn literal(&self, word: &str) -> Option<&str> {
        self.by_literal.get_key_value(word).map(|(literal, _)| literal.as_str())
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_api::names::{Action, BackendName};
    use proptest::{collection::vec, option, prelude::*, sample::select};

    use super::*;
    use crate::{Effect, GateRule, HttpRequest, Settings, Source, Template, Wait};

    const METHODS: [&str; 4] = ["GET", "POST", "DELETE", "PURGE"];
    const TEMPLATE_PARTS: [&str; 9] =
        ["keys", "Orders", "v1", "é", "a.b", "{F}", "{+F}", "{F}:destroy", "{F...}"];
    const PATH_PARTS: [&str; 22] = [
        "keys",
        "keys",
        "orders",
        "ORDERS",
        "v1",
        "x",
        "%C3%89",
        "a.b",
        "keys.json",
        "x~orders",
        "%20keys",
        "key%C5%BF",
        "x%2Fkeys",
        "v1%2Forders",
        "%256Beys",
        "keys%23x",
        "x%23keys",
        "x:destroy",
        "keys:destroy",
        "keys;x",
        "",
        "subkeys",
    ];
    const TOOLS: [&str; 6] = ["drop", "DROP", "drop_*", "*_all", "drop_all", "list"];

    fn path() -> impl Strategy<Value = String> {
        vec(select(&PATH_PARTS[..]), 0..4).prop_map(|parts| format!("/{}", parts.join("/")))
    }

    fn template() -> impl Strategy<Value = Template> {
        let parts = (select(&METHODS[..]), vec(select(&TEMPLATE_PARTS[..]), 0..4));
        parts.prop_filter_map("invalid", |(method, parts)| {
            let parts =
                parts.iter().zip(0..).map(|(part, at)| part.replace('F', &format!("f{at}")));
            Template::try_from(format!("{method} /{}", parts.collect::<Vec<_>>().join("/"))).ok()
        })
    }

    fn gate_rule() -> GateRule {
        GateRule {
            action: Action::parse("secret_write").unwrap(),
            backend: BackendName::parse("api").unwrap(),
            namespace: Namespace::default_namespace(),
            workspace_id: Source::try_from("w1".to_owned()).unwrap(),
            context: Default::default(),
            numbers: BTreeSet::new(),
            series_fields: Vec::new(),
            reason: None,
            require_reason: false,
            has_refusals: false,
            ignore: Vec::new(),
            redact: Vec::new(),
            secret_fields: Vec::new(),
            wait: Wait::default(),
            idempotent: false,
            enforce: false,
        }
    }

    /// The same policy with its index, and with every route and tool as a candidate.
    fn policies() -> impl Strategy<Value = [Routes; 2]> {
        let gate = Effect::Gate(Box::new(gate_rule()));
        let routes = vec((template(), 0..5), 1..10);
        let tools = vec((select(&TOOLS[..]), any::<bool>()), 0..4);
        (routes, tools).prop_map(move |(routes, tools)| {
            let mut indexed = Routes::default();
            let refuse =
                RefuseRule { reason: "never".to_owned().try_into().unwrap(), enforce: false };
            for (request, kind) in routes {
                let effect = match kind {
                    0 | 1 => gate.clone(),
                    2 => Effect::Refuse(refuse.clone()),
                    _ => Effect::Allow,
                };
                indexed.add_route(Route { request, effect, websocket: false });
            }
            for (tool, is_gated) in tools {
                let effect = if is_gated { gate.clone() } else { Effect::Allow };
                indexed.add_tool(Tool { tool: tool.to_owned(), effect });
            }
            for method in ["GET", "POST"] {
                let request = Template::try_from(format!("{method} /{{rest...}}")).unwrap();
                indexed.add_route(Route { request, effect: Effect::Allow, websocket: false });
            }
            let gated = indexed.routes.iter().filter(|route| route.effect.is_guarded());
            let index = RouteIndex {
                unindexed_routes: (0..indexed.routes.len()).collect(),
                unindexed_tools: (0..indexed.tools.len()).collect(),
                gated_methods: gated.map(|route| route.request.method.clone()).collect(),
                has_gated_tools: indexed.tools.iter().any(|tool| tool.effect.gate_rule().is_some()),
                ..RouteIndex::default()
            };
            [Routes { index, ..indexed.clone() }, indexed]
        })
    }

    proptest! {
        #[test]
        #[ignore = "slow"]
        fn index_changes_no_decision(
            [scanned, indexed] in policies(),
            requests in vec((select(&METHODS[..]), path(), option::weighted(0.3, path()), 0..5), 40),
        ) {
            for (method, path, other, place) in requests {
                let other = other.unwrap_or_default();
                let mut target = path;
                let mut headers = Vec::new();
                let mut body = String::new();
                match place {
                    0 => target += &format!("?route={other}"),
                    1 => target += &format!("?{other}&_method=purge"),
                    2 => headers.push(("destination", other.as_str())),
                    3 => body = format!("route={other}"),
                    _ => {}
                }

                let length = body.len().to_string();
                headers.push(("content-length", &length));
                headers.push(("content-type", "application/x-www-form-urlencoded"));
                let headers = &headers[..];
                let body = body.as_bytes();
                let request =
                    HttpRequest { method, target: &target, headers, body, ..Default::default() };
                let settings = Settings { max_body_bytes: 1_000, ..Settings::default() };

                let [expected, found] = [&scanned, &indexed].map(|one| one.gating(&request, &settings));
                prop_assert_eq!(found, expected, "{} {} {} {}", method, target, other, place);
            }

            for name in ["Drop", "drop_all", "drop_one", "list_all", "list", "other"] {
                prop_assert_eq!(indexed.find_tool(name), scanned.find_tool(name));
            }
        }
    }
}
