//! Reflection, for clients such as grpcurl. Older ones only know v1alpha.
//!
//! The [specification] wants each file sent with all its imports, and some clients never ask for
//! them. tonic-reflection sends only the file, so this module adds the imports to its responses.
//!
//! [specification]: https://github.com/grpc/grpc/blob/master/doc/server-reflection.md

use std::{
    collections::BTreeSet,
    sync::LazyLock,
    task::{Context, Poll},
};

use approval_core::error::Error;
use futures_util::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt,
    future::{self, BoxFuture},
    stream,
};
use http::{Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Status, Streaming,
    body::Body,
    codec::{Codec, EncodeBody},
    codegen::Bytes,
    server::NamedService,
};
use tonic_prost::ProstCodec;
use tonic_reflection::{
    pb::v1::{ServerReflectionResponse, server_reflection_response::MessageResponse},
    server::{Builder, v1, v1alpha},
};
use tower::Service;

use super::unauthenticated::MAX_REQUEST_BYTES;
use crate::proto::{DESCRIPTORS, grpc_status::to_status};

/// The size of all requests of one call. Each holds only a name.
const MAX_CALL_BYTES: usize = 64 * 1024;

/// Frames that can wait for their responses.
const MAX_QUEUED_FRAMES: usize = 256;

/// The API, the health service, and the details of errors.
const DESCRIPTOR_SETS: [&[u8]; 3] =
    [DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET, tonic_types::pb::FILE_DESCRIPTOR_SET];

static FILES: LazyLock<Vec<FileDescriptorProto>> = LazyLock::new(|| {
    let sets = DESCRIPTOR_SETS.into_iter().flat_map(FileDescriptorSet::decode);
    sets.flat_map(|set| set.file).collect()
});

#[allow(clippy::expect_used)]
pub(crate) fn v1() -> WithImports<v1::ServerReflectionServer<impl v1::ServerReflection>> {
    let server = builder().build_v1().expect("the build has compiled the descriptors");
    WithImports(server.max_decoding_message_size(MAX_REQUEST_BYTES))
}

#[allow(clippy::expect_used)]
pub(crate) fn v1alpha()
-> WithImports<v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection>> {
    let server = builder().build_v1alpha().expect("the build has compiled the descriptors");
    WithImports(server.max_decoding_message_size(MAX_REQUEST_BYTES))
}

fn builder() -> Builder<'static> {
    DESCRIPTOR_SETS
        .into_iter()
        .fold(Builder::configure(), Builder::register_encoded_file_descriptor_set)
}

/// Wraps either version of the service, because their messages have the same encoding.
#[derive(Clone)]
pub(crate) struct WithImports<S>(S);

impl<S> Service<Request<Body>> for WithImports<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (head, mut body) = request.into_parts();
        let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_FRAMES);
        let (report, result) = oneshot::channel();
        let reader = AbortOnDropHandle::new(tokio::spawn(async move {
            let _call_has_ended = report.send(read_ahead(&mut body, sender).await);
            // h2 charges unread frames to the connection, so this continues while the call lasts.
            while let Some(Ok(_)) = body.frame().await {}
        }));
        let frames = stream::poll_fn(move |cx| receiver.poll_recv(cx))
            .map(|bytes| Ok::<_, Status>(Frame::data(bytes)));

        let response = self.0.call(Request::from_parts(head, Body::new(StreamBody::new(frames))));
        response.map_ok(|response| rewrite_messages(response, result, reader)).boxed()
    }
}

impl<S: NamedService> NamedService for WithImports<S> {
    const NAME: &'static str = S::NAME;
}

/// Reads a call's requests as they arrive, and fails if there are too many.
///
/// tonic-reflection stops reading while its client doesn't read. Unread requests use up the flow
/// control window of the whole connection, so eight such calls would block everybody behind a load
/// balancer.
async fn read_ahead(body: &mut Body, queue: mpsc::Sender<Bytes>) -> Result<(), Error> {
    let mut length = 0;
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            () = queue.closed() => None,
        };
        let Some(Ok(frame)) = frame else { return Ok(()) };
        let Ok(data) = frame.into_data() else { continue };

        length += data.len();
        // Copied, because a few bytes can keep a much larger buffer of the transport alive.
        if length > MAX_CALL_BYTES || queue.try_send(Bytes::copy_from_slice(&data)).is_err() {
            let why = "is one too many for this reflection call; start a new call";
            return Err(Error::invalid("request", why));
        }
    }
}

/// Adds the imports to each message. If reading the requests has failed, that error follows the
/// last message. The `reader` runs until the response is dropped.
fn rewrite_messages(
    response: Response<Body>,
    read_result: oneshot::Receiver<Result<(), Error>>,
    reader: AbortOnDropHandle<()>,
) -> Response<Body> {
    // A call that fails at once has its status in the headers, and no body.
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return response;
    }
    response.map(|body| {
        let mut codec = ProstCodec::<ServerReflectionResponse, ServerReflectionResponse>::default();
        let error = stream::once(read_result).filter_map(|ended| match ended {
            Ok(Err(error)) => future::ready(Some(Err(to_status(error)))),
            Ok(Ok(())) | Err(_) => future::ready(None),
        });
        let messages = Streaming::new_response(codec.decoder(), body, StatusCode::OK, None, None)
            .map_ok(add_imports)
            .chain(error)
            .inspect(move |_| {
                let _running = &reader;
            });
        Body::new(EncodeBody::new_server(codec.encoder(), messages, None, Default::default(), None))
    })
}

fn add_imports(mut response: ServerReflectionResponse) -> ServerReflectionResponse {
    if let Some(MessageResponse::FileDescriptorResponse(found)) = &mut response.message_response
        && let Some(encoded) = found.file_descriptor_proto.first()
        && let Ok(requested) = FileDescriptorProto::decode(encoded.as_slice())
    {
        let mut imports: Vec<&String> = requested.dependency.iter().collect();
        let mut seen = BTreeSet::new();
        while let Some(name) = imports.pop() {
            if seen.insert(name)
                && let Some(file) = FILES.iter().find(|file| file.name() == name)
            {
                found.file_descriptor_proto.push(file.encode_to_vec());
                imports.extend(&file.dependency);
            }
        }
    }
    response
}
