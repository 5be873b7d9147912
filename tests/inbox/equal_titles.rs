//! Requests with one title can be told apart, also with a screen reader.

use serde_json::{Value, json};
use test_support::{
    harness::request_with,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
};

const GROUP_PAGE: &str = "/?action=migrate&requester=tokens:backend";

/// A site with a pending migration for each context.
async fn with_migrations(contexts: impl IntoIterator<Item = Value>) -> OidcInbox {
    let site = OidcInbox::with_policy("[actions.migrate]").await;
    for context in contexts {
        site.backend.require_pending(request_with("w1", "migrate", context)).await;
    }
    site
}

fn three_tables_and_a_dry_run() -> [Value; 4] {
    [
        json!({ "table": "invoices" }),
        json!({ "table": "orders" }),
        json!({ "table": "users" }),
        json!({ "table": "users", "dry_run": true }),
    ]
}

/// The labels of a page's checkboxes, sorted.
async fn checkbox_labels(site: &OidcInbox, path: &str) -> Vec<String> {
    let page = Reader::new(site, "alice", &["approvers"]).await.read(path).await;
    let mut labels = Vec::new();
    for rest in page.split("aria-label=\"Select: ").skip(1) {
        labels.push(rest.split_once('"').unwrap().0.to_owned());
    }
    labels.sort();
    labels
}

#[tokio::test]
async fn list_names_the_field_that_tells_most_requests_apart() {
    let site = with_migrations(three_tables_and_a_dry_run()).await;

    let pending = Person::of("alice", site.process.address).runs(&["pending"]).await.out;

    for table in ["invoices", "orders", "users"] {
        check(
            &pending,
            &[&format!("differs by table: {table} (1 more difference)")],
            &["missing dry_run"],
        );
    }
}

#[tokio::test]
async fn checkboxes_of_a_group_are_labelled_with_all_that_differs() {
    let site = with_migrations(three_tables_and_a_dry_run()).await;

    let expected = [
        "Migrate in w1, dry_run true, table users",
        "Migrate in w1, table invoices",
        "Migrate in w1, table orders",
        "Migrate in w1, table users",
    ];
    assert_eq!(checkbox_labels(&site, GROUP_PAGE).await, expected);
}

#[tokio::test]
async fn checkboxes_of_requests_that_are_too_long_for_a_row_have_an_excerpt() {
    let tables = ["invoices", "orders", "users"];
    let contexts = tables.map(|table| json!({ "sql": format!("BEGIN;\nDROP TABLE {table};") }));
    let site = with_migrations(contexts).await;

    let expected = tables.map(|table| format!("Migrate in w1, sql: …| DROP TABLE {table};"));
    assert_eq!(checkbox_labels(&site, GROUP_PAGE).await, expected);
}

#[tokio::test]
async fn checkboxes_of_the_inbox_are_labelled_with_the_difference() {
    let tables = ["orders", "users"];
    let site = with_migrations(tables.map(|table| json!({ "table": table }))).await;

    let expected =
        tables.map(|table| format!("Migrate in w1, table: {table}, requested by tokens:backend"));
    assert_eq!(checkbox_labels(&site, "/").await, expected);
}
