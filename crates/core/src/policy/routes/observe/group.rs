//! Requests that are counted together. A group holds no value that its sender chose, only words
//! and names.

use strum::{EnumString, IntoStaticStr, VariantArray};

use super::path_template::example_path;
use crate::{
    parse::unknown_name,
    policy::routes::{
        HttpRequest, ParsedRequest, Refusal, Route, Routes, Settings, Transport, Treatment,
        tool_call::ToolCall,
    },
};

/// The method of a group of tool calls.
pub(super) const TOOL_CALL: &str = "tools/call";

/// The method of other lines of an MCP client.
const MCP_MESSAGE: &str = "(mcp)";

/// Stands for a method or a tool whose name is not kept.
pub(super) const OTHER: &str = "(other)";

/// Methods that change nothing (RFC 9110, section 9.2.1), and Vault's `LIST`.
pub(super) const READS: [&str; 4] = ["GET", "HEAD", "OPTIONS", "LIST"];

const MAX_METHOD_BYTES: usize = 16;
const MAX_NAME_BYTES: usize = 64;

/// A name with more digits than this may be a token.
const MAX_NAME_DIGITS: usize = 3;

/// Maximum number of header names, and of query field names, that a group keeps.
const MAX_NAMES: usize = 24;

/// What happened to a request.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "snake_case", parse_err_ty = String, parse_err_fn = unknown_name)]
pub enum Outcome {
    /// An `allow` route or tool allowed it.
    Allowed,
    /// A case or a budget allowed it.
    Exempt,
    Held,
    /// It was held, but differs from an open approval only in its headers.
    HeadersDiffer,
    Approved,
    Denied,
    Refused,
    Stopped,
    /// The authority could not decide, usually because the database was unavailable.
    Failed,
    WouldHold,
    /// It would have been held only if its budgets were used up.
    WouldUseBudget,
    WouldRefuse,
}

impl Outcome {
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The label in the database, the API, the log and the metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The outcome if the request is allowed anyway.
    pub(super) fn waived(self) -> Self {
        match self {
            Self::Held => Self::WouldHold,
            Self::Refused => Self::WouldRefuse,
            other => other,
        }
    }
}

/// The rule that refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case", parse_err_ty = String, parse_err_fn = unknown_name)]
pub enum RefusalRule {
    /// A `refuse` of a route, a tool or an action.
    Policy,
    UnlistedRoute,
    UnlistedTool,
    /// No route with `websocket = true` matches a handshake.
    UnlistedWebsocket,
    /// The path has an escape that its route does not accept.
    EncodedPath,
    /// The refusal depends on a segment that the template leaves out.
    LookalikePath,
    AmbiguousPath,
    OverridingHeader,
    OverridingField,
    IncompleteBody,
    AmbiguousBody,
    /// A gated gRPC call is not one valid message of a method in the descriptors.
    UnreadableGrpc,
    UnlistedGraphqlField,
    /// It is unclear which operation a GraphQL server would run.
    AmbiguousGraphql,
    /// The request lacks a value that its route or action needs, or has an invalid one.
    InvalidOperation,
    UnknownUser,
    /// The proxy is not a requester in the workspace.
    RoleMissing,
    /// Its idempotency key or the approval that it names was used before.
    Repeated,
    TooManyPending,
}

impl RefusalRule {
    /// The label in the database, the API, the log and the metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Group {
    pub outcome: Outcome,
    /// Set if the outcome is a refusal.
    pub rule: Option<RefusalRule>,
    /// An HTTP method, `tools/call` or `graphql`. Empty in an [overflow](Self::overflow) group.
    pub method: String,
    /// The route or tool that matched, as the policy writes it. Empty if none did.
    pub route: String,
    /// Its action. Empty unless it is gated.
    pub action: String,
    /// The template of the path, or the tool's name. Only for refusals outside gated routes, for
    /// writes that a wildcard allowed, and for requests that a fallback gated.
    pub target: String,
}

impl Group {
    /// The catch-all group for requests with this outcome when there is no room for their own
    /// group.
    pub fn overflow(outcome: Outcome) -> Self {
        let [method, route, action, target] = Default::default();
        Self { outcome, rule: None, method, route, action, target }
    }

    pub fn is_overflow(&self) -> bool {
        self.method.is_empty()
    }
}

/// The names of a request's headers and query fields, without those that may be secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldNames {
    pub headers: Vec<String>,
    pub query: Vec<String>,
}

impl FieldNames {
    pub fn of_headers(headers: &[String]) -> Self {
        Self { headers: names(headers.iter().map(String::as_str)), query: Vec::new() }
    }

    pub fn of(request: &HttpRequest<'_>) -> Self {
        if request.transport == Transport::McpStdio {
            return Self::default();
        }
        // Not split at `;`, which can be part of a value.
        let query = form_urlencoded::parse(request.query().unwrap_or_default().as_bytes());
        let query: Vec<(String, String)> = query.into_owned().collect();
        // In `?SECRET`, the name is the value, and Base64 can end with `==`.
        let query = query
            .iter()
            .filter(|(name, value)| value.contains(|c: char| c != '=') || name.len() <= 12);
        Self {
            headers: names(request.headers.iter().map(|(name, _)| *name)),
            query: names(query.map(|(name, _)| name.as_str())),
        }
    }
}

fn names<'a>(all: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<&str> = all.filter(|name| is_name(name)).collect();
    names.sort_unstable();
    names.dedup();
    names.into_iter().take(MAX_NAMES).map(str::to_owned).collect()
}

pub(super) fn is_name(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte))
        && text.bytes().filter(u8::is_ascii_digit).count() <= MAX_NAME_DIGITS
}

impl Routes {
    /// Whether a request with this method and path would match a route.
    pub(super) fn lists(&self, method: &str, target: &str) -> bool {
        let (request, settings) =
            (HttpRequest { method, target, ..HttpRequest::default() }, Settings::default());
        self.parse(&request, &settings).route().is_ok()
    }

    /// Whether a route would let a handshake with this path upgrade.
    pub(super) fn lists_websocket(&self, target: &str) -> bool {
        let request = HttpRequest { method: "GET", target, ..HttpRequest::default() };
        self.parse(&request, &Settings::default()).has_websocket_route()
    }
}

impl ParsedRequest<'_> {
    /// The group of the request, from the results of [`gating`](Self::gating).
    pub(super) fn group(
        &self,
        treatment: &Treatment,
        route: Option<&Route>,
        call: Option<&ToolCall<'_>>,
    ) -> Group {
        let (outcome, rule, route) = match treatment {
            Treatment::Ungated => (Outcome::Allowed, None, route),
            Treatment::Gated(_) => (Outcome::Held, None, route),
            Treatment::Refused(refusal) => {
                let (rule, route) = self.refusing_rule(refusal);
                (Outcome::Refused, Some(rule), route)
            }
        };
        let mut group = Group { rule, ..Group::overflow(outcome) };
        let gate = route.and_then(|route| route.gate.as_ref());
        if let (Some(call), None) = (call, gate) {
            let tool = self.policy.find_tool(&call.name);
            group.method = TOOL_CALL.to_owned();
            group.route = tool.map(|tool| tool.tool.clone()).unwrap_or_default();
            match tool.and_then(|tool| tool.gate.as_ref()) {
                Some(gate) => group.action = gate.action.to_string(),
                None if tool.is_some_and(|tool| !tool.tool.contains('*')) => {}
                None if is_name(&call.name) => group.target = call.name.clone(),
                None => group.target = OTHER.to_owned(),
            }
        } else if self.request.transport == Transport::McpStdio {
            group.method = MCP_MESSAGE.to_owned();
        } else {
            group.method = self.method();
            group.route = route.map(|route| route.request.to_string()).unwrap_or_default();
            let is_wildcard = route.is_some_and(|route| route.request.is_wildcard());
            match gate {
                Some(gate) => group.action = gate.action.to_string(),
                None if rule.is_some() || is_wildcard && !self.request.is(&READS) => {
                    group.target = self.policy.path_template(&self.path);
                }
                None => {}
            }
            if route.is_some_and(Route::is_fallback) {
                group.target = self.policy.held_template(&self.path);
            }
            if let Some(method) = self.grpc_method_beyond(route) {
                group.target = method.to_owned();
            }
        }
        // Otherwise the report would mistake the refusal for one that a newer policy has fixed.
        if matches!(rule, Some(RefusalRule::UnlistedRoute | RefusalRule::EncodedPath))
            && self.policy.lists(&group.method, &example_path(&group.target))
        {
            group.rule = Some(RefusalRule::LookalikePath);
        }
        group
    }

    /// Changes the group of a handshake that no route upgrades, unless it is gated or has another
    /// problem.
    pub(super) fn count_as_unlisted_websocket(&self, group: &mut Group) {
        if group.outcome == Outcome::Allowed || group.rule == Some(RefusalRule::UnlistedRoute) {
            (group.outcome, group.rule) = (Outcome::Refused, Some(RefusalRule::UnlistedWebsocket));
            group.target = self.policy.path_template(&self.path);
        }
    }

    fn method(&self) -> String {
        let method = self.request.method;
        let is_word = method.bytes().all(|byte| byte.is_ascii_alphabetic());
        match is_word && (1..=MAX_METHOD_BYTES).contains(&method.len()) {
            true => method.to_ascii_uppercase(),
            false => OTHER.to_owned(),
        }
    }

    /// The refused route that the request matches. `None` if it only resembles one.
    fn refused_route(&self) -> Option<&Route> {
        let mut refused = self.routes.iter().copied().filter(|route| route.refuse.is_some());
        refused
            .find(|one| one.request.is_for(self.request.method) && one.request.matches(&self.path))
    }

    /// Repeats the checks to find the one that refused. Returns the route, too, if there is one.
    fn refusing_rule(&self, refusal: &Refusal) -> (RefusalRule, Option<&Route>) {
        let (route, body) = match self.request.transport {
            Transport::McpStdio => (None, self.check_stdio()),
            Transport::Http => {
                let route = match self.route_unless_mcp() {
                    Ok(route) => route,
                    Err(Refusal::ByPolicy(_)) => {
                        return (RefusalRule::Policy, self.refused_route());
                    }
                    Err(_) if self.path.segments.is_none() => {
                        return (RefusalRule::AmbiguousPath, None);
                    }
                    Err(Refusal::Unlisted(_)) => return (RefusalRule::UnlistedRoute, None),
                    Err(_) => return (RefusalRule::EncodedPath, None),
                };
                if self.request.check_headers().is_err() {
                    return (RefusalRule::OverridingHeader, route);
                }
                let Ok(is_on_gated_path) = self.check_fields() else {
                    return (RefusalRule::OverridingField, route);
                };
                (route, self.check_body(route, is_on_gated_path))
            }
        };
        let gate = route.and_then(|route| route.gate.as_ref());
        let rule = match refusal {
            Refusal::Incomplete(_) => RefusalRule::IncompleteBody,
            Refusal::Unlisted(_) => RefusalRule::UnlistedTool,
            Refusal::ByPolicy(_) => RefusalRule::Policy,
            Refusal::Invalid(_) if gate.is_some_and(|gate| self.grpc_message(gate).is_err()) => {
                RefusalRule::UnreadableGrpc
            }
            Refusal::Invalid(_) if body.is_err() => RefusalRule::AmbiguousBody,
            Refusal::Invalid(_) => RefusalRule::InvalidOperation,
        };
        (rule, route)
    }
}
