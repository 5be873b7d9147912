//! Drafts routes from an OpenAPI 3 or Swagger 2 description.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use approval_api::names::BackendName;
use serde_json::Value;

use super::{
    Class, Draft, Entry, MAX_OPERATIONS, check_backend_name,
    output::{self, Kind, printable},
    path::{RoutePath, Shape, may_overlap},
    secrets::SecretFinder,
    words,
};
use crate::policy::routes::Template;

/// The keys of a path item that are operations.
const METHODS: [&str; 9] =
    ["get", "head", "options", "post", "put", "patch", "delete", "trace", "query"];

const MAX_PATH_BYTES: usize = 2_048;

struct Operation<'a> {
    /// In upper case.
    method: String,
    /// With the base path.
    path: String,
    definition: &'a Value,
    /// Its own parameters and those of its path item.
    parameters: Vec<&'a Value>,
}

/// The operations that one route matches.
struct Route {
    method: String,
    path: RoutePath,
    entry: Entry,
}

/// Drafts a backend that allows `GET` and `OPTIONS`, and holds every other method. `base_path`
/// replaces the one in the description.
///
/// Fails if the document is not an API description, or has more than [`MAX_OPERATIONS`] operations,
/// or none that a route can express. Errors are safe to print.
pub fn from_openapi(
    document: &Value,
    backend: &BackendName,
    base_path: Option<&str>,
) -> Result<Draft, String> {
    check_backend_name(backend)?;
    check_version(document)?;
    let mut finder = SecretFinder::new(document);
    let mut operations = operations(document, base_path, &mut finder)?;
    // A route for GET also matches HEAD, so HEAD only has to look for one.
    operations.sort_by_key(|operation| operation.method == "HEAD");

    let (mut routes, mut warnings) = (BTreeMap::<(String, Vec<Shape>), Route>::new(), Vec::new());
    for operation in operations {
        let mut leave_out = |why: &str| {
            warnings.push(format!("left out {} {}: {why}", operation.method, operation.path));
        };
        let path = match operation.route_path() {
            Ok(path) => path,
            Err(why) => {
                leave_out(&why);
                continue;
            }
        };
        if operation.method == "HEAD" {
            if !routes.contains_key(&("GET".to_owned(), path.merge_key())) {
                leave_out("only a route for GET can allow HEAD, and the path has no GET");
            }
            continue;
        }
        let entry = operation.entry(&mut finder)?;
        match routes.entry((operation.method.clone(), path.merge_key())) {
            btree_map::Entry::Occupied(mut same) => {
                let same = same.get_mut();
                same.path.merge(&path);
                same.entry.merge(entry);
                same.entry.name = words::split(&format!("{} {}", same.method, same.path));
            }
            btree_map::Entry::Vacant(place) => {
                place.insert(Route { method: operation.method, path, entry });
            }
        }
    }
    let entries = ordered(routes.into_values().collect(), &mut warnings);
    warnings.extend(finder.warnings);
    if entries.is_empty() {
        let why = warnings.first().map(|why| format!(": {}", printable(why))).unwrap_or_default();
        return Err(format!("the description has no operation that a route can express{why}"));
    }
    Ok(output::write(backend, Kind::Routes, &entries, warnings))
}

fn check_version(document: &Value) -> Result<(), String> {
    // In YAML, `swagger: 2.0` is a number.
    let has_major = |key: &str, major: char| {
        document[key].to_string().trim_matches('"').split('.').next() == Some(&major.to_string())
    };
    if has_major("openapi", '3') || has_major("swagger", '2') {
        return Ok(());
    }
    Err("the document is neither OpenAPI 3 nor Swagger 2: it lacks `openapi: 3.x` or `swagger: 2.0`"
        .to_owned())
}

fn operations<'a>(
    document: &'a Value,
    base_path: Option<&str>,
    finder: &mut SecretFinder<'a>,
) -> Result<Vec<Operation<'a>>, String> {
    let paths = document["paths"].as_object().ok_or("the description has no `paths`")?;
    let mut operations = Vec::new();
    for (path, item) in paths.iter().filter(|(path, _)| !path.starts_with("x-")) {
        let Some(item) = finder.resolve(item) else { continue };
        for (method, definition) in METHODS.iter().filter_map(|key| Some((key, item.get(key)?))) {
            if operations.len() == MAX_OPERATIONS {
                return Err(format!(
                    "the description has more than {MAX_OPERATIONS} operations: remove the paths \
                     that you don't use"
                ));
            }
            let base = match base_path {
                Some(base) => base.to_owned(),
                None => described_base_path([definition, item, document], &mut finder.warnings),
            };
            let base = base.trim_matches('/');
            let path = if base.is_empty() { path.clone() } else { format!("/{base}{path}") };
            let parameters = [definition, item].map(|owner| owner["parameters"].as_array());
            let parameters = parameters.into_iter().flatten().flatten();
            let parameters = parameters.filter_map(|one| finder.resolve(one)).collect();
            let method = method.to_ascii_uppercase();
            operations.push(Operation { method, path, definition, parameters });
        }
    }
    Ok(operations)
}

/// The base path from the operation, its path item or the document, whichever has one first.
fn described_base_path(owners: [&Value; 3], warnings: &mut BTreeSet<String>) -> String {
    let mut servers = owners.iter().filter_map(|owner| owner["servers"].as_array()?.split_first());
    let Some((first, others)) = servers.next() else {
        return owners[2]["basePath"].as_str().unwrap_or_default().to_owned();
    };
    let base = server_path(first);
    if others.iter().any(|other| server_path(other) != base) {
        warnings.insert(format!(
            "the servers have different base paths; the draft uses /{base}, and --base-path sets \
             another"
        ));
    }
    base
}

/// The path of a server's URL, with the defaults of its variables and without outer slashes.
fn server_path(server: &Value) -> String {
    let mut parts = server["url"].as_str().unwrap_or_default().split('{');
    let mut url = parts.next().unwrap_or_default().to_owned();
    for (name, rest) in parts.filter_map(|part| part.split_once('}')) {
        if url.len() > MAX_PATH_BYTES {
            break;
        }
        url += &match server["variables"][name]["default"].as_str() {
            Some(default) => format!("{default}{rest}"),
            None => format!("{{{name}}}{rest}"),
        };
    }
    let path = match url.split_once("//") {
        Some((_, rest)) => rest.split_once('/').map_or("", |(_, path)| path),
        // A variable without a default stands for the scheme and the host.
        None if url.starts_with('{') => url.split_once('/').map_or("", |(_, path)| path),
        None => url.trim_start_matches('.'),
    };
    path.trim_matches('/').to_owned()
}

impl<'a> Operation<'a> {
    fn route_path(&self) -> Result<RoutePath, String> {
        if self.path.len() > MAX_PATH_BYTES {
            return Err("the path is too long".to_owned());
        }
        let is_multi = |one: &&&Value| one["in"] == "path" && one["x-multi-segment"] == true;
        let multi_segment = self.parameters.iter().filter(is_multi);
        let multi_segment: Vec<&str> =
            multi_segment.filter_map(|one| one["name"].as_str()).collect();
        let path = RoutePath::parse(&self.path, &multi_segment)?;
        Template::try_from(format!("GET {path}")).map_err(|why| format!("a route {why}"))?;
        Ok(path)
    }

    /// Its target is set when the route's path is final.
    fn entry(&self, finder: &mut SecretFinder<'a>) -> Result<Entry, String> {
        let text = |key: &str| self.definition[key].as_str().filter(|text| !text.trim().is_empty());
        let line = format!("{} {}", self.method, self.path);
        let id = text("operationId").map(words::split).filter(|words| !words.is_empty());
        let summary = text("summary").or(text("operationId")).unwrap_or(&line);
        let is_read = matches!(self.method.as_str(), "GET" | "OPTIONS");
        // Without an id, only the end of the path can hold a verb.
        let last_segment = words::split(self.path.rsplit('/').next().unwrap_or_default());
        let class = match self.method.as_str() {
            "DELETE" => Class::DestructiveWrite,
            _ => words::classify(is_read, id.as_ref().unwrap_or(&last_segment), summary),
        };
        Ok(Entry {
            target: String::new(),
            summaries: vec![summary.to_owned()],
            name: id.unwrap_or_else(|| words::split(&line)),
            class,
            redact: if is_read { BTreeSet::new() } else { self.secrets(finder)? },
        })
    }

    fn secrets(&self, finder: &mut SecretFinder<'a>) -> Result<BTreeSet<String>, String> {
        let mut redact = BTreeSet::new();
        for &parameter in &self.parameters {
            let name = parameter["name"].as_str().unwrap_or_default();
            // Swagger 2 has the type in the parameter itself, except for the body.
            let schema = parameter.get("schema").unwrap_or(parameter);
            match parameter["in"].as_str().unwrap_or_default() {
                "body" => redact.extend(finder.sources("body", schema)?),
                _ if !finder.is_secret(name, schema)? => {}
                "formData" => redact.extend(finder.source("body", &format!("/{name}"))),
                location @ ("query" | "header") => redact.extend(finder.source(location, name)),
                "path" => {
                    let Self { method, path, .. } = self;
                    let warning = format!("{method} {path}: a secret in the path cannot be hidden");
                    finder.warnings.insert(warning);
                }
                // Approvals never include cookies.
                _ => {}
            }
        }
        let body = self.definition.get("requestBody").and_then(|body| finder.resolve(body));
        let media_types = body.and_then(|body| body["content"].as_object());
        for media_type in media_types.into_iter().flat_map(|all| all.values()) {
            redact.extend(finder.sources("body", &media_type["schema"])?);
        }
        Ok(redact)
    }
}

/// Sorts routes by class, but keeps a route before any broader route that overlaps it.
fn ordered(mut routes: Vec<Route>, warnings: &mut Vec<String>) -> Vec<Entry> {
    routes.sort_by_cached_key(|route| (route.path.shapes(), route.method.clone()));
    let shapes: Vec<Vec<Shape>> = routes.iter().map(|route| route.path.shapes()).collect();
    let mut ranks: Vec<Class> = routes.iter().map(|route| route.entry.class).collect();
    for at in (0..routes.len()).rev() {
        let wider = (at + 1..routes.len()).filter(|&later| {
            routes[at].method == routes[later].method && may_overlap(&shapes[at], &shapes[later])
        });
        ranks[at] = wider.map(|later| ranks[later]).fold(ranks[at], Class::min);
    }
    let mut ranked: Vec<(Class, Route)> = ranks.into_iter().zip(routes).collect();
    ranked.sort_by_key(|(rank, _)| *rank);

    let (mut entries, mut templates) = (Vec::new(), Vec::<Template>::new());
    for (_, Route { method, path, entry }) in ranked {
        let target = format!("{method} {path}");
        let template = Template::try_from(target.clone()).and_then(|template| {
            match templates.iter().find(|earlier| earlier.includes(&template)) {
                Some(earlier) => Err(format!("{earlier} matches all its requests")),
                None => Ok(template),
            }
        });
        match template {
            Ok(template) => {
                templates.push(template);
                entries.push(Entry { target, ..entry });
            }
            Err(why) => warnings.push(format!("left out {target}: {why}")),
        }
    }
    entries
}
