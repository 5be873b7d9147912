//! Why a request is refused.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Determines the status code and the traffic group.
    pub cause: Cause,
    /// The explanation that the sender reads. It may quote the request's path and field names.
    pub message: String,
}

/// The check that a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A route, a tool or a GraphQL rule has `refuse`.
    Policy,
    UnlistedRoute,
    UnlistedTool,
    UnlistedGraphqlField,
    /// Backends disagree about the path's segments, as in `/a/../b`, and no route allows that.
    AmbiguousPath,
    /// The route or the workspace depends on how a backend decodes the path.
    EncodedPath,
    /// A header names a second method or path, or resembles a header that the gate reads.
    OverridingHeader,
    /// A field, or the `Destination` header, names a second method or a gated path.
    OverridingField,
    IncompleteBody,
    /// Backends may find different fields or tool calls in the body.
    AmbiguousBody,
    /// A gated gRPC call names no method in the backend's descriptors.
    UnknownGrpcMethod,
    /// A gated gRPC call is not one valid protobuf message.
    UnreadableGrpc,
    /// A GraphQL request has a persisted query's hash, but no document.
    PersistedQuery,
    /// It is unclear which operation a GraphQL server would run.
    AmbiguousGraphql,
    /// The request lacks a value that its rule needs, or has an invalid one.
    InvalidOperation,
}

/// The classes of [`Cause`] that a response distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// Backends may interpret the request in different ways, or it lacks a value.
    Invalid,
    /// The proxy did not send the complete body.
    Incomplete,
    Unlisted,
    ByPolicy,
}

impl Refusal {
    pub(crate) fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into() }
    }
}

impl Cause {
    pub fn kind(self) -> RefusalKind {
        match self {
            Self::Policy => RefusalKind::ByPolicy,
            Self::UnlistedRoute
            | Self::UnlistedTool
            | Self::UnlistedGraphqlField
            | Self::AmbiguousPath => RefusalKind::Unlisted,
            Self::IncompleteBody => RefusalKind::Incomplete,
            Self::EncodedPath
            | Self::OverridingHeader
            | Self::OverridingField
            | Self::AmbiguousBody
            | Self::UnknownGrpcMethod
            | Self::UnreadableGrpc
            | Self::PersistedQuery
            | Self::AmbiguousGraphql
            | Self::InvalidOperation => RefusalKind::Invalid,
        }
    }
}
