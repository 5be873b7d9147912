//! A session keeps the names from its login, to recognise the person behind an opaque subject.

use serde_json::json;

use super::{
    OidcInbox,
    reading::{Reader, check},
};
use crate::requests::{delete_workspace, for_person};

#[tokio::test]
async fn address_from_the_userinfo_prevents_a_self_approval() {
    let site = OidcInbox::new().await;
    let own = site.backend.require_pending(for_person("sam", delete_workspace("w1"))).await.id;
    let other = site.backend.require_pending(for_person("kim", delete_workspace("w2"))).await.id;
    // A name that Sam has chosen doesn't take the place of his address.
    *site.provider.forged.lock() = json!({ "preferred_username": "zorro" });
    *site.provider.userinfo.lock() = json!({ "sub": "00u1", "email": "sam@example.com" });

    let sam = Reader::new(&site, "00u1", &["approvers"]).await;

    let page = sam.read(&format!("/approvals/{own}")).await;
    check(&page, &["requested for you", "list you both"], &["Approve once", "sam@example.com"]);
    let page = sam.read(&format!("/approvals/{other}")).await;
    check(&page, &["Approve once"], &["sam@example.com"]);
}
