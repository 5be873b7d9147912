//! A principal's stops and resumptions queue behind each other, and not ahead of other principals'.

use approval_api::names::{Namespace, Text};
use approval_service::{
    extension::auth::{Caller, Rpc, SignIn},
    proto::fields::FieldParser,
    rpc::{ApprovalService, stop::NewStop},
};
use futures_util::{FutureExt, StreamExt, stream::FuturesOrdered};
use jiff::Timestamp;
use test_support::{database::Database, server::bare_server, service::principal};

async fn approver(sign_in: &SignIn, subject: &str) -> Caller {
    let token = format!("{subject}-token-for-tests");
    sign_in.holder_of(&token, Timestamp::now()).await.unwrap().into_calling(Rpc::Stop)
}

/// Calls the service as the page does. The stop has joined the queue when this first waits.
async fn stop(service: &ApprovalService, approver: &Caller, requester: String) {
    let namespace = Some(Namespace::default_namespace());
    let stop = FieldParser::run(|fields| NewStop::parse(fields, namespace, "tree", &requester));
    service.create_stop(approver, stop.unwrap(), Text::parse("a leak").unwrap()).await.unwrap();
}

#[tokio::test]
async fn stop_waits_for_only_one_of_another_principals_stops() {
    let database = Database::new().await;
    let (server, sign_in) = bare_server(&database.url).await;
    let service = server.approvals();
    let lead = approver(&sign_in, "tree-approver").await;
    let alice = approver(&sign_in, "alice").await;

    let mut calls = FuturesOrdered::new();
    for number in 0..20 {
        calls.push_back(stop(&service, &lead, format!("agent-{number}")));
    }
    calls.push_back(stop(&service, &alice, String::new()));
    tokio::task::unconstrained(calls.count()).await;

    let alices_revision =
        "SELECT revision FROM approval_authority.events WHERE actor = 'tokens:alice'";
    assert_eq!(database.count(alices_revision).await, 2);
}

#[tokio::test]
async fn stop_in_progress_does_not_delay_the_same_principals_stop_of_another_tenant() {
    let store = Database::new().await.store();
    let platform = principal("platform");
    let acme = Namespace::parse("acme").unwrap();
    let globex = Namespace::parse("globex").unwrap();

    let _in_progress = store.stop_permits(&platform, &acme).await;

    assert!(store.stop_permits(&platform, &globex).now_or_never().is_some());
}
