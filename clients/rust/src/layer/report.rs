//! Derives an operation's result from its handler's response, and reports it.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use http::{HeaderMap, Method, Response, StatusCode, header, request::Parts};
use hyper::body::{Body, Buf, Frame, SizeHint};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::{OperationResult, Permit};

/// Reports the result when dropped, so that a panic and a response that breaks off are reported
/// too.
pub(super) struct ReportGuard {
    permit: Option<Permit>,
    method: Method,
    is_rpc: bool,
    /// `None` until the handler has responded.
    status: Option<StatusCode>,
    is_response_complete: bool,
    /// Held while the handler runs, because a server does not wait for it once its client has gone.
    under_way: TaskTrackerToken,
}

impl ReportGuard {
    pub(super) fn new(permit: Permit, request: &Parts, under_way: TaskTrackerToken) -> Self {
        Self {
            permit: Some(permit),
            method: request.method.clone(),
            is_rpc: has_result_in_trailers(request),
            status: None,
            is_response_complete: false,
            under_way,
        }
    }

    /// Reports a success when the response's body has ended, and any other result at once.
    pub(super) fn report_response<B: Body + Unpin>(
        mut self,
        response: Response<B>,
    ) -> Response<ResponseBody<B>> {
        let status = response.status();
        let length = content_length(response.headers());
        let mut response = response.map(ResponseBody::new);
        self.status = Some(status);

        let is_success = result_of(status) == Some(OperationResult::Succeeded) && !self.is_rpc;
        // A server sends no body with these responses, so it never reads one.
        let has_no_body = status == StatusCode::NO_CONTENT
            || matches!(self.method, Method::HEAD | Method::CONNECT);
        if is_success && !has_no_body {
            response.body_mut().report_at_end(self, length);
        } else {
            self.is_response_complete = true;
        }
        response
    }

    /// The result and its detail. `None` if the operation has not ended.
    fn report(&self) -> Option<(OperationResult, String)> {
        let Some(status) = self.status else {
            return Some((OperationResult::Unknown, "the handler did not respond".to_owned()));
        };

        let detail = format!("HTTP {}", status.as_u16());
        if self.is_rpc {
            Some((OperationResult::Unknown, detail + ", the RPC's result was not read"))
        } else if self.is_response_complete {
            Some((result_of(status)?, detail))
        } else {
            Some((OperationResult::Unknown, detail + ", the response did not complete"))
        }
    }
}

impl Drop for ReportGuard {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let Some((result, detail)) = self.report() else { return };

        // The response does not wait for the report.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let report = async move {
                if let Err(error) = permit.report_with_detail(result, detail).await {
                    tracing::warn!(%error, ?result, "cannot report the result of an operation");
                }
            };
            self.under_way.task_tracker().spawn_on(report, &runtime);
        }
    }
}

/// Whether the request's protocol answers a failure with status 200.
fn has_result_in_trailers(request: &Parts) -> bool {
    request.headers.get(header::CONTENT_TYPE).is_some_and(|value| {
        let value = value.as_bytes().to_ascii_lowercase();
        value.starts_with(b"application/grpc") || value.starts_with(b"application/connect+")
    })
}

/// The result of a complete response. `None` if the operation has not ended.
fn result_of(status: StatusCode) -> Option<OperationResult> {
    match status.as_u16() {
        // The handler has queued a job, which can report its own result.
        202 => None,
        // 207 can list failures in its body. A call that timed out or was cancelled may have run.
        207 | 408 | 499 => Some(OperationResult::Unknown),
        200..300 | 303 => Some(OperationResult::Succeeded),
        400..500 => Some(OperationResult::Failed),
        _ => Some(OperationResult::Unknown),
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// The body of a response that has passed the layer. It yields the handler's frames unchanged.
///
/// A successful status is reported when this body ends. If the body fails or is dropped before
/// that, the result is unknown.
pub struct ResponseBody<B: Body> {
    inner: B,
    /// The frame that the layer read from `inner` to check whether the body was already complete.
    read_ahead: Option<NextFrame<B>>,
    /// The bytes that `inner` still has to yield, if its length is known.
    remaining_bytes: Option<u64>,
    /// `None` if there is nothing left to report.
    guard: Option<Box<ReportGuard>>,
}

type NextFrame<B> = Option<Result<Frame<<B as Body>::Data>, <B as Body>::Error>>;

// Frames are never pinned.
impl<B: Body + Unpin> Unpin for ResponseBody<B> {}

impl<B: Body + Unpin> ResponseBody<B> {
    /// A body that reports nothing.
    pub(super) fn new(inner: B) -> Self {
        Self { inner, read_ahead: None, remaining_bytes: None, guard: None }
    }

    fn report_at_end(&mut self, guard: ReportGuard, content_length: Option<u64>) {
        let exact_size = self.inner.size_hint().exact();
        self.remaining_bytes = content_length.or(exact_size);
        self.guard = Some(Box::new(guard));

        if self.remaining_bytes == Some(0) || self.inner.is_end_stream() {
            self.finish();
        } else if exact_size.is_some() {
            // A body in memory is complete even if the client never reads it. The layer must poll
            // the body to distinguish it from a stream of known length.
            if let Poll::Ready(next) = self.poll_inner(&mut Context::from_waker(Waker::noop())) {
                self.read_ahead = Some(next);
            }
        }
    }

    fn poll_inner(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame<B>> {
        let next = ready!(Pin::new(&mut self.inner).poll_frame(cx));

        match next.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => {
                if let Some(remaining) = &mut self.remaining_bytes {
                    *remaining = remaining.saturating_sub(data.remaining() as u64);
                }
                // A server stops reading as soon as it knows that nothing follows.
                if self.remaining_bytes == Some(0) || self.inner.is_end_stream() {
                    self.finish();
                }
            }
            // Trailers are the last frame.
            Some(Ok(None)) | None => self.finish(),
            Some(Err(_)) => self.guard = None,
        }
        Poll::Ready(next)
    }

    /// Reports the end of the body. A body that is shorter than its length has broken off.
    fn finish(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            guard.is_response_complete = self.remaining_bytes.is_none_or(|bytes| bytes == 0);
        }
    }
}

impl<B: Body + Unpin> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame<B>> {
        match self.read_ahead.take() {
            Some(next) => Poll::Ready(next),
            None => self.poll_inner(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.read_ahead.is_none() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.inner.size_hint();
        let Some(Some(Ok(frame))) = &self.read_ahead else { return rest };
        let read_bytes = frame.data_ref().map_or(0, |data| data.remaining() as u64);

        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower().saturating_add(read_bytes));
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper.saturating_add(read_bytes));
        }
        hint
    }
}

impl<B: Body> fmt::Debug for ResponseBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody").finish_non_exhaustive()
    }
}
