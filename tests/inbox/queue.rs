//! An approver works through more than one page of requests, while others decide too.

use std::collections::HashSet;

use approval_client::proto::{Approval, ApprovalState};
use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    fixture::Fixture,
    harness::{Caller, request},
    oidc_inbox::OidcInbox,
    page_reader::check,
    requests::{delete_workspace, for_person},
    rng::seeded_rng,
    site::Site,
};

use super::sidebar::{html, request_separately};

const SEVERE_ACTION: &str = "[actions.wipe]\nseverity = 'high'";

/// The ids of the requests that some links lead to.
async fn linked_ids(browser: &mut Browser, selector: &str) -> Vec<String> {
    let script = format!(
        "return await page.locator('{selector}')
            .evaluateAll((links) => links.map((link) => link.pathname.split('/').at(-1)))"
    );
    serde_json::from_value(browser.run(&script).await).unwrap()
}

async fn press_key(browser: &mut Browser, key: char, expected_id: &str) {
    let script =
        format!("await page.keyboard.press('{key}'); await page.waitForURL('**/{expected_id}')");
    browser.run(&script).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn next_page_starts_after_the_last_row_even_if_that_was_decided() {
    let site = OidcInbox::new().await;
    let ids = request_separately(&site.backend, "delete_workspace", 55).await;
    let mut phone = Browser::new(PHONE).await;
    site.log_in(&mut phone, "alice", "/").await;

    let bob = site.process.caller("bob").await;
    bob.approve(&ids[0]).await;
    bob.deny(&ids[20]).await;
    bob.approve(&ids[49]).await;
    phone.press("link", "Next page").await;

    phone.see("Page 2 of 2").await;
    assert_eq!(linked_ids(&mut phone, ".requests a").await, ids[50..]);
    phone.press("link", "Previous page").await;
    phone.see("Page 1 of 2").await;
    assert_eq!(linked_ids(&mut phone, ".requests a").await[0], ids[1]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn selection_warns_before_the_page_is_turned() {
    let site = OidcInbox::new().await;
    request_separately(&site.backend, "delete_workspace", 52).await;
    let mut phone = Browser::with((320, 640), json!({ "javaScriptEnabled": false })).await;
    site.log_in(&mut phone, "alice", "/").await;
    let warning = "Turning the page clears your selection";
    check(&phone.text().await, &["Next page"], &[warning]);

    phone.run("for (const row of [0, 1]) await page.getByRole('checkbox').nth(row).check()").await;
    phone.run("await page.getByRole('link', { name: 'Next page' }).focus()").await;

    check(&phone.text_on_screen().await, &["Review together", warning, "Next page"], &[]);
    phone.picture("queue-selection").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn next_request_follows_the_list_and_returns_to_the_first_at_its_end() {
    let site = OidcInbox::with_policy(SEVERE_ACTION).await;
    let left_for_later = site.request("production", "wipe").await;
    let ids = request_separately(&site.backend, "delete_workspace", 54).await;
    let mut phone = Browser::new(PHONE).await;
    site.log_in(&mut phone, "alice", &format!("/approvals/{}", ids[52])).await;

    // The approval expires within an hour, which is before all the pending requests.
    phone.press("button", "Approve once").await;
    phone.see("54 to review, with 1 of high severity above it").await;
    phone.picture("queue-next").await;
    assert_eq!(linked_ids(&mut phone, ".next a").await, [ids[53].as_str()]);

    phone.press("link", "Next request").await;
    phone.start_denial("Still in use").await;
    phone.run("await page.locator('.deny button[value=deny]').click()").await;
    phone.see("53 to review").await;
    assert_eq!(linked_ids(&mut phone, ".next a").await, [left_for_later]);
}

#[tokio::test]
async fn next_request_stays_in_a_group_and_then_follows_its_row() {
    let fixture = Fixture::start_with(|server| server.inbox()).await;
    let site = Site::of(&fixture).await;
    let mut requests = Vec::new();
    for (number, person) in ["ann", "ci", "bea", "cem", "ci", "ci", "ci"].iter().enumerate() {
        let call = for_person(person, delete_workspace(&format!("w{number}")));
        requests.push(fixture.backend.require_pending(call).await);
    }

    for (decided, expected) in [(&[5][..], 6), (&[6], 2), (&[2, 4], 3)] {
        let fields = decided.iter().map(|&index| {
            format!("approval={}+{}&", requests[index].id, requests[index].request_hash)
        });
        let form = fields.collect::<String>() + "decision=approve";
        let response = site.send("alice", "/decide", Some(&form)).await;
        let page = html(&site, response.headers()["location"].to_str().unwrap()).await;

        let (_, next) = page.split_once("class=\"next\"").unwrap();
        check(next.split_once("</nav>").unwrap().0, &[&requests[expected].id], &[]);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn list_beside_a_request_of_the_second_page_has_its_neighbours() {
    let site = OidcInbox::with_policy(SEVERE_ACTION).await;
    let ids = request_separately(&site.backend, "delete_workspace", 60).await;
    site.request("production", "wipe").await;
    let mut desktop = Browser::new(DESKTOP).await;

    site.log_in(&mut desktop, "alice", &format!("/approvals/{}", ids[55])).await;

    let above = "Not listed above: 11 more, including 1 of high severity.";
    check(&desktop.text_on_screen().await, &[above, "w54", "w55", "w56"], &[]);
    desktop.picture("queue-neighbours").await;
    desktop.check().await;
    press_key(&mut desktop, 'j', &ids[56]).await;

    desktop.press("button", "Approve once").await;
    desktop.see("Next request").await;
    desktop.run("await page.waitForLoadState()").await;
    press_key(&mut desktop, 'j', &ids[57]).await;
    press_key(&mut desktop, 'k', &ids[55]).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn search_finds_what_a_phone_has_typed() {
    let site = OidcInbox::new().await;
    let mut ids = Vec::new();
    for (person, workspace) in [("O'Brien", "w1"), ("O’Neill", "w2"), ("kim", "w--3")] {
        let call = for_person(person, delete_workspace(workspace));
        ids.push(site.backend.require_pending(call).await.id);
    }
    let mut phone = Browser::new(PHONE).await;
    site.log_in(&mut phone, "alice", "/").await;

    for (query, id) in [
        ("words=O’Brien", &ids[0]),
        ("person=O’Brien", &ids[0]),
        ("words=O'Neill", &ids[1]),
        ("words=w—3", &ids[2]),
    ] {
        phone.open(&site.url(&format!("/?{query}"))).await;
        assert_eq!(linked_ids(&mut phone, ".requests a").await, [id.as_str()], "{query}");
    }
}

/// Makes requests for random people, so that some form groups. Some need two approvals.
async fn request_randomly(backend: &Caller, rng: &mut Rng, count: usize) -> Vec<Approval> {
    let mut calls = Vec::new();
    for _ in 0..count {
        let action = rng.choice(["delete_workspace", "org_token_mint"]).unwrap();
        let call = request(&format!("w{}", rng.u64(..)), action);
        calls.push(backend.require_pending(for_person(&format!("agent-{}", rng.u8(..50)), call)));
    }
    join_all(calls).await
}

/// Whether a page has the row of a request, or that of its group.
fn has_row(page: &str, request: &Approval) -> bool {
    let Approval { action, on_behalf_of, .. } = request;
    let group =
        format!("?action={action}&requester=tokens%3Abackend&on_behalf_of={on_behalf_of}\"");
    let mine = page.split_once("Waiting for others").map_or(page, |(mine, _)| mine);
    mine.contains(&request.id) || mine.contains(&group)
}

#[tokio::test]
async fn paging_skips_no_request_whatever_is_decided_or_requested_meanwhile() {
    let mut rng = seeded_rng();
    let fixture = Fixture::start_with(|server| server.inbox()).await;
    let site = Site::of(&fixture).await;
    let mut waiting = Vec::new();

    for _ in 0..5 {
        waiting.extend(request_randomly(&fixture.backend, &mut rng, 160 - waiting.len()).await);
        let mut seen = HashSet::new();
        let mut page = html(&site, "/").await;
        check(&page, &["Next page"], &[]);

        loop {
            let shown = waiting.iter().filter(|request| has_row(&page, request));
            seen.extend(shown.map(|request| request.id.clone()));
            let Some((_, link)) = page.split_once("rel=\"next\" href=\"") else { break };

            for _ in 0..rng.usize(..15) {
                let index = rng.usize(..waiting.len());
                let id = &waiting[index].id;
                let still_waits = match rng.u8(..3) {
                    0 => fixture.bob.deny(id).await.state() == ApprovalState::Pending,
                    1 => fixture.bob.approve(id).await.state() == ApprovalState::Pending,
                    _ => {
                        fixture.alice.approve(id).await;
                        false
                    }
                };
                if !still_waits {
                    waiting.remove(index);
                }
            }
            let arrivals = rng.usize(..=(160 - waiting.len()).min(8));
            waiting.extend(request_randomly(&fixture.backend, &mut rng, arrivals).await);
            page = html(&site, link.split_once('"').unwrap().0).await;
        }

        let skipped: Vec<_> = waiting.iter().filter(|one| !seen.contains(&one.id)).collect();
        assert!(skipped.is_empty(), "{skipped:#?}");
    }
}
