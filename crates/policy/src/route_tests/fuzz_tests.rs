//! Random variants of requests, interpreted by many simulated backends. None may delete a
//! workspace for a request that was allowed, or a different workspace from the approved one.

use approval_fuzz as fuzz;
use approval_routes::{
    HttpRequest, Refusal, RefusalKind, Settings, Treatment, is_same_field, pairs,
};
use percent_encoding::percent_decode_str;
use proptest::{
    collection::vec,
    option,
    prelude::*,
    sample::{Index, select},
};

use crate::{Policy, file};

const POLICY: &str = r#"
[[backends.api.routes]]
request = "DELETE /v1/workspaces/{workspace_id}"
action = "delete_workspace"
[[backends.api.routes]]
request = "GET /{rest...}"
allow = true
[[backends.api.routes]]
request = "POST /{rest...}"
allow = true
[[backends.api.routes]]
request = "PUT /{rest...}"
allow = true
[[backends.api.routes]]
request = "DELETE /{rest...}"
allow = true
"#;

const PIECES: &[&str] = &[
    "/",
    "/",
    "/",
    "//",
    "%2F",
    "%252f",
    "v1",
    "v1/workspaces",
    "workspaces",
    "WorkSpaces",
    "%77orkspaces",
    "work%2573paces",
    "workspaces.json",
    "w1",
    "w1",
    "%771",
    ";",
    ";x=1",
    "%3Bx",
    ".",
    "..",
    "%2e%2E",
    "..;",
    "\\",
    "%5c",
    "files",
    "%20",
    "%00",
    "%",
    "#",
    "%23",
    "%3F",
    "%25",
    "%2523",
    "%252e%252e",
    "index.php",
    "é",
];

const FIELDS: &[&str] = &[
    "_method=DELETE",
    "_METHOD=delete",
    "X-HTTP-Method=DELETE",
    "workspace_id=w2",
    "workspaceId[]=w2",
    "s=/v1/workspaces/w2",
    "s=workspaces/w2",
    "a=1",
];

const HEADERS: &[(&str, &str)] = &[
    ("x-http-method-override", "DELETE"),
    ("x_method_override", "DELETE"),
    ("x-original-url", "/v1/workspaces/w2"),
    ("workspace-id", "w2"),
];

/// Each backend reads a form for all of these, but without a type only in a `POST`.
const TYPES: &[&str] = &[
    "application/x-www-form-urlencoded",
    "application/x-www-form-urlencoded",
    "application/x-www-form-urlencoded",
    "",
    "application/x-www-form-urlencoded; a=json",
    "application/x-www-form-urlencoded; a=multipart",
];

/// How a backend interprets a request.
#[derive(Clone, Copy, Debug)]
struct Backend {
    /// The backend matches its path after leading segments, such as a script name or a language.
    drops_segments: bool,
    /// A proxy has removed the gate's first segment.
    lacks_prefix: bool,
    /// The backend runs one handler for all methods that can change something.
    runs_all_methods: bool,
    /// How many times it decodes the path before splitting at slashes.
    decodes_early: usize,
    /// How many times it decodes each segment.
    decodes_late: usize,
    cuts_parameters: bool,
    turns_backslashes: bool,
    resolves_dots: bool,
    /// The backend takes the method, the path and the workspace from a header or a field, if one
    /// names them.
    prefers_fields: bool,
}

fn backends() -> impl Iterator<Item = Backend> {
    (0..288).map(|number: usize| Backend {
        lacks_prefix: number % 5 < 2,
        runs_all_methods: number % 7 < 3,
        drops_segments: number % 2 == 1,
        cuts_parameters: number / 2 % 2 == 1,
        turns_backslashes: number / 4 % 2 == 1,
        resolves_dots: number / 8 % 2 == 1,
        decodes_early: number / 16 % 3,
        decodes_late: number / 48 % 3,
        prefers_fields: number / 144 == 1,
    })
}

/// A request's query, form or headers can override these parts of its request line.
#[derive(Default)]
struct Overrides {
    method: Option<String>,
    path: Option<String>,
    workspace: Option<String>,
}

impl Overrides {
    fn of(request: &HttpRequest<'_>) -> Self {
        let is_form = request.method == "POST" || request.header("content-type") != Some("");
        let body = String::from_utf8_lossy(if is_form { request.body } else { b"" });
        let mut fields = [request.query().unwrap_or_default(), &body].map(pairs).concat();
        let headers = request.headers.iter();
        fields.extend(headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let field = |names: &[&str]| {
            let mut fields = fields.iter();
            let found =
                fields.find(|(field, _)| names.iter().any(|name| is_same_field(field, name)));
            found.map(|(_, value)| value.clone())
        };
        Self {
            method: field(&[
                "_method",
                "x-http-method",
                "x-http-method-override",
                "x-method-override",
            ]),
            path: field(&["x-original-url", "s"]),
            workspace: field(&["workspace_id"]),
        }
    }
}

fn decoded(text: &str, times: usize) -> String {
    (0..times)
        .fold(text.to_owned(), |text, _| percent_decode_str(&text).decode_utf8_lossy().into_owned())
}

impl Backend {
    fn segments(self, path: &str) -> Option<Vec<String>> {
        let mut path = decoded(path.split('#').next()?, self.decodes_early);
        path.truncate(path.find(['?', '#']).unwrap_or(path.len()));
        if self.turns_backslashes {
            path = path.replace('\\', "/");
        }
        let mut segments: Vec<String> = Vec::new();
        for segment in path.split('/').filter(|segment| !segment.is_empty()) {
            let segment = if self.cuts_parameters { segment.split(';').next()? } else { segment };
            match decoded(segment, self.decodes_late).as_str() {
                "" => {}
                "." if self.resolves_dots => {}
                ".." if self.resolves_dots => drop(segments.pop()),
                segment => segments.push(segment.to_lowercase()),
            }
        }
        Some(segments)
    }

    /// The workspace that it deletes for a request.
    fn deletes(self, request: &HttpRequest<'_>, overrides: &Overrides) -> Option<String> {
        let overrides = if self.prefers_fields { overrides } else { &Overrides::default() };
        let method = overrides.method.as_deref().unwrap_or(request.method);
        let path = match method.to_ascii_uppercase().as_str() {
            "DELETE" => overrides.path.as_deref().unwrap_or(request.path()),
            "POST" | "PUT" if self.runs_all_methods => request.path(),
            _ => return None,
        };
        let segments = self.segments(path)?;
        let (workspace, above) = segments.split_last()?;
        let (collection, above) = above.split_last()?;
        let is_there = match above {
            [] => self.lacks_prefix,
            [first] => first == "v1",
            _ => self.drops_segments && above.iter().any(|one| one == "v1"),
        };
        let is_found = is_there && collection.split('.').next() == Some("workspaces");
        is_found.then(|| overrides.workspace.as_ref().unwrap_or(workspace).clone())
    }
}

/// The gated route of [`POLICY`], enforced in an observed backend. Most requests are unlisted.
const OBSERVED_POLICY: &str = r#"
[backends.api]
mode = "observe"
[[backends.api.routes]]
request = "DELETE /v1/workspaces/{workspace_id}"
action = "delete_workspace"
enforce = true
[[backends.api.routes]]
request = "POST /{rest...}"
action = "secret_write"
workspace_id = "w1"
"#;

/// The treatment under the policy's only backend. A request that passes counts as ungated.
fn treatment(policy: &Policy, request: &HttpRequest<'_>) -> Treatment {
    let backend = policy.backends().iter().next().unwrap();
    let routed = backend.decide(request, &Settings::default());
    if routed.decision.is_waived() { Treatment::Ungated } else { routed.decision.to_treatment() }
}

#[test]
#[ignore = "slow"]
fn no_backend_deletes_an_unapproved_workspace() {
    check_deletions(POLICY);
}

#[test]
#[ignore = "slow"]
fn no_observed_backend_deletes_an_unapproved_workspace() {
    check_deletions(OBSERVED_POLICY);
}

fn check_deletions(text: &str) {
    let policy = file::tests::parse_routes(text).unwrap();
    let paths = vec(select(PIECES), 1..9).prop_map(|pieces| format!("/{}", pieces.concat()));
    let plain =
        select(&["/v1/workspaces/w1", "/v1/workspaces/w1/", "/en/v1/workspaces/w1", "/x"][..]);
    let paths = prop_oneof![paths, plain.prop_map(str::to_owned)];
    let method = select(&["DELETE", "DELETE", "POST", "GET", "PUT"][..]);
    let fields = || option::weighted(0.3, select(FIELDS));
    let header = option::weighted(0.3, select(HEADERS));
    let requests = (method, paths, fields(), fields(), header, select(TYPES));
    fuzz::run(
        "requests",
        &["held", "refused", "allowed"],
        requests,
        |(method, path, query, form, header, content_type)| {
            let target = format!("{path}?{}", query.unwrap_or_default());
            let body = form.unwrap_or_default();
            let length = body.len().to_string();
            let headers = [("content-length", &*length), ("content-type", content_type)];
            let headers: Vec<(&str, &str)> = headers.into_iter().chain(header).collect();
            let request = HttpRequest {
                method,
                host: "api",
                target: &target,
                headers: &headers,
                body: body.as_bytes(),
                ..HttpRequest::default()
            };
            let overrides = Overrides::of(&request);
            let read =
                || backends().map(|backend| (backend, backend.deletes(&request, &overrides)));
            match treatment(&policy, &request) {
                // Approvers see the path of an observed route that resembles the enforced one.
                Treatment::Gated(gated) if gated.action.as_str() == "secret_write" => Ok("held"),
                Treatment::Ungated => {
                    for (backend, deleted) in read() {
                        prop_assert_eq!(
                            deleted,
                            None,
                            "{} {} {} by {:?}",
                            method,
                            target,
                            body,
                            backend
                        );
                    }
                    Ok("allowed")
                }
                Treatment::Gated(gated) => {
                    let approved = gated.workspace_id.as_str().to_lowercase();
                    // A backend that never decodes finds no workspace with such a name.
                    let decodes =
                        |backend: &Backend| backend.decodes_early + backend.decodes_late > 0;
                    for (backend, deleted) in read().filter(|(backend, _)| decodes(backend)) {
                        let deleted = deleted.unwrap_or_else(|| approved.clone());
                        prop_assert_eq!(
                            &deleted,
                            &approved,
                            "{} {} {} by {:?}",
                            method,
                            target,
                            body,
                            backend
                        );
                    }
                    Ok("held")
                }
                Treatment::Refused(Refusal { message: why, .. }) => {
                    fuzz::check_displayable(&why)?;
                    if text == POLICY {
                        check_recommendation(POLICY, &request, &why)?;
                    }
                    Ok("refused")
                }
            }
        },
    );
}

/// A route that a refusal recommends must be valid at the end of the policy, and list the request.
fn check_recommendation(
    policy: &str,
    request: &HttpRequest<'_>,
    why: &str,
) -> Result<(), TestCaseError> {
    let Some((_, route)) = why.split_once("such as ") else { return Ok(()) };
    let extended = file::tests::parse_routes(&format!(
        "{policy}[[backends.api.routes]]\nrequest = {route}\nallow = true\n"
    ));
    let extended = extended.map_err(|errors| TestCaseError::fail(format!("{why}: {errors:?}")))?;
    let (treatment, _) = extended.routes().gating(request, &Settings::default());
    if let Treatment::Refused(refusal) = treatment {
        prop_assert_ne!(refusal.cause.kind(), RefusalKind::Unlisted, "{}", why);
    }
    Ok(())
}

/// Fields that accept `%25` and `%23`, and a suffix, alongside the broadest `allow` routes.
const ESCAPES_POLICY: &str = r#"
[[backends.api.routes]]
request = "POST /keys/{+name}"
allow = true
[[backends.api.routes]]
request = "POST /keys/{+workspace_id}:destroy"
action = "secret_write"
[[backends.api.routes]]
request = "POST /buckets/{workspace_id}"
action = "deprovision_workspace"
[[backends.api.routes]]
request = "POST /buckets/{+workspace_id}/objects/{key...}"
action = "delete_workspace"
context.key = "{key}"
[[backends.api.routes]]
request = "POST /buckets/{rest...}"
allow = true
[[backends.api.routes]]
request = "POST /{rest...}"
allow = true
"#;

/// The action and the workspace that a backend with the routes of [`ESCAPES_POLICY`] finds.
fn gated_operation(segments: &[String]) -> Option<(&str, &str)> {
    match segments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["keys", key] => Some(("secret_write", key.strip_suffix(":destroy")?)),
        ["buckets", bucket] => Some(("deprovision_workspace", bucket)),
        ["buckets", bucket, "objects", ..] => Some(("delete_workspace", bucket)),
        _ => None,
    }
}

/// Ordinary paths with a few characters encoded up to four times, and a few escapes inserted.
fn escaped_paths() -> impl Strategy<Value = String> {
    let paths =
        ["keys/k", "keys/k:destroy", "buckets/b", "buckets/b/tags", "buckets/b/objects/key"];
    let inserted = ["%25", "%23", "%2523", "%23/x", "%252F", "%252f..", "%253B", "%253F", "%2520"];
    let edit = (any::<Index>(), option::of(select(inserted.to_vec())), 0..4_usize);
    (select(paths.to_vec()), vec(edit, 0..3)).prop_map(|(path, edits)| {
        let mut pieces: Vec<String> = path.chars().map(String::from).collect();
        for (at, inserted, rounds) in edits {
            let piece = at.get_mut(&mut pieces);
            match inserted {
                Some(inserted) => piece.push_str(inserted),
                // `{+name}` tells the gate that the backend keeps `%2F` in the segment.
                None if piece.len() > 1 || piece == "/" => {}
                None => *piece = format!("%{}{}", "25".repeat(rounds), hex::encode(&piece)),
            }
        }
        format!("/{}", pieces.concat())
    })
}

#[test]
#[ignore = "slow"]
fn no_reading_of_an_escaped_path_runs_another_operation() {
    let policy = file::tests::parse_routes(ESCAPES_POLICY).unwrap();
    let outcomes = ["allowed", "allowed with escapes", "held", "held with two readings", "refused"];

    fuzz::run("escaped paths", &outcomes, escaped_paths(), |target| {
        let request = HttpRequest { method: "POST", target: &target, ..HttpRequest::default() };
        let decoding = backends().filter(|one| one.decodes_early + one.decodes_late > 0);
        let mut readings: Vec<_> = decoding.filter_map(|one| one.segments(&target)).collect();
        readings.dedup();

        let (approved, outcome) = match policy.routes().gating(&request, &Settings::default()).0 {
            Treatment::Ungated if target.contains("%2") => (None, "allowed with escapes"),
            Treatment::Ungated => (None, "allowed"),
            Treatment::Gated(gated) if gated.undeclared.is_empty() => {
                prop_assert_eq!(readings.len(), 1, "a case could allow {}", target);
                (Some(gated), "held")
            }
            Treatment::Gated(gated) => (Some(gated), "held with two readings"),
            Treatment::Refused(Refusal { message: why, .. }) => {
                return check_recommendation(ESCAPES_POLICY, &request, &why).map(|()| "refused");
            }
        };

        let approved =
            approved.as_ref().map(|one| (one.action.as_str(), one.workspace_id.as_str()));
        for found in readings.iter().filter_map(|reading| gated_operation(reading)) {
            prop_assert_eq!(Some(found), approved, "{}", target);
        }
        Ok(outcome)
    });
}
