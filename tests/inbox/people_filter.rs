//! The history's filter by person.

use test_support::{
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    requests::{delete_workspace, for_person},
};

#[tokio::test]
async fn complete_address_means_one_person_and_other_text_a_part() {
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    for (person, workspace) in [("ann@corp.example", "first"), ("joann@corp.example", "second")] {
        let call = for_person(person, delete_workspace(workspace));
        bob.approve(&site.backend.require_pending(call).await.id).await;
    }
    let reader = Reader::new(&site, "carol", &["approvers"]).await;
    let hint = "every name that contains";

    for path in ["/history", "/history.csv"] {
        let rows = reader.read(&format!("{path}?person=ann@corp.example")).await;
        check(&rows, &["first"], &["joann", hint]);
    }
    check(&reader.read("/history?person=ann").await, &[hint, "joann", "first"], &[]);
}

#[tokio::test]
async fn lifted_denial_is_listed_for_whoever_lifted_it() {
    let site = OidcInbox::new().await;
    let id = site.request("w1", "delete_workspace").await;
    site.process.caller("bob").await.deny(&id).await;
    site.process.caller("alice").await.lift(&id).await.unwrap();
    let reader = Reader::new(&site, "carol", &["approvers"]).await;

    let page = reader.read("/history?person=tokens:alice").await;

    check(&page, &[&id, "Denied", "bob", ", lifted by", "alice"], &[]);
}
