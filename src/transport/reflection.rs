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

use futures_util::{TryFutureExt, TryStreamExt, future::MapOk};
use http::{Request, Response, StatusCode};
use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use tonic::{
    Status, Streaming,
    body::Body,
    codec::{Codec, EncodeBody},
    server::NamedService,
};
use tonic_prost::ProstCodec;
use tonic_reflection::{
    pb::v1::{ServerReflectionResponse, server_reflection_response::MessageResponse},
    server::{Builder, v1, v1alpha},
};
use tower::Service;

use super::unauthenticated::MAX_REQUEST_BYTES;
use crate::proto::DESCRIPTORS;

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

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>>
    for WithImports<S>
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(Response<Body>) -> Response<Body>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.call(request).map_ok(rewrite_messages)
    }
}

impl<S: NamedService> NamedService for WithImports<S> {
    const NAME: &'static str = S::NAME;
}

fn rewrite_messages(response: Response<Body>) -> Response<Body> {
    // A call that fails at once has its status in the headers, and no body.
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return response;
    }
    response.map(|body| {
        let mut codec = ProstCodec::<ServerReflectionResponse, ServerReflectionResponse>::default();
        let messages = Streaming::new_response(codec.decoder(), body, StatusCode::OK, None, None)
            .map_ok(add_imports);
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
