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
//! [`Backend::decide`](backend::Backend::decide) takes a request through these stages, in order.
//! `stages.rs` connects the middle three.
//!
//! | stage | task | can it refuse? |
//! |---|---|---|
//! | 1. `read` | reads the path, the query and the body in every way that a backend might | no |
//! | 2. `matching` | finds the route, and later the tool that stage 3 finds in the body | yes, if it is unlisted or refused |
//! | 3. `check` | looks for a second meaning in the headers, the fields and the body | yes, if there is one, or if the body is incomplete |
//! | 4. `build` | turns a gated request into an operation. `grpc` first decodes a gRPC message | yes, if a value is missing or invalid |
//! | 5. [`decision`] | chooses the traffic group, and whether a WebSocket may open | no, but observe mode can waive a hold or a refusal |
//!
//! For a request to a GraphQL endpoint, `graphql` replaces stages 2 and 3, and can refuse too.
//!
//! [`backend`] has the systems behind proxies, [`decode`] the decoders for gRPC and GraphQL, and
//! [`advice`] the help for policy authors, which decides nothing. Like the core, this crate has no
//! async runtime, no I/O and no clock.
//!
//! `approval-policy` reads the routes from the policy file, so the tests that start from such a
//! file are in its module `route_tests`.

use aws_lc_rs::hmac;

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
            original_header,
        },
        stdio::{InvalidLine, StdioMessage},
        tool_call::{ClientRequest, ELICITATION_KEY_PREFIX},
    },
    refusal::{Cause, Refusal, RefusalKind},
    wait::Wait,
};
use self::{decode::grpc::Descriptors, matching::index::RouteIndex, read::parsed::ParsedRequest};

pub mod advice;
pub mod backend;
mod build;
mod check;
pub mod decision;
pub mod decode;
mod effect;
mod graphql;
mod grpc;
mod invalid_value;
mod matching;
mod read;
mod refusal;
mod stages;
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
    /// The routes in file order. The first match wins, but [fallbacks](Route::is_fallback) come
    /// last.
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
    /// The tool's name, in which `*` matches any string.
    pub tool: String,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Treatment {
    /// The request is allowed.
    Ungated,
    /// The request needs an approval.
    Gated(Box<GatedRequest>),
    /// The request is refused.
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
        if let Some(judgement) = graphql::judge(&parsed) {
            return (judgement.treatment, None);
        }
        let (treatment, _, call) = stages::gating(&parsed);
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
}
