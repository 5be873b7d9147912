//! A request body: the buffered prefix, which the authority sees, and the rest, which is streamed.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use http::{StatusCode, Version};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::{
    sync::Semaphore,
    time::{Sleep, sleep, timeout},
};
use tonic::codegen::Bytes;

use super::{grpc::Deadline, rejection::Rejection};

/// The maximum number of bytes of a body that a check contains.
const MAX_CHECKED_BYTES: usize = 256 * 1024;

/// How long a client may take to send them, and how long it may pause after them.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The time that a rejection needs to reach a client before its deadline.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// How long the rest of a rejected upload is read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Each request may buffer this much, so that large bodies cannot lock out ordinary ones.
const UNSHARED_BYTES: usize = 16 * 1024;

/// The bytes that all requests together may buffer beyond that.
static SHARED_BYTES: Semaphore = Semaphore::const_new(64 * 1024 * 1024);

/// Bytes that count against [`SHARED_BYTES`] until they are dropped.
#[derive(Default)]
struct Buffer(Vec<u8>);

impl Buffer {
    fn extend(&mut self, data: &[u8]) -> Result<(), Rejection> {
        let more = shared_part(self.0.len() + data.len()) - shared_part(self.0.len());
        let permit = more.try_into().ok().and_then(|more| SHARED_BYTES.try_acquire_many(more).ok());
        permit.ok_or_else(|| Rejection::unavailable("too many large uploads are open"))?.forget();
        self.0.extend_from_slice(data);
        Ok(())
    }
}

fn shared_part(length: usize) -> usize {
    length.saturating_sub(UNSHARED_BYTES)
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        SHARED_BYTES.add_permits(shared_part(self.0.len()));
    }
}

/// A request's body on its way to the backend. It never has trailers, because the authority has not
/// seen them.
pub(super) struct RequestBody {
    buffered: Bytes,
    /// `None`: `buffered` is the complete body, of at most [`MAX_CHECKED_BYTES`].
    rest: Option<Incoming>,
    stage: Stage,
    is_http2: bool,
    /// The deadline for a client that has paused its upload.
    stalled: Option<Pin<Box<Sleep>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// If it is forwarded like this, it is a gRPC call that has passed on its headers.
    Unread,
    /// A gRPC call has begun its first message. It may pause for any time.
    Messages,
    /// The authority sees its beginning.
    Buffered,
}

impl RequestBody {
    pub(super) fn new(body: Incoming, version: Version) -> Self {
        Self {
            buffered: Bytes::new(),
            rest: Some(body),
            stage: Stage::Unread,
            is_http2: version == Version::HTTP_2,
            stalled: None,
        }
    }

    /// Reads to the end, or until it is certain that the body is too long for a check. It gives up
    /// before the deadline, because a client stream may never end.
    pub(super) async fn read(&mut self, deadline: Option<Deadline>) -> Result<(), Rejection> {
        self.stage = Stage::Buffered;
        let Some(body) = self.rest.take().filter(|body| !body.is_end_stream()) else {
            return Ok(());
        };

        let limit = deadline.map(Deadline::remaining).map_or(READ_TIMEOUT, |remaining| {
            remaining.saturating_sub(DEADLINE_MARGIN).max(remaining / 2).min(READ_TIMEOUT)
        });
        let read = read_prefix(body, self.is_http2);
        let (buffer, rest) =
            timeout(limit, read).await.map_err(|_| Rejection::body_timed_out())??;
        (self.buffered, self.rest) = (Bytes::from_owner(buffer), rest);
        Ok(())
    }

    pub(super) fn is_unread(&self) -> bool {
        self.stage == Stage::Unread
    }

    /// Whether the authority sees the complete body.
    pub(super) fn is_complete(&self) -> bool {
        self.rest.is_none()
    }

    /// The length in bytes, if the body is complete.
    pub(super) fn complete_length(&self) -> Option<usize> {
        self.is_complete().then_some(self.buffered.len())
    }

    /// The bytes for the check, without a copy.
    pub(super) fn checked(&self) -> Bytes {
        self.buffered.slice(..self.buffered.len().min(MAX_CHECKED_BYTES))
    }

    pub(super) fn discard(self) {
        if let Some(rest) = self.rest {
            discard(rest);
        }
    }
}

/// Buffers the bytes for a check. Also returns the rest of the body if it is too long.
async fn read_prefix(
    mut body: Incoming,
    is_http2: bool,
) -> Result<(Buffer, Option<Incoming>), Rejection> {
    let mut buffer = Buffer::default();
    while buffer.0.len() <= MAX_CHECKED_BYTES {
        let frame = match body.frame().await {
            Some(Ok(frame)) => frame,
            None if !is_cut_off(&body, is_http2) => return Ok((buffer, None)),
            Some(Err(_)) | None => {
                let why = "the body is malformed or ends early";
                return Err(Rejection::invalid(StatusCode::BAD_REQUEST, why));
            }
        };
        if let Some(Err(full)) = frame.data_ref().map(|data| buffer.extend(data)) {
            discard(body);
            return Err(full);
        }
    }
    Ok((buffer, Some(body)))
}

/// Whether a body that has no more frames was reset. hyper reports a reset with the code `NO_ERROR`
/// as a regular end.
fn is_cut_off(body: &Incoming, is_http2: bool) -> bool {
    is_http2 && !body.is_end_stream()
}

/// Reads a body in the background. Closing a socket with unread data resets the connection, and a
/// client that is still sending would never see its rejection.
pub(super) fn discard(mut body: Incoming) {
    let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
    tokio::spawn(timeout(DISCARD_TIMEOUT, discard));
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if !self.buffered.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(mem::take(&mut self.buffered)))));
        }

        let Self { rest: Some(rest), stage, is_http2, stalled, .. } = &mut *self else {
            return Poll::Ready(None);
        };
        let Poll::Ready(frame) = Pin::new(&mut *rest).poll_frame(cx) else {
            if *stage != Stage::Buffered {
                return Poll::Pending;
            }
            ready!(stalled.get_or_insert_with(|| Box::pin(sleep(READ_TIMEOUT))).as_mut().poll(cx));
            return Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())));
        };
        *stalled = None;

        let data = match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => data,
            // Trailers are the last frame.
            Some(Ok(Err(_trailers))) => return Poll::Ready(None),
            Some(Err(error)) => return Poll::Ready(Some(Err(io::Error::other(error)))),
            None if is_cut_off(rest, *is_http2) => {
                return Poll::Ready(Some(Err(io::ErrorKind::UnexpectedEof.into())));
            }
            None => return Poll::Ready(None),
        };

        // A message begins with its compression flag. A backend that ignores the content type could
        // read anything else as JSON or a form, which the authority has not seen.
        match (*stage, data.first().copied()) {
            (Stage::Unread, Some(0 | 1)) => *stage = Stage::Messages,
            (Stage::Unread, Some(_)) => {
                return Poll::Ready(Some(Err(io::ErrorKind::InvalidData.into())));
            }
            (Stage::Unread, None) | (Stage::Messages | Stage::Buffered, _) => {}
        }
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_empty() && self.rest.as_ref().is_none_or(Incoming::is_end_stream)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use hyper::{server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_body_times_out_before_and_after_the_check() {
        for (sent, expected) in [(1, "408"), (MAX_CHECKED_BYTES + 1, "timed out")] {
            let (mut client, server) = duplex(2 * MAX_CHECKED_BYTES);
            let head = "PUT / HTTP/1.1\r\ncontent-length: 999999\r\n\r\n".to_owned();
            client.write_all((head + &"x".repeat(sent)).as_bytes()).await.unwrap();

            let service = service_fn(|request: Request<Incoming>| async {
                let mut body = RequestBody::new(request.into_body(), Version::HTTP_11);
                let why = match body.read(None).await {
                    Ok(()) => body.collect().await.unwrap_err().to_string(),
                    Err(rejection) => rejection.0.status().as_str().to_owned(),
                };
                Ok::<_, Infallible>(Response::new(why))
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), service));

            let mut response = String::new();
            let read = timeout(2 * READ_TIMEOUT, client.read_to_string(&mut response)).await;
            assert!(read.is_ok() && response.ends_with(expected), "{response}");
        }
    }
}
