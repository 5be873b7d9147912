//! Receives requests and sends responses, and counts their memory.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use approval_core::error::Error;
use http_body_util::BodyExt;
use tokio::{sync::oneshot, time::timeout};
use tonic::{
    Status,
    body::Body,
    codegen::{Bytes, http},
};

use super::call_slot::{CallSlot, ReservedMemory};

/// The largest request, in bytes. A context takes 64 KiB in canonical form, and more as protobuf.
pub const MAX_REQUEST_BYTES: usize = 512 * 1024;

/// The length of a gRPC message prefix.
pub(super) const PREFIX_BYTES: usize = 5;

/// The maximum time for a request to arrive after its credential was checked.
pub(super) const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes that count as memory of a call until they are dropped.
struct CountedBytes {
    bytes: Bytes,
    _reserved: ReservedMemory,
}

/// A part of a response. Its sender closes when the transport has sent or discarded the bytes.
struct TrackedBytes {
    bytes: Bytes,
    _sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts bytes as memory of a call until they are dropped.
pub(super) fn counted(bytes: Bytes, slot: &Arc<CallSlot>) -> Result<Bytes, Error> {
    let reserved = slot.reserve(bytes.len())?;
    Ok(Bytes::from_owner(CountedBytes { bytes, _reserved: reserved }))
}

/// Receives a complete request.
pub(crate) async fn receive(body: Body, slot: &Arc<CallSlot>) -> Result<Bytes, Error> {
    timeout(RECEIVE_TIMEOUT, collect(body, slot)).await.unwrap_or(Err(Error::RequestIncomplete))
}

async fn collect(mut body: Body, slot: &Arc<CallSlot>) -> Result<Bytes, Error> {
    let mut bytes = Vec::new();
    let mut reserved = slot.reserve(0)?;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Error::RequestIncomplete)?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > MAX_REQUEST_BYTES + PREFIX_BYTES {
            let why = format!("is longer than {MAX_REQUEST_BYTES} bytes");
            return Err(Error::invalid("request", why));
        }
        // Copied, because a few bytes can keep a much larger buffer of the transport alive.
        reserved.add(data.len())?;
        bytes.extend_from_slice(&data);
    }
    Ok(Bytes::from_owner(CountedBytes { bytes: bytes.into(), _reserved: reserved }))
}

/// Reads a request to its end, within the limits on a request's size and time.
pub(super) async fn discard(mut body: impl http_body::Body<Data = Bytes> + Unpin) {
    let rest = async {
        let mut length = 0;
        while let Some(Ok(frame)) = body.frame().await {
            length += frame.data_ref().map_or(0, Bytes::len);
            if length > MAX_REQUEST_BYTES {
                return;
            }
        }
    };
    let _gave_up = timeout(RECEIVE_TIMEOUT, rest).await;
}

/// A response that keeps its call's slot until it has been sent.
pub(crate) fn hold_slot(
    response: http::Response<Body>,
    slot: Arc<CallSlot>,
) -> http::Response<Body> {
    response
        .map(|body| Body::new(CountedResponse { body, slot, length: 0, unsent: None, end: None }))
}

struct CountedResponse {
    body: Body,
    slot: Arc<CallSlot>,
    /// The bytes so far.
    length: usize,
    /// Closes when the transport has sent the latest bytes. The response ends only then, because an
    /// HTTP/2 call cannot be reset after its end, and only closing the connection would free them.
    unsent: Option<oneshot::Receiver<()>>,
    /// The body's last result, while it waits for `unsent`.
    end: Option<NextFrame>,
}

type NextFrame = Option<Result<http_body::Frame<Bytes>, Status>>;

impl CountedResponse {
    /// The transport drops the returned bytes once they are sent, but may drop the body much
    /// earlier.
    fn count(&mut self, bytes: Bytes) -> Bytes {
        self.length += bytes.len();
        let reserved = self.slot.charge(bytes.len());
        let bytes = Bytes::from_owner(CountedBytes { bytes, _reserved: reserved });
        if !self.slot.must_stay_resettable(self.length) {
            return bytes;
        }

        let (sent, unsent) = oneshot::channel();
        self.unsent = Some(unsent);
        Bytes::from_owner(TrackedBytes { bytes, _sent: sent })
    }
}

impl http_body::Body for CountedResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if self.end.is_none() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => {
                    return Poll::Ready(Some(Ok(frame.map_data(|bytes| self.count(bytes)))));
                }
                end => self.end = Some(end),
            }
        }

        if let Some(unsent) = &mut self.unsent {
            let _closed = ready!(Pin::new(unsent).poll(cx));
            self.unsent = None;
        }
        Poll::Ready(self.end.take().flatten())
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_none() && self.end.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}
