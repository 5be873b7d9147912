//! A program's verdict in receipts, exports and audits, before and after an erasure.

use test_support::{
    program::Person,
    samples::reviews::{staging, tables_for_stranger},
    server::policy_text,
};

use super::{SigningDeployment, limits::erase};

#[tokio::test]
#[ignore = "slow"]
async fn mark_of_a_reviewer_survives_erasure() {
    let site = SigningDeployment::new().await;
    let server = site.server_with(&(policy_text() + &tables_for_stranger())).await;
    let backend = server.caller("backend").await;
    let id = backend.obtain_approval(&server.caller("stranger").await, staging("w1", "a")).await;
    backend.require_approved(staging("w1", "a")).await;
    let tree = site.until_signed().await;

    let written = site.run(&["receipt", &id, "--output", "receipt.json"]).await;
    assert!(written.status.success(), "{written:?}");
    let checked = site.verify(&["receipt.json", "--key", &site.key]).await;
    let text = String::from_utf8(checked.stdout).unwrap();
    assert!(text.contains("a program may decide it"), "{text}");
    assert!(text.contains("decided by a program"), "{text}");

    assert_eq!(erase(&site, &id).await.0, Some(0));

    let erased = server.caller("viewer").await.get(&id).await.unwrap();
    assert!(erased.erase_time.is_some() && erased.reviewable && erased.verdicts[0].by_reviewer);
    let viewer = Person::of("viewer", server.address);
    let shown = viewer.runs(&["show", &id]).await;
    assert!(shown.out.contains("a program"), "{shown:?}");
    let export = viewer.runs(&["list", "--output", "csv"]).await;
    assert!(export.out.trim_end().ends_with("\"true\""), "{export:?}");
    site.audit(&site.database.store(), &tree).await.unwrap();
}
