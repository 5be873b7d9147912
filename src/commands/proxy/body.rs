//! A request body: the buffered prefix, which the authority sees, and the rest, which is streamed.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use http::StatusCode;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;
use tonic::codegen::Bytes;

use super::rejection::Rejection;

/// The maximum number of bytes of a body that a check contains.
const MAX_CHECKED_BYTES: usize = 256 * 1024;

/// How long a client may take to send them.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the rest of a rejected upload is read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// It never has trailers, because the authority has not seen them.
pub(super) struct RequestBody {
    buffered: Bytes,
    /// `None`: `buffered` is the complete body, of at most [`MAX_CHECKED_BYTES`].
    rest: Option<Incoming>,
}

impl RequestBody {
    /// Reads to the end, or until it is certain that the body is too long for a check.
    pub(super) async fn read(mut body: Incoming) -> Result<Self, Rejection> {
        if body.is_end_stream() {
            return Ok(Self { buffered: Bytes::new(), rest: None });
        }
        let read = async move {
            let mut buffered = Vec::new();
            while buffered.len() <= MAX_CHECKED_BYTES {
                let Some(frame) = body.frame().await else {
                    return Ok(Self { buffered: buffered.into(), rest: None });
                };
                if let Some(data) = frame?.data_ref() {
                    buffered.extend_from_slice(data);
                }
            }
            Ok::<_, hyper::Error>(Self { buffered: buffered.into(), rest: Some(body) })
        };
        let (status, reason) = match timeout(READ_TIMEOUT, read).await {
            Ok(Ok(body)) => return Ok(body),
            Ok(Err(_)) => (StatusCode::BAD_REQUEST, "the body is malformed or ends early"),
            Err(_) => (StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time"),
        };
        Err(Rejection::invalid(status, reason))
    }

    /// The length in bytes, if the authority sees the complete body.
    pub(super) fn complete_length(&self) -> Option<usize> {
        self.rest.is_none().then_some(self.buffered.len())
    }

    /// The bytes for the check, without a copy.
    pub(super) fn checked(&self) -> Bytes {
        self.buffered.slice(..self.buffered.len().min(MAX_CHECKED_BYTES))
    }

    /// Reads the rest in the background. Closing a socket with unread data resets the connection,
    /// and a client that is still sending would never see its rejection.
    pub(super) fn discard(self) {
        if let Some(mut rest) = self.rest {
            let discard = async move { while let Some(Ok(_)) = rest.frame().await {} };
            tokio::spawn(timeout(DISCARD_TIMEOUT, discard));
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if !self.buffered.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(mem::take(&mut self.buffered)))));
        }
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(rest).poll_frame(cx));
        // Trailers are the last frame.
        Poll::Ready(frame.filter(|frame| !frame.as_ref().is_ok_and(Frame::is_trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_empty() && self.rest.is_none()
    }
}
