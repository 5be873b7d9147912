//! Reads the operations of an OpenAPI 3 or Swagger 2 description.

use std::collections::BTreeSet;

use approval_routes::advice::words::Wording;
use serde_json::Value;

use super::{
    path::{RoutePath, last_literal},
    secrets::{SecretFinder, may_be_secret, target},
};

/// The keys of a path item that are operations, except `head`, which follows `get`.
const METHODS: [&str; 8] = ["get", "options", "post", "put", "patch", "delete", "trace", "query"];

/// Bounds the time for a draft. GitHub has about 1,200.
pub(super) const MAX_OPERATIONS: usize = 20_000;

const MAX_PATH_BYTES: usize = 2_048;

/// The longest chain of `$ref`s to a parameter, a request body or a path.
const MAX_REFERENCE_HOPS: usize = 16;

pub(super) struct Operation<'a> {
    /// The HTTP method, in upper case.
    pub(super) method: String,
    /// The path, including the base path.
    pub(super) path: RoutePath,
    /// Whether its query selects it. AWS writes this as `/#Action=DeleteDBInstance`.
    pub(super) has_selector: bool,
    /// The operation's summary or its id. Can be empty.
    pub(super) summary: &'a str,
    pub(super) wording: Wording,
}

#[derive(Default)]
pub(super) struct Description<'a> {
    pub(super) operations: Vec<Operation<'a>>,
    /// The names of the request fields that hold secrets.
    pub(super) secrets: BTreeSet<String>,
    /// Problems in the description. They are not escaped yet.
    pub(super) warnings: BTreeSet<String>,
}

/// `base_path` replaces the one in the description.
pub(super) fn read<'a>(
    document: &'a Value,
    base_path: Option<&str>,
) -> Result<Description<'a>, String> {
    check_version(document)?;
    let paths = document["paths"].as_object().ok_or("the description has no `paths`")?;

    let mut found = Description::default();
    let mut finder = SecretFinder::new(document);
    let mut unresolved = Vec::new();
    for (written, item) in paths.iter().filter(|(path, _)| !path.starts_with("x-")) {
        let path = without_query(written);
        let Some(item) = resolve(document, item) else {
            unresolved.push(path.to_owned());
            continue;
        };

        for (method, definition) in METHODS.iter().filter_map(|key| Some((key, item.get(key)?))) {
            if found.operations.len() == MAX_OPERATIONS {
                return Err(format!("the description has more than {MAX_OPERATIONS} operations"));
            }
            let method = method.to_ascii_uppercase();
            let definition = resolve(document, definition).unwrap_or_else(|| {
                unresolved.push(format!("{method} {path}"));
                definition
            });

            let base = match base_path {
                Some(base) => base.to_owned(),
                None => described_base_path([definition, item, document], &mut found.warnings),
            };
            if base.len() + path.len() > MAX_PATH_BYTES {
                return Err(format!("the description has a path of over {MAX_PATH_BYTES} bytes"));
            }

            let parameters = [definition, item].map(|owner| owner["parameters"].as_array());
            let parameters = parameters.into_iter().flatten().flatten();
            let parameters: Vec<&Value> =
                parameters.filter_map(|one| resolve(document, one)).collect();
            // Approvers see only requests that are held.
            if method != "GET" {
                search_request(&mut finder, document, definition, &parameters);
            }

            let multi_segment = multi_segment_names(&parameters);
            let route_path = RoutePath::parse(&format!("{base}/{path}"), &multi_segment);

            let [summary, id] =
                ["summary", "operationId"].map(|key| definition[key].as_str().unwrap_or_default());
            found.operations.push(Operation {
                wording: Wording::new(&method, &last_literal(path), summary, id),
                has_selector: path.len() < written.len(),
                summary: if summary.trim().is_empty() { id } else { summary },
                path: route_path,
                method,
            });
        }
    }

    // The reference itself is not printed, because a URL can hold a credential.
    found.warnings.extend(unresolved.first().map(|first| {
        format!(
            "{} of the operations and paths are only an external or broken $ref, such as {first}. \
             A GET among them may write, so bundle the description into one file",
            unresolved.len()
        )
    }));
    if finder.is_incomplete {
        let warning = "a schema is an external or broken $ref, so its secrets are not listed";
        found.warnings.insert(warning.to_owned());
    }
    Ok(Description { secrets: finder.names, ..found })
}

/// Searches an operation's parameters and request body for secrets.
fn search_request<'a>(
    finder: &mut SecretFinder<'a>,
    document: &'a Value,
    definition: &'a Value,
    parameters: &[&'a Value],
) {
    parameters.iter().for_each(|&parameter| finder.search_parameter(parameter));
    let body = resolve(document, &definition["requestBody"]);
    let types = body.and_then(|body| body["content"].as_object());
    types.into_iter().flatten().for_each(|(_, one)| finder.search(&one["schema"]));
}

/// The names of the path parameters whose values can contain slashes.
fn multi_segment_names<'a>(parameters: &[&'a Value]) -> Vec<&'a str> {
    parameters
        .iter()
        .filter(|&&one| one["in"] == "path" && one["x-multi-segment"] == true)
        .filter_map(|&one| one["name"].as_str())
        .collect()
}

/// The object that a value refers to, or the value itself. `None`: it is in another document,
/// missing or circular.
fn resolve<'a>(document: &'a Value, mut value: &'a Value) -> Option<&'a Value> {
    for _ in 0..MAX_REFERENCE_HOPS {
        match value["$ref"].as_str() {
            Some(reference) => value = target(document, reference)?,
            None => return Some(value),
        }
    }
    None
}

fn without_query(url: &str) -> &str {
    url.split(['?', '#']).next().unwrap_or_default()
}

fn check_version(document: &Value) -> Result<(), String> {
    if has_major_version(document, "openapi", '3') || has_major_version(document, "swagger", '2') {
        return Ok(());
    }
    Err("the document is neither OpenAPI 3 nor Swagger 2: it lacks `openapi: 3.x` or `swagger: 2.0`"
        .to_owned())
}

fn has_major_version(document: &Value, key: &str, major: char) -> bool {
    // In YAML, `swagger: 2.0` is a number.
    document[key].to_string().trim_matches('"').split('.').next() == Some(&major.to_string())
}

/// The base path from the operation, its path item or the document, whichever has one first.
fn described_base_path(owners: [&Value; 3], warnings: &mut BTreeSet<String>) -> String {
    let mut servers = owners.iter().filter_map(|owner| owner["servers"].as_array()?.split_first());
    let Some((first, others)) = servers.next() else {
        return without_query(owners[2]["basePath"].as_str().unwrap_or_default()).to_owned();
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

/// The path of a server's URL, with the defaults of its variables, without outer slashes, and
/// without anything that may be a credential.
fn server_path(server: &Value) -> String {
    let mut parts = server["url"].as_str().unwrap_or_default().split('{');
    let mut url = parts.next().unwrap_or_default().to_owned();
    for (name, rest) in parts.filter_map(|part| part.split_once('}')) {
        if url.len() > MAX_PATH_BYTES {
            break;
        }
        url += &match server["variables"][name]["default"].as_str() {
            Some(default) if !may_be_secret(name) => format!("{default}{rest}"),
            Some(_) | None => format!("{{{name}}}{rest}"),
        };
    }

    let url = without_query(&url);
    let path = match url.split_once("//") {
        Some((_, rest)) => {
            // A password can contain an unescaped slash.
            let rest = rest.rsplit('@').next().unwrap_or_default();
            rest.split_once('/').map_or("", |(_, path)| path)
        }
        // A variable without a default stands for the scheme and the host.
        None if url.starts_with('{') => url.split_once('/').map_or("", |(_, path)| path),
        None => url.trim_start_matches('.'),
    };
    path.trim_matches('/').to_owned()
}
