//! Reading a request that is compared with those that approvers sent back before it.

use std::path::Path;

use approval_api::digest::Context;
use approval_client::proto::{
    DecideRequest, Decision, GetApprovalRequest, RequireApprovalRequest, context::object,
};
use futures_util::{StreamExt, stream};
use serde_json::json;

use crate::{
    bench::{
        Bench, Caller, Deployment,
        contexts::{self, Generator},
        inbox::Inbox,
        table::Row,
    },
    terminal,
    timing::median_ms,
};

const INTERFACES: [&str; 3] = ["`GetApproval`", "the page", "`show`"];

pub async fn measure(program: &Path) -> Vec<Row> {
    let mut deployment = Deployment::default();
    let inbox = Inbox::add_to(&mut deployment);
    let bench = Bench::deploy(program, &deployment).await;
    inbox.sign_in(&bench).await;

    let cases: [(&str, Generator, usize); 2] = [
        ("small requests", |number| json!({ "table": format!("orders_{number}") }), 1_000),
        ("requests of 60 KB", contexts::manifests, 20),
    ];
    let mut rows = Vec::new();
    for (kind, context, count) in cases {
        let few = read_after_questions(&bench, &inbox, &format!("one-{count}"), context, 1).await;
        let many =
            read_after_questions(&bench, &inbox, &format!("all-{count}"), context, count).await;
        for (index, interface) in INTERFACES.iter().enumerate() {
            let work = format!("{interface} after questions about {count} {kind} / about one");
            rows.push(Row::ratio(&work, many[index], few[index], "ms"));
        }
    }
    rows
}

/// The milliseconds for each of the [`INTERFACES`], in a new namespace.
async fn read_after_questions(
    bench: &Bench,
    inbox: &Inbox,
    namespace: &str,
    context: Generator,
    count: usize,
) -> [f64; 3] {
    let backend = bench.caller("backend").await;
    let mut alice = bench.caller("alice").await;
    let questions = stream::iter(0..count).map(async |number| {
        let question = DecideRequest {
            namespace: namespace.to_owned(),
            approval_id: ask(&backend, namespace, context, number).await,
            decision: Decision::Deny.into(),
            reason: "Is there a backup?".to_owned(),
            allow_retry: true,
            ..Default::default()
        };
        alice.0.clone().decide(question).await.unwrap();
    });
    questions.buffer_unordered(16).count().await;

    let id = ask(&backend, namespace, context, count).await;
    let get = GetApprovalRequest { namespace: namespace.to_owned(), approval_id: id.clone() };
    let path = format!("/approvals/{id}?namespace={namespace}");
    let show = ["show", &id, "--namespace", namespace];
    [
        median_ms(async || drop(alice.0.get_approval(get.clone()).await.unwrap())).await,
        median_ms(async || drop(inbox.text(&path).await)).await,
        median_ms(async || drop(terminal::run(bench, &show).await)).await,
    ]
}

async fn ask(backend: &Caller, namespace: &str, context: Generator, number: usize) -> String {
    let context = Context::new(context(number).as_object().unwrap().clone()).unwrap();
    let call = RequireApprovalRequest {
        namespace: namespace.to_owned(),
        workspace_id: format!("w{number}"),
        action: "delete_workspace".to_owned(),
        context: Some(object(&context).unwrap()),
        ..Default::default()
    };
    backend.0.clone().require_approval(call).await.unwrap().into_inner().approval.unwrap().id
}
