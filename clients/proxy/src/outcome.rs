//! Waits for as much of an approved request's response as its result depends on.

use http::{Response, StatusCode};
use http_body::Body;
use tokio_util::sync::CancellationToken;

use super::{
    check::CallKind,
    graphql::Answer,
    grpc,
    response::{ResponseBody, Watcher},
    result::{BackendOutcome, is_completed},
};

/// A request's protocol, which determines the part of the response that holds the result.
#[derive(Clone, Copy)]
pub(super) struct Protocol {
    pub(super) kind: CallKind,
    pub(super) is_grpc: bool,
    pub(super) is_connect_stream: bool,
}

/// The outcome of an approved request, when the headers of its response have arrived.
pub(super) enum PendingOutcome {
    Known(BackendOutcome),
    /// The backend can still die after a successful status.
    HttpSuccess(StatusCode, Watcher),
    Grpc(StatusCode, Watcher),
    Graphql(StatusCode, Watcher),
}

impl PendingOutcome {
    pub(super) fn of(response: &mut Response<ResponseBody>, protocol: Protocol) -> Self {
        let status = response.status();
        if protocol.kind == CallKind::Graphql {
            Self::Graphql(status, Watcher::of_graphql(response))
        } else if protocol.is_grpc || grpc::content_type(response.headers()).is_some() {
            Self::Grpc(status, Watcher::new(response))
        } else if protocol.is_connect_stream {
            Self::Known(BackendOutcome::ConnectStream(status))
        } else if protocol.kind == CallKind::Tool {
            Self::Known(BackendOutcome::Tool(status))
        } else if is_completed(status) && !response.body().is_end_stream() {
            Self::HttpSuccess(status, Watcher::new(response))
        } else {
            Self::Known(BackendOutcome::Http(status))
        }
    }

    /// Waits for the end of the response, unless `closing` is cancelled first. The response must
    /// have been passed on or dropped.
    pub(super) async fn wait(self, closing: &CancellationToken) -> BackendOutcome {
        match self {
            Self::Known(outcome) => outcome,
            Self::HttpSuccess(status, watcher) => {
                match closing.run_until_cancelled(watcher.completes()).await {
                    Some(true) => BackendOutcome::Http(status),
                    Some(false) | None => BackendOutcome::Incomplete(status),
                }
            }
            Self::Grpc(status, watcher) => {
                let ending = closing.run_until_cancelled(watcher.ending()).await;
                BackendOutcome::Grpc(status, ending.unwrap_or_default())
            }
            Self::Graphql(status, watcher) => {
                let answer = closing.run_until_cancelled(watcher.graphql_answer()).await;
                BackendOutcome::Graphql(status, answer.unwrap_or(Answer::Incomplete))
            }
        }
    }
}
