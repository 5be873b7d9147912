//! Lists read only a summary of each context, and large requests cannot hide anything behind that.

use approval_display::summary::MAX_FIELDS;
use serde_json::{Value, json};
use test_support::{
    harness::request_with,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
};

const GROUP_PAGE: &str = "/?action=delete_workspace&requester=tokens:backend";

fn fields(count: usize) -> Value {
    (0..count).map(|number| (format!("f{number}"), 0)).collect()
}

#[tokio::test]
async fn select_all_skips_requests_with_too_many_fields() {
    for (count, is_skipped) in [(MAX_FIELDS, false), (MAX_FIELDS + 1, true)] {
        let site = OidcInbox::new().await;
        for workspace in ["w1", "w2", "w3"] {
            site.ask(request_with(workspace, "delete_workspace", fields(count))).await;
        }
        let page = Reader::new(&site, "alice", &["approvers"]).await.read(GROUP_PAGE).await;
        assert_eq!(page.contains("Open to read"), is_skipped, "{page}");
        assert_eq!(page.contains("Select all 3"), !is_skipped, "{page}");
    }
}

#[tokio::test]
async fn row_does_not_call_a_field_beyond_the_limit_missing() {
    let site = OidcInbox::new().await;
    let usual = json!({ "force": false });
    let padded = json!({ "a": fields(MAX_FIELDS), "force": true });
    for (workspace, context) in [("w1", usual.clone()), ("w2", usual), ("w3", padded)] {
        site.ask(request_with(workspace, "delete_workspace", context)).await;
    }
    let page = Reader::new(&site, "alice", &["approvers"]).await.read(GROUP_PAGE).await;
    check(&page, &["Open to read"], &["no force"]);
}

#[tokio::test]
async fn search_covers_long_lists_and_fields_beyond_the_limit() {
    let site = OidcInbox::new().await;
    let body = json!({ "ids": [vec![1; 1_000], { "path": "C:\\Payments" }] }).to_string();
    let context = json!({ "a": fields(MAX_FIELDS), "request": { "body": body } });
    let held =
        site.backend.require_pending(request_with("w1", "delete_workspace", context)).await.id;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/?words=request.body.ids+c:%5Cpayments").await, &[&held], &[]);
    check(&alice.read("/?words=c:%5Corders").await, &[], &[&held]);
}
