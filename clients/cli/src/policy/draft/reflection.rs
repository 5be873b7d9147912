//! Fetches a gRPC server's descriptors by reflection
//! (<https://github.com/grpc/grpc/blob/master/doc/server-reflection.md>).

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::escape::Sentence;
use http::{HeaderMap, uri::PathAndQuery};
use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use tonic::{
    Code, Extensions, Request, Status,
    client::Grpc,
    metadata::MetadataMap,
    transport::{Channel, ClientTlsConfig, Endpoint},
};
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, ServerReflectionResponse, server_reflection_request::MessageRequest,
    server_reflection_response::MessageResponse,
};

use super::MAX_INPUT_BYTES;

/// The two versions have the same messages, and many servers offer only the older one.
const METHODS: [&str; 2] = [
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

const TIMEOUT: Duration = Duration::from_secs(60);

/// The descriptor set of all services, with its imports. The same server gives the same bytes.
/// `address` is `HOST:PORT` for plaintext, or a URL.
pub(super) async fn fetch(address: &str, headers: HeaderMap) -> Result<Vec<u8>> {
    let files = tokio::time::timeout(TIMEOUT, async {
        let channel = connect(address).await?;
        let grpc = Grpc::new(channel).max_decoding_message_size(MAX_INPUT_BYTES);
        Reflection { grpc, headers, method: METHODS[0] }.files().await
    });
    let file = files.await.context("the server did not answer within a minute")??;
    Ok(FileDescriptorSet { file }.encode_to_vec())
}

async fn connect(address: &str) -> Result<Channel> {
    let scheme = if address.contains("://") { "" } else { "http://" };
    let mut endpoint =
        Endpoint::from_shared(format!("{scheme}{address}")).context("invalid address")?;
    if endpoint.uri().scheme_str() == Some("https") {
        endpoint = endpoint.tls_config(ClientTlsConfig::new().with_native_roots())?;
    }
    endpoint.connect().await.context("cannot connect")
}

struct Reflection {
    grpc: Grpc<Channel>,
    headers: HeaderMap,
    method: &'static str,
}

impl Reflection {
    async fn files(&mut self) -> Result<Vec<FileDescriptorProto>> {
        let services = self.services().await?;
        let mut wanted: Vec<_> =
            services.into_iter().map(MessageRequest::FileContainingSymbol).collect();

        let mut files = BTreeMap::new();
        let mut bytes = 0;
        while let Some(question) = wanted.pop() {
            let name = match &question {
                MessageRequest::FileByFilename(name) if files.contains_key(name) => continue,
                MessageRequest::FileByFilename(name)
                | MessageRequest::FileContainingSymbol(name) => Sentence(name).to_string(),
                _ => continue,
            };

            let answer = self.ask(question).await.map_err(failure)?;
            let Some(MessageResponse::FileDescriptorResponse(answer)) = answer else {
                bail!("the server has no descriptor for {name}; pass a descriptor set instead");
            };

            for encoded in answer.file_descriptor_proto {
                bytes += encoded.len();
                ensure!(bytes <= MAX_INPUT_BYTES, "the server sent too many descriptors");
                let file = FileDescriptorProto::decode(encoded.as_slice())
                    .context("the server sent an invalid descriptor")?;
                if !files.contains_key(file.name()) {
                    let imports = file.dependency.iter().cloned();
                    wanted.extend(imports.map(MessageRequest::FileByFilename));
                    files.insert(file.name().to_owned(), file);
                }
            }
        }
        Ok(files.into_values().collect())
    }

    /// Lists the server's services, and finds the version of reflection that the server speaks.
    async fn services(&mut self) -> Result<Vec<String>> {
        for method in METHODS {
            self.method = method;
            match self.ask(MessageRequest::ListServices(String::new())).await {
                Ok(Some(MessageResponse::ListServicesResponse(list))) => {
                    return Ok(list.service.into_iter().map(|service| service.name).collect());
                }
                Ok(_) => bail!("the server does not list its services"),
                Err(status) if status.code() == Code::Unimplemented => {}
                Err(status) => return Err(failure(status)),
            }
        }
        bail!("the server has no reflection; pass a file from `buf build -o FILE.binpb` instead")
    }

    /// Each question is a call of its own, which spares us a stream of requests.
    async fn ask(&mut self, question: MessageRequest) -> Result<Option<MessageResponse>, Status> {
        let message =
            ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let metadata = MetadataMap::from_headers(self.headers.clone());
        let request = Request::from_parts(metadata, Extensions::default(), message);
        let codec = ProstCodec::<ServerReflectionRequest, ServerReflectionResponse>::default();
        self.grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let path = PathAndQuery::from_static(self.method);
        let mut answers = self.grpc.server_streaming(request, path, codec).await?.into_inner();
        Ok(answers.message().await?.and_then(|answer| answer.message_response))
    }
}

fn failure(status: Status) -> anyhow::Error {
    anyhow!("reflection failed with {:?}: {}", status.code(), Sentence(status.message()))
}
