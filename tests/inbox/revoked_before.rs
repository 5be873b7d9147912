//! The warning that the same operation was revoked or stopped before.

use approval_api::{digest::RequestHash, names::Namespace};
use approval_client::proto::{ApprovalState, NoticeKind, Outcome};
use approval_core::approval::{Decision, history::EndingKind};
use approval_display::short_id;
use serde_json::json;
use test_support::{
    fixture::Fixture,
    harness::{Caller, request, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    requests::{for_person, in_namespace},
    samples::series::{execute, held},
    server::ACTIONS,
    service::{Service, call, call_under, principal, revocation},
};

use super::{earlier::views, parameters::show};

const REASON: &str = "includes patients who opted out";

async fn is_warned(reader: &Caller, id: &str, kind: NoticeKind) -> bool {
    let view = reader.get(id).await.unwrap().reader_view.unwrap();
    view.notices.iter().any(|notice| notice.kind() == kind && notice.warning)
}

#[tokio::test]
async fn page_and_show_have_the_links_and_the_reason_but_the_list_does_not() {
    let site = OidcInbox::with_policy("[actions.mail]").await;
    let bob = site.process.caller("bob").await;
    let ran = execute(&site.backend, &bob, request("w1", "mail")).await;
    let revoked = held(&site.backend, request("w1", "mail")).await;
    bob.approve(&revoked).await;
    bob.revoke(&revoked, REASON).await.unwrap();

    let again = held(&site.backend, request("w1", "mail")).await;
    for view in views(&site, &again).await {
        check(&view, &["An approver revoked", &revoked, "already ran", &ran], &[]);
        check(&view, &[REASON], &[]);
    }
    check(&show(&site, &[short_id(&again)]).await, &[REASON], &[]);
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/").await, &["Revoked before"], &[REASON]);
    let list =
        Person::of("alice", site.process.address).runs(&["list", "--state", "pending"]).await;
    check(&list.out, &["An approver revoked"], &[REASON]);

    let own = site.backend.get(&again).await.unwrap().reader_view.unwrap();
    assert!(own.notices.is_empty() && own.compared_approval_id.is_empty(), "{own:?}");
}

#[tokio::test]
async fn requester_cannot_end_the_warning_but_a_newly_approved_run_does() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let call = || request("w1", "delete_workspace");
    alice.approve(&held(&backend, for_person("sam", call())).await).await;
    alice.revoke(&held(&backend, call()).await, REASON).await.unwrap();

    let with_older_approval = backend.ask(for_person("sam", call())).await.unwrap();
    assert_eq!(with_older_approval.outcome(), Outcome::Approved);
    let unused = alice.approve(&held(&backend, call()).await).await;
    backend.withdraw(&unused.id).await.unwrap();
    let again = held(&server.caller("backend-2").await, call()).await;
    assert!(is_warned(&alice, &again, NoticeKind::RevokedBefore).await);

    execute(&backend, &alice, call()).await;
    // A withdrawal starts no warning.
    backend.withdraw(&held(&backend, call()).await).await.unwrap();
    assert!(!is_warned(&alice, &again, NoticeKind::RevokedBefore).await);
}

#[tokio::test]
async fn warning_is_for_one_operation_of_one_tenant_until_it_is_erased() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let call = |rows: u32| request_with("w1", "delete_workspace", json!({ "rows": rows }));
    let revoked = alice.revoke(&held(&backend, call(1)).await, REASON).await.unwrap();
    let kind = NoticeKind::RevokedBefore;
    assert!(!is_warned(&alice, &held(&backend, call(2)).await, kind).await);
    let of_acme = held(&backend, in_namespace("acme", call(1))).await;
    assert_eq!(alice.in_namespace("acme").get(&of_acme).await.unwrap().notices(), []);

    let again = held(&backend, call(1)).await;
    assert!(is_warned(&alice, &again, kind).await);
    let namespace = Namespace::default_namespace();
    database.owners_store().erase(&namespace, revoked.id.parse().unwrap()).await.unwrap().unwrap();
    assert!(!is_warned(&alice, &again, kind).await);
}

#[tokio::test]
async fn subtrees_approver_is_warned_of_a_stop_above_without_its_reason() {
    let Fixture { server, backend, alice, admin, .. } = Fixture::new().await;
    admin.put_workspace("root", "").await.unwrap();
    admin.put_workspace("tree", "root").await.unwrap();
    let call = || request("tree", "delete_workspace");
    alice.revoke(&held(&backend, call()).await, REASON).await.unwrap();
    let stopped = held(&backend, call()).await;
    let stop = alice.stop("root", "").await.unwrap();
    alice.until_state(&stopped, ApprovalState::Cancelled).await;
    alice.resume(&stop).await.unwrap();

    let again = held(&backend, call()).await;
    let lead = server.caller("tree-approver").await;
    for (reader, stop_reason) in [(alice, "an agent runs wild"), (lead, "")] {
        assert!(is_warned(&reader, &again, NoticeKind::StoppedBefore).await);
        let earlier = reader.get(&again).await.unwrap().reader_view.unwrap().notices;
        let reasons: Vec<&str> = earlier.iter().map(|notice| notice.quote.as_str()).collect();
        assert_eq!(reasons, [stop_reason, REASON]);
        let view = reader.get(&stopped).await.unwrap().reader_view.unwrap();
        assert_eq!(view.stop.unwrap().reason, stop_reason);
    }
}

#[tokio::test]
async fn variants_of_a_proxied_request_share_the_warning_until_exactly_that_request_runs() {
    let service = Service::new().await;
    let denial_hash: RequestHash = call().operation.request_hash;
    let variant = |number: u32| {
        let mut call =
            call_under(ACTIONS, "delete_workspace", &json!({ "header": number }).to_string());
        call.operation.denial_hash = denial_hash;
        call
    };
    service.command(service.hold(variant(1)).await, revocation("alice")).await.unwrap();
    let namespace = Namespace::default_namespace();
    let id = service.hold(variant(2)).await;
    let again = service.store.approval(&namespace, id).await.unwrap().unwrap();
    let assert_endings = async |expected: &[EndingKind]| {
        let history = service.store.history(&namespace, &[&again.request], 200).await.unwrap();
        let kinds: Vec<EndingKind> = history[&id].iter().map(|ending| ending.kind).collect();
        assert_eq!(kinds, expected);
    };
    assert_endings(&[EndingKind::Revoked]).await;

    let dry_run = variant(3);
    service.decide(service.hold(dry_run.clone()).await, Decision::Approve).await.unwrap();
    service.require(dry_run).await.unwrap();
    assert_endings(&[EndingKind::Revoked, EndingKind::VariantRan]).await;

    let mut exact = variant(2);
    exact.operation.requested_by = principal("backend-2");
    service.decide(service.hold(exact.clone()).await, Decision::Approve).await.unwrap();
    service.require(exact).await.unwrap();
    assert_endings(&[EndingKind::Ran, EndingKind::VariantRan, EndingKind::ActionRevoked]).await;
}
