//! Drafts routes: one for each method, and the exceptions that a description suggests.

use std::collections::BTreeMap;

use approval_policy::file;
use approval_routes::{HttpRequest, Settings, Template, Treatment};
use serde_json::Value;

use super::{
    Draft, DraftError, Options,
    openapi::{self, Operation},
    output::Writer,
    path::{RoutePath, Shape, may_overlap},
};

const INTRODUCTION: &str = "\
# Reads pass and writes are held. A held /{rest...} is tried last, so you can append routes.
# Allow the harmless writes that `approvalctl observed` lists, and hold the reads that return
# secrets. APIs with one path for all operations are not supported.
# Even on an allowed route, a form or a POST of JSON gets 413 above proxy.max_body_bytes (256 KiB),
# because a field such as _method could select a held wildcard.
";

const READS: [&str; 2] = ["GET", "OPTIONS"];
const WRITES: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];

/// The most `GET`s that a draft holds one by one. If more of them write, the API's methods say
/// nothing about their effects.
const MAX_HELD_READS: usize = 100;

/// Nobody would review more.
const MAX_OFFERS: usize = 50;

/// The operations that share a method and a path, which no route can tell apart.
struct Route<'a> {
    path: RoutePath,
    /// There is at least one.
    operations: Vec<&'a Operation<'a>>,
}

/// Drafts a backend that allows `GET` and `OPTIONS`, and holds `POST`, `PUT`, `PATCH` and
/// `DELETE`.
///
/// # Errors
///
/// Fails if the options are invalid.
pub(crate) fn without_description(options: &Options) -> Result<Draft, DraftError> {
    let mut draft = Writer::new(options, INTRODUCTION).map_err(DraftError)?;
    draft.warn(
        "without a description, the draft cannot find GET requests that write. Pass --openapi, or \
         hold them by hand",
    );
    allow_reads(&mut draft);
    hold_writes(&mut draft);
    Ok(draft.finish())
}

/// Like [`without_description`], but also holds each `GET` that sounds like a write, and offers an
/// `allow` route for each `POST` that sounds like a read. `base_path` replaces the description's.
///
/// # Errors
///
/// Also fails if the document is not an API description, or has more than 20,000 operations. Errors
/// are safe to print.
pub(crate) fn from_openapi(
    document: &Value,
    options: &Options,
    base_path: Option<&str>,
) -> Result<Draft, DraftError> {
    let mut draft = Writer::new(options, INTRODUCTION).map_err(DraftError)?;
    let description = openapi::read(document, base_path).map_err(DraftError)?;
    draft.redact(&description.secrets);
    description.warnings.iter().for_each(|warning| draft.warn(warning));

    let (writing, reading): (Vec<_>, Vec<_>) =
        routes(&description.operations, "GET").into_iter().partition(Route::may_write);
    match held_reads(&writing) {
        Ok(held) => {
            for (route, template) in &held {
                let comment = match route.summary() {
                    "" => "Sounds like a write".to_owned(),
                    summary => format!("Sounds like a write: {summary}"),
                };
                draft.hold(&comment, &template.to_string());
            }
            for template in closed_reads(&held, &reading) {
                draft.allow("A read that resembles a held route", &template.to_string());
            }
            allow_reads(&mut draft);
            hold_writes(&mut draft);
            offer_queries(&mut draft, &routes(&description.operations, "POST"));
        }
        Err(why) => {
            draft.warn(&format!("every GET is held, and this API needs a policy by hand: {why}"));
            draft.hold("", "GET /{rest...}");
            hold_writes(&mut draft);
        }
    }

    Ok(draft.finish())
}

fn allow_reads(draft: &mut Writer<'_>) {
    READS.iter().for_each(|method| draft.allow("", &format!("{method} /{{rest...}}")));
    draft.offer("Only for Vault and OpenBao", "LIST /{rest...}");
}

fn hold_writes(draft: &mut Writer<'_>) {
    // A command of several calls, such as `npm unpublish`, may not resume when it is repeated.
    draft.key(
        "wait = \"50s\"        # a client with a shorter timeout sees no link to the approval",
    );
    WRITES.iter().for_each(|method| draft.hold("", &format!("{method} /{{rest...}}")));
}

/// The routes of a method, with fixed segments before fields.
fn routes<'a>(operations: &'a [Operation<'a>], method: &str) -> Vec<Route<'a>> {
    let mut routes = BTreeMap::<Vec<Shape>, Route<'a>>::new();
    for operation in operations.iter().filter(|operation| operation.method == method) {
        let route = routes
            .entry(operation.path.merge_key())
            .or_insert_with(|| Route { path: operation.path.clone(), operations: Vec::new() });
        route.path.merge(&operation.path);
        route.operations.push(operation);
    }
    routes.into_values().collect()
}

impl Route<'_> {
    /// Whether the query chooses between its operations.
    fn is_dispatcher(&self) -> bool {
        self.operations.len() > 1 && self.operations.iter().any(|one| one.has_selector)
    }

    /// A dispatcher has too many verbs to list, so each of its operations must sound like a read.
    fn may_write(&self) -> bool {
        let mut wordings = self.operations.iter().map(|operation| &operation.wording);
        let is_dispatcher = self.is_dispatcher();
        wordings.any(|wording| wording.is_write() || is_dispatcher && !wording.is_read())
    }

    /// The summary of an operation that writes, or else of the first.
    fn summary(&self) -> &str {
        let writing = self.operations.iter().find(|operation| operation.wording.is_write());
        writing.or(self.operations.first()).map_or("", |operation| operation.summary)
    }

    fn template(&self, method: &str) -> Result<Template, String> {
        Template::try_from(format!("{method} {}", self.path)).map_err(|error| error.to_string())
    }
}

/// The routes that hold these reads, or why routes cannot separate them from the others.
fn held_reads<'r, 'a>(writing: &'r [Route<'a>]) -> Result<Vec<(&'r Route<'a>, Template)>, String> {
    if writing.len() > MAX_HELD_READS {
        return Err(format!("{} of its GETs sound like writes", writing.len()));
    }
    let mut held: Vec<(&Route<'_>, Template)> = Vec::new();
    for route in writing {
        let Route { path, operations } = route;
        if route.is_dispatcher() {
            let count = operations.len();
            return Err(format!("{count} operations share GET {path}, and some may write"));
        }
        let template = route.template("GET").ok().filter(|template| !template.is_catch_all());
        let template = template
            .ok_or_else(|| format!("GET {path} sounds like a write, but no route can name it"))?;
        if !held.iter().any(|(_, earlier)| earlier.matches_all_of(&template)) {
            held.push((route, template));
        }
    }
    Ok(held)
}

/// The described reads that the wildcard would not allow, because their path resembles a held one.
fn closed_reads(held: &[(&Route<'_>, Template)], reading: &[Route<'_>]) -> Vec<Template> {
    let gate = "action = \"held\"\nworkspace_id = \"w\"";
    let mut text = "[actions.held]\n".to_owned();
    text.extend(held.iter().map(|(_, one)| route_table(&one.to_string(), gate)));
    let Ok(policy) = file::parse(&(text + &route_table("GET /{rest...}", "allow = true"))) else {
        return Vec::new();
    };
    let Some(backend) = policy.backends().iter().next() else { return Vec::new() };
    let routes = &backend.routes;

    let mut closed: Vec<Template> = Vec::new();
    for route in reading {
        let target = route.path.example();
        let request = HttpRequest { method: "GET", target: &target, ..HttpRequest::default() };
        let (treatment, _) = routes.gating(&request, &Settings::default());
        if let (Treatment::Refused(_), Ok(template)) = (treatment, route.template("GET"))
            && closed.len() < MAX_HELD_READS
            && !routes.shadows(&template)
            && !closed.iter().any(|earlier| earlier.matches_all_of(&template))
        {
            closed.push(template);
        }
    }
    closed
}

fn route_table(request: &str, keys: &str) -> String {
    format!("[[backends.api.routes]]\nrequest = {}\n{keys}\n", toml::Value::from(request))
}

fn offer_queries(draft: &mut Writer<'_>, posts: &[Route<'_>]) {
    let (queries, writes): (Vec<_>, Vec<_>) =
        posts.iter().partition(|route| route.operations.iter().all(|one| one.wording.is_query()));
    let writes: Vec<Vec<Shape>> = writes.iter().map(|route| route.path.shapes()).collect();

    let mut offered: Vec<Template> = Vec::new();
    for route in queries {
        let (shapes, Ok(template)) = (route.path.shapes(), route.template("POST")) else {
            continue;
        };
        // `POST /logs/{id}` would also allow `POST /logs/_delete_by_query`.
        if template.is_catch_all()
            || writes.iter().any(|write| may_overlap(&shapes, write))
            || offered.iter().any(|earlier| earlier.matches_all_of(&template))
        {
            continue;
        }
        if offered.len() == MAX_OFFERS {
            draft.warn(&format!(
                "only the first {MAX_OFFERS} POSTs that sound like reads are offered"
            ));
            break;
        }

        if offered.is_empty() {
            draft
                .raw("\n# These sound like reads, but are held. Uncomment those that only read.\n");
        }
        draft.offer(route.summary(), &template.to_string());
        offered.push(template);
    }
}
