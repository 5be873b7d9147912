//! The body of the backend's response. It is streamed with its trailers, which hold the result of a
//! gRPC call. A successful status counts only if the body ends without an error.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use http::{Response, header::SET_COOKIE};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::{sync::oneshot, time::timeout};
use tonic::{Code, codegen::Bytes};

use super::{
    graphql::{Answer, MAX_RESPONSE_BYTES},
    grpc,
    pool::Lease,
};

/// How long an approved call may continue after its client has left the response. A stream might
/// never end by itself.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of a gRPC call, according to its response.
#[derive(Clone, Copy, Default)]
pub(super) struct Ending {
    /// `None`: the response has ended without a `grpc-status`.
    pub(super) code: Option<Code>,
    pub(super) has_message: bool,
}

/// How much of a response's body the backend has sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Open,
    Complete,
    /// The body has failed. After the error, hyper reports the same end as for a complete body.
    BrokenOff,
}

pub(super) struct ResponseBody {
    /// `None` only while it is dropped.
    rest: Option<Incoming>,
    progress: Progress,
    seen: Ending,
    /// The start of a GraphQL response.
    kept: Option<Vec<u8>>,
    /// Gets the body when the client is done with it.
    watcher: Option<oneshot::Sender<ResponseBody>>,
    lease: Option<Lease>,
}

impl ResponseBody {
    pub(super) fn new(body: Incoming, lease: Option<Lease>) -> Self {
        let progress = if body.is_end_stream() { Progress::Complete } else { Progress::Open };
        Self {
            rest: Some(body),
            progress,
            seen: Ending::default(),
            kept: None,
            watcher: None,
            lease,
        }
    }
}

/// Learns how a response ends, while its client reads it.
pub(super) struct Watcher(oneshot::Receiver<ResponseBody>);

impl Watcher {
    pub(super) fn new(response: &mut Response<ResponseBody>) -> Self {
        let (sender, receiver) = oneshot::channel();
        // A status in the headers counts only if nothing follows them.
        if response.body().is_end_stream() {
            response.body_mut().seen.code = grpc::status(response.headers());
        }
        response.body_mut().watcher = Some(sender);
        Self(receiver)
    }

    pub(super) fn of_graphql(response: &mut Response<ResponseBody>) -> Self {
        response.body_mut().kept = Some(Vec::new());
        Self::new(response)
    }

    pub(super) async fn completes(self) -> bool {
        self.finished().await.is_some_and(|body| body.progress == Progress::Complete)
    }

    pub(super) async fn ending(self) -> Ending {
        self.finished().await.map(|body| body.seen).unwrap_or_default()
    }

    pub(super) async fn graphql_answer(self) -> Answer {
        let kept = self.finished().await.and_then(|mut body| body.kept.take());
        Answer::of(&kept.unwrap_or_default())
    }

    /// Reads whatever the client leaves unread.
    async fn finished(self) -> Option<ResponseBody> {
        let mut body = self.0.await.ok()?;
        let read = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = timeout(ABANDONED_TIMEOUT, read).await;
        Some(body)
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if let Some(watcher) = self.watcher.take() {
            let rest = self.rest.take();
            let kept = self.kept.take();
            let lease = self.lease.take();
            drop(watcher.send(Self {
                rest,
                progress: self.progress,
                seen: self.seen,
                kept,
                watcher: None,
                lease,
            }));
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        let mut next = ready!(Pin::new(rest).poll_frame(cx));
        match next {
            Some(Err(_)) => self.progress = Progress::BrokenOff,
            None if self.progress == Progress::Open => self.progress = Progress::Complete,
            Some(Ok(_)) | None => {}
        }

        if let Some(Ok(frame)) = &mut next {
            self.seen.has_message |= frame.data_ref().is_some_and(|data| !data.is_empty());
            if let (Some(kept), Some(data)) = (&mut self.kept, frame.data_ref()) {
                kept.extend_from_slice(&data[..data.len().min(MAX_RESPONSE_BYTES - kept.len())]);
            }
            if let Some(trailers) = frame.trailers_mut() {
                // It is not valid there, and could carry a session for the proxy's credential.
                trailers.remove(SET_COOKIE);
                self.seen.code = grpc::status(trailers);
            }
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.rest.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}
