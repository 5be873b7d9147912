//! Advice for a group of refused requests, with TOML to append to the policy where that helps.
//!
//! An untrusted sender chose these requests. So a suggested route for a write always requires
//! approval, and the advice warns if a route matches more than the refused path template. Each
//! route is first tried on a copy of the backend's routes.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::{names::Action, selector::Selector};
use approval_core::traffic::{Group, RefusalRule};
use approval_policy::{Policy, Role};
use approval_routes::{
    Effect, GateRule, Routes, Source, Template, Tool,
    backend::Backend,
    decision::{ID, example_path},
    is_name,
};

mod unlisted;

/// Maximum number of suggestions in one response. Each copies its backend's routes.
const MAX_SUGGESTIONS: usize = 200;

/// Leaves room for a number within the 64 characters of an action.
const MAX_ACTION_STEM_CHARS: usize = 58;

const ALLOW_INSTEAD: &str =
    "# allow = true  # instead of action and workspace_id, if it needs no approval\n";
const NOW_LISTED: &str = "The policy now lists this.";
const SUGGESTED_ABOVE: &str = "A suggestion above covers this.";
const TOO_MANY: &str = "Too many suggestions: apply those above, reload, and look again.";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Advice {
    /// Sentences for the operator.
    pub(super) text: String,
    /// Tables to append to the policy file. Empty if none would help.
    pub(super) toml: String,
}

impl Advice {
    pub(super) fn text(text: impl Into<String>) -> Self {
        Self { text: text.into(), toml: String::new() }
    }

    fn never_allowed(why: &str) -> Self {
        Self::text(format!("No policy allows this: {why}."))
    }
}

/// Remembers its suggestions, so that all of them are valid together.
pub(super) struct Adviser<'a> {
    policy: &'a Policy,
    new_actions: BTreeSet<Action>,
    attempts: usize,
}

impl<'a> Adviser<'a> {
    pub(super) fn new(policy: &'a Policy) -> Self {
        Self { policy, new_actions: BTreeSet::new(), attempts: 0 }
    }

    /// `routes` are the backend's routes with all earlier suggestions. This one is added too.
    pub(super) fn advise(
        &mut self,
        backend: &Backend,
        routes: &mut Routes,
        group: &Group,
    ) -> Advice {
        match group.rule {
            None => Advice::default(),
            Some(RefusalRule::Policy) => Advice::text("A refuse rule in the policy applies."),
            Some(RefusalRule::UnlistedRoute | RefusalRule::EncodedPath) => {
                self.for_path(backend, routes, group)
            }
            Some(RefusalRule::ReadWithBody) => for_read_with_body(backend, group),
            Some(RefusalRule::UnlistedTool) => self.for_tool(backend, routes, &group.target),
            Some(RefusalRule::UnlistedWebsocket)
                if backend.routes.lists_websocket(&example_path(&group.target)) =>
            {
                Advice::text(NOW_LISTED)
            }
            // No TOML, because a socket can carry writes that nobody could hold.
            Some(RefusalRule::UnlistedWebsocket) => Advice::text(
                "This is a WebSocket. To pass it, set websocket = true on an allow route for its \
                 path, above any wildcard. Neither the gate nor a stop sees its messages.",
            ),
            Some(RefusalRule::AmbiguousPath) if ["GET", "HEAD"].contains(&&*group.method) => {
                Advice::text(
                    "Backends disagree about this path. Only \"GET /{rest...}\" can allow it, and \
                     only if it resembles no gated route.",
                )
            }
            Some(RefusalRule::AmbiguousPath) => Advice::never_allowed(
                "backends disagree about the path, for example because of //, .. or ;",
            ),
            Some(RefusalRule::OverridingHeader) => Advice::never_allowed(
                "a header overrides the method, the path or another header on some backends",
            ),
            Some(RefusalRule::OverridingField) => Advice::never_allowed(
                "a field such as _method leads some backends to a gated route",
            ),
            Some(RefusalRule::AmbiguousBody) => {
                Advice::never_allowed("the body is compressed, malformed or ambiguous")
            }
            Some(RefusalRule::UnreadableGrpc) => Advice::text(
                "Only one protobuf message can be held. If this is a client stream, allow its \
                 method. If the method is new, update the backend's descriptors.",
            ),
            Some(RefusalRule::UnlistedGraphqlField) => {
                let graphql = backend.routes.graphql.as_ref();
                Advice::text(match graphql.and_then(|graphql| graphql.rule(&group.target)) {
                    Some(_) => NOW_LISTED,
                    None => "No GraphQL rule matches this field. Add one to graphql.rules.",
                })
            }
            Some(RefusalRule::AmbiguousGraphql) => Advice::never_allowed(
                "it is not one GraphQL operation in JSON at the endpoint's own path, but for \
                 example a batch, an upload, a WebSocket, or the hash of a persisted query, which \
                 clients repeat with its text",
            ),
            Some(RefusalRule::LookalikePath) => Advice::text(
                "A segment that is not stored resembles a gated route. Run `approvalctl policy \
                 explain` with the real path.",
            ),
            Some(RefusalRule::IncompleteBody) => Advice::text(
                "The authority needs the complete body. It was too long, had no Content-Length, \
                 or the proxy sent none. A large upload can be allowed, but not held. If a held \
                 route also matches its path, forms and JSON must fit proxy.max_body_bytes.",
            ),
            Some(RefusalRule::InvalidOperation) => Advice::text(
                "A value that the route or its action needs is missing, is invalid, or has a \
                 secret that cannot be hidden. Run `approvalctl policy explain` with the real request.",
            ),
            Some(RefusalRule::UnknownUser) => {
                Advice::text("The proxy did not identify a valid user. Check proxy.on_behalf_of.")
            }
            Some(RefusalRule::RoleMissing) => {
                Advice::text("The proxy is not a requester in the workspace. Check its binding.")
            }
            Some(RefusalRule::Repeated) => Advice::text(
                "The request repeats an Idempotency-Key or an approval that is closed. If the \
                 backend recognises the key, set idempotent = true.",
            ),
            Some(RefusalRule::TooManyPending) => {
                Advice::text("The action had too many pending requests. See max_pending.")
            }
        }
    }

    fn for_tool(&mut self, backend: &Backend, routes: &mut Routes, name: &str) -> Advice {
        if backend.routes.find_tool(name).is_some() {
            return Advice::text(NOW_LISTED);
        } else if routes.find_tool(name).is_some() {
            return Advice::text(SUGGESTED_ABOVE);
        } else if !self.may_attempt() {
            return Advice::text(TOO_MANY);
        }

        let gate = if is_name(name) { self.new_gate(backend, name) } else { None };
        let Some(gate) = gate else {
            return Advice::text("The policy does not list the tool. Its name is not stored.");
        };
        let enforce = backend.may_be_enforced_tool(name);
        let gate = GateRule { enforce, ..gate };
        routes
            .add_tool(Tool { tool: name.to_owned(), effect: Effect::Gate(Box::new(gate.clone())) });

        let table = format!("{}tool = {}\n", header(backend, "tools"), string(&name));
        let advice = self.hold(backend, "The policy does not list this tool.", &table, &gate);
        Advice { toml: advice.toml + ALLOW_INSTEAD, ..advice }
    }

    fn may_attempt(&mut self) -> bool {
        self.attempts += 1;
        self.attempts <= MAX_SUGGESTIONS
    }

    /// A rule with its own new action.
    fn new_gate(&self, backend: &Backend, name: &str) -> Option<GateRule> {
        let stem = format!("{}_{name}", backend.name.as_str()).to_ascii_lowercase();
        let stem = stem.trim_start_matches('_').chars().take(MAX_ACTION_STEM_CHARS);
        let stem: String = stem.map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
        let names = [stem.clone()].into_iter().chain((2..10_000).map(|n| format!("{stem}_{n}")));
        let action = names.filter_map(|name| Action::parse(name).ok()).find(|action| {
            !self.policy.actions().contains_key(action) && !self.new_actions.contains(action)
        })?;

        let workspace =
            backend.only_workspace().map_or_else(|| backend.name.to_string(), String::from);
        Some(GateRule {
            action,
            backend: backend.name.clone(),
            namespace: backend.namespace.clone(),
            workspace_id: Source::try_from(workspace).ok()?,
            context: BTreeMap::new(),
            numbers: BTreeSet::new(),
            series_fields: Vec::new(),
            reason: None,
            require_reason: false,
            has_refusals: false,
            ignore: Vec::new(),
            redact: Vec::new(),
            secret_fields: Vec::new(),
            wait: backend.wait,
            idempotent: false,
            enforce: false,
        })
    }

    /// The advice to hold a request with a [new rule](Self::new_gate). `table`: the first lines of
    /// its route or tool.
    fn hold(&mut self, backend: &Backend, text: &str, table: &str, gate: &GateRule) -> Advice {
        let policy = self.policy;
        self.new_actions.insert(gate.action.clone());
        let mut toml = format!("[actions.{}]\n", gate.action);
        // The route cannot know where a request carries these values.
        if policy.defaults().require_reason {
            toml += "require_reason = false\n";
        }
        if !policy.defaults().required_context.is_empty() {
            toml += "required_context = []\n";
        }
        toml += &format!("{table}{}", gate_keys(backend, gate));

        let mut approvers = policy.bindings().iter().filter(|one| one.role == Role::Approver);
        let binding = if approvers.any(|binding| binding.actions == Selector::All) {
            ""
        } else {
            " Add the new action to the binding of an approver."
        };
        Advice { text: format!("{text}{binding}"), toml }
    }
}

/// The route is only a comment, because the sender may have disguised a write.
fn for_read_with_body(backend: &Backend, group: &Group) -> Advice {
    let request = literal_template(&group.method, &group.target);
    let table = request.map(|request| route_table(backend, &request) + "allow = true");
    Advice {
        text: "This read has a body, so it may be a write. If it only reads, allow its path."
            .to_owned(),
        toml: table.unwrap_or_default().lines().map(|line| format!("# {line}\n")).collect(),
    }
}

/// The template with a field for each `{id}`.
pub(super) fn literal_template(method: &str, target: &str) -> Option<Template> {
    let mut fields = 0;
    let segments = target.split('/').map(|segment| {
        let Some((_, suffix)) = segment.rsplit_once(ID) else {
            return segment.to_owned();
        };
        fields += 1;
        let plus = if segment.contains('%') { "+" } else { "" };
        format!("{{{plus}id{fields}}}{suffix}")
    });
    let text = format!("{method} {}", segments.collect::<Vec<_>>().join("/"));
    let is_plain = text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
    if is_plain { Template::try_from(text).ok() } else { None }
}

fn header(backend: &Backend, list: &str) -> String {
    format!("[[backends.{}.{list}]]\n", backend.name)
}

pub(super) fn route_table(backend: &Backend, request: &Template) -> String {
    format!("{}request = {}\n", header(backend, "routes"), string(request))
}

/// The keys of a gated route or tool, one on each line.
fn gate_keys(backend: &Backend, gate: &GateRule) -> String {
    let context =
        gate.context.iter().map(|(name, from)| format!("{} = {}", string(name), string(from)));
    let context = context.collect::<Vec<_>>().join(", ");

    let keys = [
        ("action", Some(string(&gate.action))),
        ("workspace_id", Some(string(&gate.workspace_id))),
        ("namespace", (gate.namespace != backend.namespace).then(|| string(&gate.namespace))),
        ("context", (!context.is_empty()).then(|| format!("{{ {context} }}"))),
        ("reason", gate.reason.as_ref().map(string)),
        ("ignore", list(&gate.ignore)),
        ("redact", list(&gate.redact)),
        ("wait", (gate.wait != backend.wait).then(|| string(&gate.wait))),
        ("idempotent", flag(gate.idempotent)),
        ("enforce", flag(gate.enforce)),
    ];
    keys.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", value?))).collect()
}

/// A TOML array. `None` if it would be empty, which is the default.
fn list(sources: &[Source]) -> Option<String> {
    if sources.is_empty() {
        return None;
    }
    let items: Vec<String> = sources.iter().map(string).collect();
    Some(format!("[{}]", items.join(", ")))
}

/// A TOML boolean. `None` if it would be false, which is the default.
fn flag(is_set: bool) -> Option<String> {
    if is_set { Some("true".to_owned()) } else { None }
}

/// A TOML string.
fn string(text: &impl ToString) -> String {
    toml::Value::String(text.to_string()).to_string()
}
