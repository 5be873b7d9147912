//! The stop's pages, without a browser.

use approval_client::proto::ApprovalState;
use reqwest::StatusCode;
use test_support::{
    page_reader::{Reader, check},
    requests::{delete_workspace, for_person, ungated},
};

use super::{SAM, active_stops, heading, start, submit, text_of};

#[tokio::test]
async fn first_choice_stops_each_root_of_the_role() {
    let site = start().await;
    let lead = Reader::new(&site, "leila", &["leads"]).await;
    let scope = ["payments and search", "workspaces below", "doesn't cover other workspaces"];
    check(&text_of(&lead.read("/stop").await), &scope, &[]);

    let page = lead.read("/stop/check").await;
    submit(&site, &lead, &page, "it runs wild").await;

    check(&text_of(&page), &scope, &[]);
    let roots = ["payments", "search"].map(|id| (id.to_owned(), String::new()));
    assert_eq!(active_stops(&site).await, roots);
    site.backend.require_not_gated(ungated("legal")).await;
}

#[tokio::test]
async fn preview_links_only_to_requests_that_the_stop_covers() {
    let site = start().await;
    let mut covered = Vec::new();
    for number in 0..12 {
        let workspace = format!("payments-{number}");
        site.process.caller("admin").await.put_workspace(&workspace, "payments").await.unwrap();
        covered.push(site.request(&workspace, "delete_workspace").await);
    }
    let other = site.request("legal", "delete_workspace").await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;

    let page = olga.read("/stop/check?workspace=payments").await;

    let order = ["workspaces below are included", "12 open", "class=\"no solid\"", "Some of what"];
    check(&page, &order, &[&other]);
    let (_, list) = page.split_once("ending-list").unwrap();
    let links: Vec<&str> = list.split_once("</ol>").unwrap().0.split("href=\"").skip(1).collect();
    assert_eq!(links.len(), 10);
    for link in links {
        assert!(covered.iter().any(|id| link.starts_with(&format!("/approvals/{id}"))), "{link}");
    }
}

#[tokio::test]
async fn result_links_to_what_ran_in_the_stops_scope() {
    let site = start().await;
    let alice = site.process.caller("alice").await;
    let mut ids = Vec::new();
    for (person, workspace) in [(SAM, "payments-eu"), ("kim", "payments-eu"), (SAM, "legal")] {
        let call = for_person(person, delete_workspace(workspace));
        ids.push(site.backend.obtain_approval(&alice, call.clone()).await);
        site.backend.require_approved(call).await;
    }
    let open = site.backend.require_pending(for_person(SAM, delete_workspace("payments"))).await;
    let stop = alice.stop("payments", SAM).await.unwrap();
    let olga = Reader::new(&site, "olga", &["on-call"]).await;

    let result = olga.read(&format!("/stopped?stop={stop}")).await;

    let runs = format!("/stop/runs?stop={stop}");
    check(&result, &["was cancelled", &runs], &["will be", "Resume"]);
    check(&olga.read(&runs).await, &[&ids[0]], &[&ids[1], &ids[2], &open.id]);

    alice.resume(&stop).await.unwrap();
    let call = for_person(SAM, delete_workspace("payments-eu"));
    let later = site.backend.obtain_approval(&alice, call.clone()).await;
    site.backend.require_approved(call).await;
    check(&olga.read(&runs).await, &[&ids[0]], &[&later]);
}

#[tokio::test]
async fn banner_has_the_three_widest_and_newest_stops() {
    let site = start().await;
    site.backend.require_pending(for_person(SAM, delete_workspace("payments"))).await;
    let alice = site.process.caller("alice").await;
    for (workspace, requester) in
        [("search", ""), ("", ""), ("legal", ""), ("payments", ""), ("", SAM)]
    {
        alice.stop(workspace, requester).await.unwrap();
    }

    let page = Reader::new(&site, "olga", &["on-call"]).await.read("/insights").await;

    let (banner, _) = page.split_once("<main").unwrap();
    let order = ["Stopped: everything By", "in payments", "in legal", "Show all 5 stops"];
    check(&text_of(banner), &order, &["search", SAM]);
}

#[tokio::test]
async fn only_people_who_may_submit_a_form_get_it() {
    let site = start().await;
    let stop = site.process.caller("alice").await.stop("", "bob").await.unwrap();
    let resume = format!("/resume?stop={stop}");

    for (name, group, may_stop, may_resume) in [
        ("ada", "admins", false, true),
        ("olga", "on-call", true, false),
        ("arjun", "auditors", false, false),
        ("kim", "approvers", true, true),
        // The stop names him.
        ("bob", "approvers", true, false),
    ] {
        let person = Reader::new(&site, name, &[group]).await;

        check(&person.read("/").await, &["href=\"/stops\""], &[]);
        let (status, _) = person.send(person.client.get(site.url("/stop"))).await;
        assert_eq!(status == StatusCode::OK, may_stop, "{name}");
        assert_eq!(
            person.read("/stop/check").await.contains("action=\"/stop\""),
            may_stop,
            "{name}"
        );
        assert_eq!(person.read("/stops").await.contains(&resume), may_resume, "{name}");
        assert_eq!(person.read(&resume).await.contains("action=\"/resume\""), may_resume, "{name}");
    }
}

#[tokio::test]
async fn old_form_does_not_resume_a_new_stop_of_the_same_workspace() {
    let site = start().await;
    let alice = site.process.caller("alice").await;
    let first = alice.stop("payments", "").await.unwrap();
    let admin = Reader::new(&site, "ada", &["admins"]).await;
    let old_tab = admin.read(&format!("/resume?stop={first}")).await;
    alice.resume(&first).await.unwrap();
    alice.stop("payments", "").await.unwrap();

    let (status, page) = submit(&site, &admin, &old_tab, "it is off").await;

    assert_eq!(status, StatusCode::CONFLICT);
    assert_eq!(heading(&page), "Resumed: everything in payments");
    let shown = ["was not recorded", "Other active stops: everything in payments", "it is off"];
    check(&text_of(&page), &shown, &[]);
    assert_eq!(active_stops(&site).await.len(), 1);
}

#[tokio::test]
async fn history_says_who_stopped_a_request_and_why() {
    let site = start().await;
    let id = site.request("payments", "delete_workspace").await;
    let bob = site.process.caller("bob").await;
    bob.stop("payments", "").await.unwrap();
    bob.until_state(&id, ApprovalState::Cancelled).await;
    let auditor = Reader::new(&site, "arjun", &["auditors"]).await;

    let page = auditor.read("/history?state=CANCELLED").await;

    let (_, main) = page.split_once("<main").unwrap();
    check(&text_of(main), &["Stopped or cancelled", "Stopped by bob", "an agent runs wild"], &[]);
}

#[tokio::test]
async fn stop_and_resumption_are_offered_again_after_the_session_has_ended() {
    let site = start().await;
    site.backend.require_pending(for_person(SAM, delete_workspace("payments"))).await;
    let kim = Reader::new(&site, "kim", &["approvers"]).await;
    let preview = kim.read(&format!("/stop/check?requester={SAM}")).await;
    let stop = site.process.caller("alice").await.stop("", SAM).await.unwrap();
    let resumption = kim.read(&format!("/resume?stop={stop}")).await;
    site.database.execute("DELETE FROM approval_authority.sessions").await;

    for (form, verb) in [(preview, "Stop"), (resumption, "Resume")] {
        let (status, page) = submit(&site, &kim, &form, "my text").await;

        assert_eq!(status, StatusCode::UNAUTHORIZED, "{verb}");
        let button = format!(">{verb} {SAM}</button>");
        check(&page, &["Your session has expired", "my text</textarea>", &button], &["Try again"]);
    }
    assert_eq!(active_stops(&site).await, [(String::new(), SAM.to_owned())]);
}
