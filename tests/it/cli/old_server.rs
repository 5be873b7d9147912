//! `workspace put` with a server of version 0.1.0, which ignores the filter of `ListWorkspaces`.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use approval_client::proto::{
    ListWorkspacesRequest, ListWorkspacesResponse, PutWorkspaceRequest, PutWorkspaceResponse,
    Workspace,
};
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Request, Response, Status,
    body::Body,
    server::{Grpc, NamedService},
    transport::Server,
};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use crate::program::Person;

#[derive(Clone)]
struct OldServer;

/// Three pages of one workspace each.
async fn list(
    request: Request<ListWorkspacesRequest>,
) -> Result<Response<ListWorkspacesResponse>, Status> {
    let (id, parent_id, next_page_token) = match request.get_ref().page_token.as_str() {
        "" => ("team", "", "second"),
        "second" => ("w1", "team", "third"),
        _ => ("w2", "", ""),
    };
    let workspace =
        Workspace { id: id.to_owned(), parent_id: parent_id.to_owned(), ..Default::default() };
    Ok(Response::new(ListWorkspacesResponse {
        workspaces: vec![workspace],
        next_page_token: next_page_token.to_owned(),
    }))
}

async fn put(
    request: Request<PutWorkspaceRequest>,
) -> Result<Response<PutWorkspaceResponse>, Status> {
    Ok(Response::new(PutWorkspaceResponse { workspace: request.into_inner().workspace }))
}

impl NamedService for OldServer {
    const NAME: &'static str = "approvals.v1.WorkspaceService";
}

impl Service<http::Request<Body>> for OldServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async move {
            Ok(if request.uri().path().ends_with("/ListWorkspaces") {
                let codec = ProstCodec::<ListWorkspacesResponse, ListWorkspacesRequest>::default();
                Grpc::new(codec).unary(service_fn(list), request).await
            } else {
                let codec = ProstCodec::<PutWorkspaceResponse, PutWorkspaceRequest>::default();
                Grpc::new(codec).unary(service_fn(put), request).await
            })
        })
    }
}

#[tokio::test]
async fn put_keeps_the_parent_if_the_server_ignores_the_filter() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admin = Person::of("admin", listener.local_addr().unwrap());
    let serving = Server::builder().add_service(OldServer);
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));

    let renamed = admin.runs(&["workspace", "put", "w1", "--name", "Payments"]).await;

    assert_eq!(renamed.out, "renamed: w1 (Payments) under team\n", "{renamed:?}");
}
