//! Decides whether an HTTP request needs an approval, by the routes and tools of the policy.
//!
//! Backends disagree about what an unusual request means, so the policy lists what may pass:
//!
//! 1. A request must match a route, and a call of an MCP server one of the tools.
//! 2. An `allow` route matches the path of a gated route only if it has the same fixed segments.
//! 3. No header or field names a second method or path.
//! 4. An approval covers all headers that clients do not renew by themselves.
//! 5. An approval covers the complete body, and approvers see it.
//!
//! A request passes three stages, each in its own module: `read`, `matching` and `build`. Like the
//! core, this crate has no async runtime, no I/O and no clock.
//!
//! | module | content |
//! |---|---|
//! | [`backend`] | the systems behind proxies, each with its [`Routes`] |
//! | [`decision`] | a backend's decision about a request, in enforce and observe mode |
//! | [`decode`] | decoders for gRPC and GraphQL |
//! | [`advice`] | advice for policy authors |
//!
//! `approval-policy` reads the routes from the policy file, so the tests that start from such a
//! file are in its module `route_tests`.

use aws_lc_rs::hmac;

use self::{
    build::source::RequestParts,
    decode::grpc::Descriptors,
    matching::{closed::closing_gate, index::RouteIndex},
    read::{
        body::{Body, BodyKind},
        call::Call,
        form_fields::Field,
        tool_call::{McpMessage, ToolCall},
    },
};
pub use self::{
    build::{
        covered::without_hidden_values, gated::GatedRequest, operation::GIVEN_REASON_LABEL,
        secrets::is_secret_name, source::Source,
    },
    decode::graphql::OperationType,
    effect::{Effect, GateRule, RefuseRule},
    graphql::{GRAPHQL_FIELD, Graphql},
    grpc::{UNKNOWN_FIELD, UNKNOWN_MESSAGE},
    invalid_value::InvalidValue,
    matching::template::Template,
    read::{
        field_names::{field_names, header_names, is_name},
        form_fields::{is_same_field, pairs},
        path::{Path, glob_matches},
        request::{
            BodySent, HEADER_SEPARATOR, HttpRequest, Transport, changes_request, is_cgi_alias,
        },
        stdio::{InvalidLine, StdioMessage},
        tool_call::{ClientRequest, ELICITATION_KEY_PREFIX},
    },
    refusal::{Cause, Refusal, RefusalKind},
    wait::Wait,
};

pub mod advice;
pub mod backend;
mod build;
pub mod decision;
pub mod decode;
mod effect;
mod graphql;
mod grpc;
mod invalid_value;
mod matching;
mod read;
mod refusal;
mod wait;

/// The context field that holds what the approval is bound to, besides the fields that a
/// route names.
pub const REQUEST_FIELD: &str = "request";

/// The configuration that affects how requests are interpreted.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The longest body that the proxy sends.
    pub max_body_bytes: usize,
    /// The HMAC key for hidden values. `None`: nothing can be hidden.
    pub redaction_key: Option<hmac::Key>,
    /// The header in which the proxy names the user, in lower case.
    pub user_header: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// In file order. The first match wins, but [fallbacks](Route::is_fallback) come last.
    pub routes: Vec<Route>,
    pub tools: Vec<Tool>,
    /// The paths of the MCP server behind a proxy, as `POST` templates. Empty without tools.
    pub mcp_paths: Vec<Template>,
    pub graphql: Option<Graphql>,
    /// The messages of its gRPC methods, if the backend names them.
    pub descriptors: Option<Descriptors>,
    /// Whether a body without a `Content-Type` is JSON.
    pub assume_json: bool,
    pub(crate) index: RouteIndex,
}

/// A kind of request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub request: Template,
    pub effect: Effect,
    /// Whether its requests may open a WebSocket. Only for [`Effect::Allow`].
    pub websocket: bool,
}

/// A tool of an MCP server, or a top-level field of a GraphQL operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tool {
    /// Its name, in which `*` matches any string.
    pub tool: String,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Treatment {
    /// It is allowed.
    Ungated,
    /// It needs an approval.
    Gated(Box<GatedRequest>),
    /// It is refused.
    Refused(Refusal),
}

impl Routes {
    /// Whether there are no routes, tools or GraphQL rules.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty() && self.tools.is_empty() && self.graphql.is_none()
    }

    /// The rules of the GraphQL endpoint, if there is one.
    pub fn graphql_rules(&self) -> impl Iterator<Item = &Tool> {
        self.graphql.iter().flat_map(|graphql| &graphql.rules)
    }

    /// The effects of all routes, tools and GraphQL rules.
    pub fn effects(&self) -> impl Iterator<Item = &Effect> {
        let tools = self.tools.iter().chain(self.graphql_rules()).map(|tool| &tool.effect);
        self.routes.iter().map(|route| &route.effect).chain(tools)
    }

    /// The rules of the gated routes, tools and GraphQL fields.
    pub fn gate_rules(&self) -> impl Iterator<Item = &GateRule> {
        self.effects().filter_map(Effect::gate_rule)
    }

    /// The treatment of a request and, for a tool call, the data for a response to the MCP client.
    pub fn gating(
        &self,
        request: &HttpRequest<'_>,
        settings: &Settings,
    ) -> (Treatment, Option<ClientRequest>) {
        let parsed = self.parse(request, settings);
        if let Some(judgement) = parsed.graphql() {
            return (judgement.treatment, None);
        }
        let (treatment, _, call) = parsed.gating();
        (treatment, call.map(|call| call.client))
    }

    /// Hashes a gated request's hidden values again, with a key that is specific to the sender.
    /// Otherwise a viewer could guess a short secret by sending requests and comparing the hashes.
    /// A denial still covers all senders.
    pub fn bind_to_sender(
        &self,
        gated: &mut GatedRequest,
        request: &HttpRequest<'_>,
        settings: &Settings,
        sender: &str,
    ) {
        let Some(key) = &settings.redaction_key else { return };
        let derived = hmac::sign(key, format!("sender\0{sender}").as_bytes());
        let redaction_key = Some(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()));
        let settings = Settings { redaction_key, ..settings.clone() };
        // This pattern always matches, because the key changes nothing but the hashes.
        if let (Treatment::Gated(own), _) = self.gating(request, &settings) {
            gated.context = own.context;
        }
    }

    pub(crate) fn parse<'a>(
        &'a self,
        request: &'a HttpRequest<'a>,
        settings: &'a Settings,
    ) -> ParsedRequest<'a> {
        let mcp = &self.mcp_paths;
        let path = Path::read(request.path());
        let body = Body::read(request, settings.max_body_bytes, self.assume_json);
        let query = pairs(request.query().unwrap_or_default());
        let destination = request.destination();
        let routes = self
            .candidates([&path].into_iter().chain(&destination), query.iter().chain(&body.form));
        let gated = routes.iter().filter(|route| route.effect.is_guarded());
        let graphql = self.graphql.iter().flat_map(|graphql| &graphql.mounts);
        let gates = gated.map(|route| &route.request).chain(mcp).chain(graphql).collect();
        let is_for_mcp = path.readings().any(|path| mcp.iter().any(|mcp| mcp.matches(path)));
        ParsedRequest {
            policy: self,
            settings,
            routes,
            gates,
            request,
            path,
            query,
            destination,
            body,
            is_for_mcp,
        }
    }
}

/// A request, parsed for the rules.
pub(crate) struct ParsedRequest<'a> {
    pub(crate) policy: &'a Routes,
    pub(crate) settings: &'a Settings,
    /// The routes that a backend may match for the request, in the order in which they are tried.
    pub(crate) routes: Vec<&'a Route>,
    /// The gated and refused ones among them, and the paths of MCP and GraphQL.
    pub(crate) gates: Vec<&'a Template>,
    pub(crate) request: &'a HttpRequest<'a>,
    pub(crate) path: Path<'a>,
    pub(crate) query: Vec<Field>,
    pub(crate) destination: Option<Path<'a>>,
    pub(crate) body: Body<'a>,
    pub(crate) is_for_mcp: bool,
}

impl ParsedRequest<'_> {
    /// The treatment, plus the route and the tool call if they were found before any refusal.
    pub(crate) fn gating(&self) -> (Treatment, Option<&Route>, Option<ToolCall<'_>>) {
        let (route, checked) = match self.request.transport {
            Transport::Http => match self.route_unless_mcp() {
                Ok(route) => (route, self.check_http(route)),
                Err(refusal) => (None, Err(refusal)),
            },
            Transport::McpStdio => (None, self.check_stdio()),
        };
        let call = match checked {
            Ok(call) => call,
            Err(refusal) => return (Treatment::Refused(refusal), route, None),
        };
        (self.treatment(route, call.as_ref()).unwrap_or_else(Treatment::Refused), route, call)
    }

    /// Checks that the request is unambiguous. Returns its tool call.
    fn check_http(&self, route: Option<&Route>) -> Result<Option<ToolCall<'_>>, Refusal> {
        self.request.check_headers()?;
        let is_on_gated_path = self.check_fields()?;
        self.check_body(route, is_on_gated_path)
    }

    /// The request's route. A `GET`, `POST` or `DELETE` on an MCP server's path needs no route, and
    /// gets `None` if it has none. A route can still refuse such a request.
    pub(crate) fn route_unless_mcp(&self) -> Result<Option<&Route>, Refusal> {
        let is_mcp_request = self.is_for_mcp
            && self.request.is(&["GET", "POST", "DELETE"])
            && self.path.escaped_segments().next().is_none();
        match self.route() {
            Err(refusal @ Refusal { cause: Cause::Policy, .. }) => Err(refusal),
            Err(_) if is_mcp_request => Ok(None),
            route => route.map(Some),
        }
    }

    /// Checks the parts of the body that can matter. Returns its tool call.
    pub(crate) fn check_body(
        &self,
        route: Option<&Route>,
        is_on_gated_path: bool,
    ) -> Result<Option<ToolCall<'_>>, Refusal> {
        let Self { policy, request, body, .. } = self;
        let has_tools = !policy.tools.is_empty();
        let is_post = request.is(&["POST"]);
        let is_mcp_message = self.is_for_mcp && is_post;
        // Whether the body can name a method or call a tool. A tool can be called on any path.
        let can_select_operation = match body.kind {
            BodyKind::Empty | BodyKind::Other => false,
            BodyKind::Form | BodyKind::Multipart => is_on_gated_path,
            BodyKind::Json => is_post && (is_on_gated_path || has_tools),
            BodyKind::Mixed => true,
        };
        let gate = route.and_then(|route| route.effect.gate_rule());
        if gate.is_some() {
            // Only validates the gRPC call, if it is one. `treatment` decodes the message.
            self.grpc_call()?;
        }
        if gate.is_some() || is_mcp_message {
            let policy_reads_body = is_mcp_message || gate.is_some_and(GateRule::reads_body);
            body.check_complete(request.sent, policy_reads_body)?;
        } else if can_select_operation {
            let why = if is_on_gated_path {
                "a held route, such as a wildcard, also matches its path, and a field such as \
                 _method could select that route"
            } else {
                "its body could name a held route or tool"
            };
            body.check_complete(request.sent, false).map_err(|Refusal { cause, message }| {
                Refusal::new(cause, format!("{message}. This request is not held, but {why}"))
            })?;
        }
        // On a gated route, invalid JSON is refused, because its secrets could not be hidden from
        // approvers. A compressed body is exempt, because approvers see only its hash.
        let is_shown_json = gate.is_some()
            && body.kind == BodyKind::Json
            && request.header("content-encoding").is_none();
        let json = if has_tools { body.json } else { None };
        let message = match body.error {
            Some(why) if (can_select_operation || is_shown_json) && !is_mcp_message => {
                Err(why.to_owned())
            }
            _ if is_mcp_message => McpMessage::parse(json),
            _ => McpMessage::find(json),
        };
        let call = message.and_then(|message| policy.check_message(message));
        let is_json_in_grpc = gate.is_some() && request.is_protobuf_call() && json.is_some();
        let cause = if is_json_in_grpc { Cause::UnreadableGrpc } else { Cause::AmbiguousBody };
        call.map_err(|why| Refusal::new(cause, format!("the body {why}")))
    }

    /// Holds the request if its route or its tool is gated.
    fn treatment(
        &self,
        route: Option<&Route>,
        call: Option<&ToolCall<'_>>,
    ) -> Result<Treatment, Refusal> {
        let tool = call.map(|call| self.tool(&call.name)).transpose()?;
        // Only a request to an MCP server gets here without a route.
        let effects = (route.map(|route| &route.effect), tool.map(|tool| &tool.effect));
        let (rule, template, call) = match effects {
            (Some(Effect::Refuse(rule)), _) | (_, Some(Effect::Refuse(rule))) => {
                return Err(rule.refusal());
            }
            (Some(Effect::Allow) | None, Some(Effect::Allow) | None) => {
                return Ok(Treatment::Ungated);
            }
            (Some(Effect::Gate(rule)), Some(Effect::Allow) | None) => {
                (rule, route.map(|route| &route.request), None)
            }
            (Some(Effect::Allow) | None, Some(Effect::Gate(rule))) => {
                (rule, None, call.map(Call::of_tool))
            }
            (Some(Effect::Gate(_)), Some(Effect::Gate(_))) => {
                // A tool call is JSON, so it cannot be a gRPC message.
                let is_grpc = self.request.is_protobuf_call();
                let cause = if is_grpc { Cause::UnreadableGrpc } else { Cause::InvalidOperation };
                return Err(Refusal::new(cause, "the request matches two different operations"));
            }
        };
        let fields_in = |path| template.map(|template| template.fields(path)).unwrap_or_default();
        let fields = fields_in(&self.path);
        let decoded_path = self.path.other_readings.last().map(fields_in);
        let message = if template.is_some() { self.grpc_message(rule)? } else { None };
        let decoded = message.as_ref().map(grpc::Message::body);
        let body = decoded.as_ref().unwrap_or(&self.body);
        let call = call.as_ref();
        let parts = RequestParts::new(self.request, &fields, body, call);
        let rival = template.and_then(|template| self.rival_gate(template));
        let operation = rule.operation(&parts, decoded_path.as_deref(), rival, call, self.settings);
        let gated = operation.map_err(|why| Refusal::new(Cause::InvalidOperation, why))?;
        Ok(Treatment::Gated(Box::new(gated)))
    }

    /// Another gated or refused route that a backend may match for this path. An `allow` route with
    /// this template could not allow such a request, so the action's cases must not allow it
    /// either.
    fn rival_gate(&self, template: &Template) -> Option<&Template> {
        let plain = self.path.with_plain_slashes(|at| template.has_slashes(at));
        plain.iter().chain([&self.path]).find_map(|path| closing_gate(&self.gates, template, path))
    }
}
