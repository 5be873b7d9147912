//! Receives requests and sends responses, and counts their memory.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use approval_core::error::Error;
use http_body_util::BodyExt;
use tokio::time::timeout;
use tonic::{
    Status,
    body::Body,
    codegen::{Bytes, http},
};

use super::limits::{CallSlot, ReservedMemory};

/// The largest request, in bytes. A context takes 64 KiB in canonical form, and more as protobuf.
pub const MAX_REQUEST_BYTES: usize = 512 * 1024;

/// The length of a gRPC message prefix.
pub(super) const PREFIX_BYTES: usize = 5;

/// The maximum time for a request to arrive after its credential was checked.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes that count as memory of a call until they are dropped.
struct CountedBytes {
    bytes: Bytes,
    _reserved: ReservedMemory,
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

/// Reads a refused request over plain HTTP to its end. An HTTP/1.1 connection that closes with
/// unread bytes is reset, and then the client may never see the response (RFC 9112, section 9.6).
/// Over HTTP/2 the stream would be reset after the response, which curl 7 treats as a failure.
pub(super) async fn discard(request: http::Request<Body>) {
    let mut body = request.into_body();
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
    response.map(|body| Body::new(CountedResponse { body, slot }))
}

struct CountedResponse {
    body: Body,
    slot: Arc<CallSlot>,
}

impl http_body::Body for CountedResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        // The transport drops the bytes after it has sent them. It may drop the body much earlier.
        let counted = |bytes: Bytes| {
            let reserved = self.slot.charge(bytes.len());
            Bytes::from_owner(CountedBytes { bytes, _reserved: reserved })
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(counted))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}
