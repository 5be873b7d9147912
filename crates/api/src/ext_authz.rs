//! The boolean fields of a response's `dynamic_metadata`, which the built-in proxy reads.

use prost::Message;
use prost_types::{Struct, Value};

use crate::proto::envoy::CheckResponse;

/// A flag that is missing is false.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Flag {
    /// No other request can pass on the approval that this check has consumed.
    Exclusive,
    /// The request is pending, and its route lets it wait for the decision.
    MayWait,
    /// The check has failed, but may have consumed an approval.
    OutcomeUnknown,
    /// The request may open a WebSocket.
    WebSocket,
}

impl Flag {
    fn field(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::MayWait => "may_wait",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::WebSocket => "websocket",
        }
    }

    pub(super) fn entry(self) -> (String, Value) {
        (self.field().to_owned(), true.into())
    }

    pub(crate) fn is_set(self, response: &CheckResponse) -> bool {
        let metadata = response.dynamic_metadata.as_ref();
        let metadata = metadata.and_then(|metadata| Struct::decode(metadata.as_encoded()).ok());
        metadata.is_some_and(|all| all.fields.get(self.field()) == Some(&true.into()))
    }
}
