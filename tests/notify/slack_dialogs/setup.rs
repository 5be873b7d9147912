//! The configuration, and the checks of `[[people]]`.

use approval_client::proto::ApprovalState;
use serde_json::json;
use test_support::{
    edit::{Edit, inline},
    harness::request,
    port::unused_host,
    program::{bare, refuses, run},
    provider::{Provider, SECRET},
    requests::{delete_workspace, for_person},
    server::write_deployment,
};

use super::*;

fn warnings(output: &str) -> Vec<&str> {
    let lines = output.lines().filter_map(|line| line.split_once("policy.toml: line "));
    lines.map(|(_, warning)| warning).filter(|warning| warning.contains("in Slack")).collect()
}

#[tokio::test]
async fn incomplete_entries_are_reported_by_check_serve_and_each_reload() {
    let incomplete = policy().unset("people.2.aliases").set("people.1.principals", inline("[]"));
    let mut site = Site::with(|server, _| server.policy(&incomplete)).await;

    let at_start = site.server.logs("accepting up to").await.join("\n");
    let [without_address, without_entry] = warnings(&at_start)[..] else { panic!("{at_start}") };
    assert!(without_address.contains("slack:U0KIM") && without_address.contains("address"));
    assert!(without_entry.contains("slack:U0DANA") && without_entry.contains("no entry"));

    site.server.signal(Signal::SIGHUP);
    let at_reload = site.server.logs("reloaded the policy").await.join("\n");
    assert_eq!(warnings(&at_reload), warnings(&at_start));

    let config = site.server.file("approval-authority.toml");
    let policy = site.server.file("policy.toml");
    for arguments in [
        &["policy", "check", "--config", config.to_str().unwrap()][..],
        &["policy", "check", policy.to_str().unwrap()],
    ] {
        assert_eq!(warnings(&run(bare(arguments)).await.out), warnings(&at_start));
    }
}

#[tokio::test]
async fn entry_needs_the_pages_principal() {
    let provider = Provider::start().await;
    let sign_on = provider.config(unused_host());
    let mut site = Site::with(|server, _| server.config(&sign_on)).await;
    site.server.write("client-secret", SECRET);
    let id = site.request(delete_workspace("w1")).await;

    let refused = site.review(ALICE, &id).await;
    assert_says(&refused, "signs in elsewhere, which starts with \"corp:\"");
    assert_eq!(refused.controls(), NO_CONTROLS);

    let config = site.server.file("approval-authority.toml");
    let checked = run(bare(&["policy", "check", "--config", config.to_str().unwrap()])).await.out;
    let at_start = site.server.logs("accepting up to").await.join("\n");
    assert_eq!(warnings(&checked).len(), 3, "{checked}");
    assert_eq!(warnings(&checked), warnings(&at_start));

    let principals = inline("['slack:U0ALICE', 'corp:00u1']");
    site.reload(&policy().set("people.0.principals", principals)).await;
    assert_eq!(site.review(ALICE, &id).await.controls(), ALL_CONTROLS);

    let own = site.request(for_person("00u1", delete_workspace("w2"))).await;
    assert_refused(&site.slack.approve(&site.review(ALICE, &own).await).await, "requested for you");
}

#[tokio::test]
async fn jwt_issuer_named_slack_keeps_working_but_not_beside_the_app() {
    let database = Database::new().await;
    let provider = Provider::start().await;
    let issuer =
        provider.config(unused_host()).unset("inbox").must_replace("jwt.corp", "jwt.slack");
    let unlisted = policy().set("people.0.principals", inline("[]"));
    let server = ServerBuilder::new(&database.url).policy(&unlisted).config(&issuer).spawn().await;
    let call = for_person(ALICE, request("w1", "own"));
    let backend = server.caller("backend").await;

    let token = provider.api_token(json!({"sub": ALICE}));
    backend.obtain_approval(&Caller::with_token(server.address, &token).await, call.clone()).await;
    assert_eq!(backend.require_approved(call).await.state(), ApprovalState::Consumed);

    let slack = Slack::start();
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, &(issuer + &slack.auth_section()));
    let error = refuses(dir.path()).await;
    assert!(error.contains("auth.slack and auth.jwt.slack"), "{error}");
}
