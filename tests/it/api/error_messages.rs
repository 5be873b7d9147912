//! Errors reach generated clients and grpcurl, and say enough to correct the call.

use approval_client::proto::StopRequest;
use tonic::{Code, transport::Endpoint};

use crate::{
    fixture::Fixture,
    harness::{Caller, refusal, request},
};

#[tokio::test]
async fn longest_stop_reason_fits_the_usual_limit_of_trailers() {
    let Fixture { server, mut alice, .. } = Fixture::new().await;
    let stop = StopRequest { reason: "止".repeat(2_000), ..Default::default() };
    alice.approvals.stop(stop).await.unwrap();

    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let channel = endpoint.http2_max_header_list_size(8 * 1024).connect().await.unwrap();
    let backend = Caller::over(channel, "Bearer backend-token-for-tests".parse().ok());
    let refused = backend.ask(request("w1", "delete_workspace")).await.unwrap_err();
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED".to_owned()));
    let message = refused.message();
    assert!(message.len() <= 1_000 && message.ends_with("止止…"), "{message}");
}
