//! Reads `[backends.NAME]`.

use std::collections::BTreeMap;

use approval_api::{
    names::{BackendName, Namespace, Principal},
    selector::Selector,
};
use approval_routes::{
    Graphql, Routes, Source, Template,
    backend::{Backend, Backends, Mode},
};
use serde::Deserialize;
use toml::Spanned;

use super::{
    WHOLE_FILE,
    routes::{self, ActionRules, GateDefaults, GateTable, WaitValue},
};
use crate::parse::document::FileErrors;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BackendTable {
    mode: Mode,
    namespace: Option<Namespace>,
    principals: Option<Selector<Principal>>,
    pub(super) descriptors: Option<Spanned<String>>,
    ignore: Vec<Source>,
    secret_fields: Vec<String>,
    assume_json: bool,
    wait: WaitValue,
    routes: Vec<Spanned<GateTable>>,
    tools: Vec<Spanned<GateTable>>,
    mcp: Option<McpTable>,
    graphql: Option<GraphqlTable>,
}

/// `[backends.NAME.graphql]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GraphqlTable {
    path: Spanned<String>,
    #[serde(default)]
    rules: Vec<Spanned<GateTable>>,
}

impl GraphqlTable {
    fn add_to(
        self,
        routes: &mut Routes,
        defaults: &GateDefaults<'_>,
        actions: &ActionRules<'_>,
        errors: &mut FileErrors<'_>,
    ) {
        let span = self.path.span();
        // Many servers accept a socket on any path, and run mutations that arrive on it.
        if routes.routes.iter().any(|route| route.websocket) {
            let message = "a backend with GraphQL rules cannot have websocket = true, because a \
                 socket could carry any operation";
            errors.add(&span, message);
        }

        let rules = routes::graphql_rules(self.rules, defaults, actions, errors);
        match Graphql::new(self.path.get_ref()) {
            Ok(mut graphql) => {
                if routes.mcp_paths.iter().any(|path| path.matches_all_of(&graphql.endpoint)) {
                    errors.add(&span, "graphql.path must differ from mcp.path");
                }
                graphql.rules = rules;
                graphql.ignored_query = defaults
                    .ignore
                    .iter()
                    .filter_map(Source::query_name)
                    .map(str::to_owned)
                    .collect();
                routes.set_graphql(graphql);
            }
            Err(why) => errors.add(&span, format!("graphql.path {why}")),
        }
    }
}

/// `[backends.NAME.mcp]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct McpTable {
    path: Spanned<Paths>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a path or a list of paths")]
enum Paths {
    One(String),
    List(Vec<String>),
}

impl McpTable {
    fn templates(self, routes: &Routes, errors: &mut FileErrors<'_>) -> Vec<Template> {
        let span = self.path.span();
        let paths = match self.path.into_inner() {
            Paths::One(path) => vec![path],
            Paths::List(paths) => paths,
        };
        if routes.tools.is_empty() || paths.is_empty() {
            errors.add(&span, "mcp.path needs at least one path, and tools in the same backend");
        }

        let mut templates = Vec::new();
        for path in paths {
            match Template::try_from(format!("POST {path}")) {
                Ok(template) => templates.push(template),
                Err(why) => errors.add(&span, format!("mcp.path {why}")),
            }
        }
        templates
    }
}

/// `ignored`: the top-level `ignore`, which applies to all backends.
pub(super) fn backends(
    named: BTreeMap<Spanned<BackendName>, BackendTable>,
    ignored: &[Source],
    actions: &ActionRules<'_>,
    errors: &mut FileErrors<'_>,
) -> Backends {
    if !ignored.iter().all(Source::is_header) {
        errors.add(&WHOLE_FILE, "the top-level ignore can only list headers");
    }

    let named = named.into_iter().map(|(name, table)| {
        let span = name.span();
        let name = name.into_inner();

        if !table.ignore.iter().all(|source| source.is_header() || source.query_name().is_some()) {
            errors.add(
                &span,
                format!("ignore in the backend {name} can only list headers and query fields"),
            );
        }
        if table.secret_fields.iter().any(|field| !field.contains(char::is_alphanumeric)) {
            errors.add(&span, format!("secret_fields in the backend {name} must list field names"));
        }

        // An observed backend can start empty, and get its routes from `observed`.
        let has_graphql = table.graphql.as_ref().is_some_and(|one| !one.rules.is_empty());
        if table.routes.is_empty()
            && table.tools.is_empty()
            && !has_graphql
            && table.mode == Mode::Enforce
        {
            let message = format!(
                "the backend {name} has no routes or tools: add [[backends.{name}.routes]] or \
                 [[backends.{name}.tools]]"
            );
            errors.add(&span, message);
        }

        table.backend(name, ignored, actions, errors)
    });
    named.collect()
}

impl BackendTable {
    fn backend(
        self,
        name: BackendName,
        ignored: &[Source],
        actions: &ActionRules<'_>,
        errors: &mut FileErrors<'_>,
    ) -> Backend {
        let namespace = self.namespace.unwrap_or_else(Namespace::default_namespace);
        let ignore = &[&self.ignore[..], ignored].concat();
        let defaults = GateDefaults {
            backend: &name,
            wait: self.wait.0,
            namespace: &namespace,
            ignore,
            secret_fields: &self.secret_fields,
        };

        // A route could allow a request to the MCP server that is not checked as a message.
        if let (None, Some(tool), Some(_)) = (&self.mcp, self.tools.first(), self.routes.first()) {
            let message = format!(
                "tools beside routes need the MCP server's path, so set mcp.path: \
                 [backends.{name}.mcp] with path = \"/mcp\". If the tools are for the \
                 `mcp` command, give them their own backend instead"
            );
            errors.add(&tool.span(), message);
        }

        let mut routes = routes::routes(self.routes, self.tools, &defaults, actions, errors);
        routes.mcp_paths = self.mcp.map(|mcp| mcp.templates(&routes, errors)).unwrap_or_default();
        routes.assume_json = self.assume_json;
        if let Some(graphql) = self.graphql {
            graphql.add_to(&mut routes, &defaults, actions, errors);
        }

        let principals = self.principals.unwrap_or(Selector::All);
        Backend::new(name, self.mode, namespace, principals, routes, self.wait.0)
    }
}
