//! A form submits what the person sees and chose: these requests, this decision, under this name.

mod back;
mod firefox;
mod flags;
mod refusals;
mod results;
mod sequences;
mod tab;
mod typing;

use std::collections::{BTreeMap, BTreeSet};

use approval_client::proto::{Decision, ListApprovalsRequest};
use test_support::oidc_inbox::OidcInbox;

const POLICY: &str = "[actions.wipe]\npending_ttl = '12h'";

const GROUP: &str = "/?action=wipe&requester=tokens:backend";

/// Requests to wipe `preview-1001` and the following workspaces.
async fn request_previews(site: &OidcInbox, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 1..=count {
        ids.push(site.request(&format!("preview-{}", 1000 + number), "wipe").await);
    }
    ids
}

fn set(ids: &[String]) -> BTreeSet<String> {
    ids.iter().cloned().collect()
}

/// The verdicts that anybody has given on the page, by the id of their request.
async fn verdicts(site: &OidcInbox) -> BTreeMap<String, Decision> {
    let mut found = BTreeMap::new();
    let request = ListApprovalsRequest { page_size: 500, ..Default::default() };
    for approval in site.process.caller("viewer").await.list(request).await.unwrap().approvals {
        for verdict in approval.verdicts.iter().filter(|it| it.approver.starts_with("corp:")) {
            found.insert(approval.id.clone(), verdict.decision());
        }
    }
    found
}

fn all(decision: Decision, ids: &[String]) -> BTreeMap<String, Decision> {
    ids.iter().map(|id| (id.clone(), decision)).collect()
}
