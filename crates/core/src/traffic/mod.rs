//! Counts of the requests that proxies ask about. A group holds no value that a sender chose, only
//! words and names.

use strum::{EnumString, IntoStaticStr, VariantArray};

pub use self::tally::{Count, MAX_GROUPS, MAX_NAMED_GROUPS, Tally};
use crate::model::{UnknownName, unknown_name};

mod tally;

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
#[strum(serialize_all = "snake_case", parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
pub enum TrafficOutcome {
    /// An `allow` route or tool allowed it.
    Allowed,
    /// A case or a budget allowed it.
    Exempt,
    Held,
    /// The request was held, but differs from an open approval only in its headers.
    HeadersDiffer,
    Approved,
    Denied,
    Refused,
    Stopped,
    /// The authority could not decide, usually because the database was unavailable.
    Failed,
    WouldHold,
    /// The request would have been held only if its budgets were used up.
    WouldUseBudget,
    WouldRefuse,
}

impl TrafficOutcome {
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The label in the database, the API, the log and the metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The outcome if the request is allowed anyway.
    pub fn waived(self) -> Self {
        match self {
            Self::Held => Self::WouldHold,
            Self::Refused => Self::WouldRefuse,
            other => other,
        }
    }
}

/// The rule that refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case", parse_err_ty = UnknownName, parse_err_fn = unknown_name)]
pub enum RefusalRule {
    /// A `refuse` of a route, a tool or an action.
    Policy,
    UnlistedRoute,
    UnlistedTool,
    /// A read has a body, and no route names its path.
    ReadWithBody,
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
    /// The request's idempotency key or the approval that it names was used before.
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
    pub outcome: TrafficOutcome,
    /// Set if the outcome is a refusal.
    pub rule: Option<RefusalRule>,
    /// An HTTP method, `tools/call` or `graphql`. Empty in an [overflow](Self::overflow) group.
    pub method: String,
    /// The route or tool that matched, as the policy writes it. Empty if none did.
    pub route: String,
    /// The requests' action. Empty unless they are gated.
    pub action: String,
    /// The template of the path, or the tool's name. Only for refusals outside gated routes, for
    /// writes that a wildcard allowed, and for requests that a fallback gated.
    pub target: String,
}

impl Group {
    /// The catch-all group for requests with this outcome when there is no room for their own
    /// group.
    pub fn overflow(outcome: TrafficOutcome) -> Self {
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
