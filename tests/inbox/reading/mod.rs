//! The texts of the pages. The tests fetch them without a browser, to be faster.

use approval_client::proto::{ApprovalState, Outcome, RequireApprovalRequest};
use futures_util::future::join_all;
use jiff::{Timestamp, ToSpan, tz::TimeZone};
use reqwest::{StatusCode, header};
use serde_json::json;
use test_support::{
    edit::Edit,
    evidence::{config_with_key_in, new_key},
    harness::{context, id, request, request_with},
    notify::{Endpoint, until_followed},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    receiver::Receiver,
    requests::{for_person, in_namespace},
    server::ACTIONS,
};

mod receipts;

/// The ids of the requests that "Select all" ticks on a group's page.
pub fn routine_ids(page: &str) -> Vec<&str> {
    let rows = page.split("class=\"is-routine\"").skip(1);
    rows.filter_map(|row| Some(row.split_once("value=\"")?.1.split_once(' ')?.0)).collect()
}

#[tokio::test]
async fn group_shows_its_first_commands() {
    let rule = "
        [actions.run]
        title = 'Run {command} on {workspace}'
        fields.command = 'string'
";
    let site = OidcInbox::with_policy(rule).await;
    for command in ["one", "two", "<b>three", "four"] {
        site.ask(request_with("w1", "run", json!({ "command": command }))).await;
    }

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/").await;
    check(
        &page,
        &["4 requests from", "<bdi>one</bdi>", "<bdi>two</bdi>", "three</bdi>"],
        &["<bdi>four", "<b>three"],
    );
}

#[tokio::test]
async fn page_warns_of_grpc_content_that_it_cannot_show() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    for (unknown, warning) in
        [("the message", "has no descriptors"), ("field 7 of A", "Part of the gRPC message")]
    {
        let context = json!({ "request": { "not_in_descriptors": [unknown] } });
        let held =
            site.backend.require_pending(request_with("w1", "delete_workspace", context)).await;
        let page = alice.read(&format!("/approvals/{}", held.id)).await;
        check(&page, &[warning], &[]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn long_list_is_sorted_by_expiry_and_a_truncated_selection_is_reported() {
    let site = OidcInbox::new().await;
    let oldest = site.request("oldest", "delete_workspace").await;
    let others = join_all(
        (0..100).map(async |number| site.request(&format!("w{number}"), "delete_workspace").await),
    );
    let others = others.await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let page = alice.read("/").await;
    let group = "101 requests from <bdi>backend</bdi>";
    check(&page, &["101 requests to review", group, "oldest", "Unlike the rest"], &["<bdi>w1"]);

    let (_, link) = page.split_once("<a href=\"/?action").unwrap();
    let (link, _) = link.split_once('"').unwrap();
    let page = alice.read(&format!("/?action{}", link.replace("&#38;", "&"))).await;
    check(&page, &["Delete workspace <bdi>oldest", "Delete workspace <bdi>w"], &[]);

    let selected =
        |ids: &[String]| format!("/review?approval={oldest}&approval={}", ids.join("&approval="));
    let page = alice.read(&selected(&others[..20])).await;
    let notice = "You can review 20 requests at a time. Left in your inbox: 1.";
    check(&page, &["Review 20 requests", notice], &[]);
    check(&alice.read(&selected(&others[..19])).await, &["Review 20 requests"], &["at a time"]);
}

#[tokio::test]
async fn line_breaks_are_kept_and_a_repeated_request_shows_the_earlier_run() {
    let site = OidcInbox::new().await;
    let text = |text: &str| prost_types::Value::from(text.to_owned());
    let steps: Vec<_> = (1..=12).map(|step| text(&format!("{step}. {}", "x".repeat(9)))).collect();
    let fields = [
        ("sql".to_owned(), text("DELETE FROM a\n    WHERE id = 1")),
        ("steps".to_owned(), steps.into()),
    ];
    let asked = RequireApprovalRequest {
        context: Some(prost_types::Struct { fields: fields.into() }.into()),
        reason: "l'été\u{a0}: ⚠\u{fe0f}\n  - first".to_owned(),
        on_behalf_of: "CORP\\sam".to_owned(),
        ..request("w1", "delete_workspace")
    };
    let first = site.backend.require_outcome(asked.clone(), Outcome::Pending).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read(&format!("/approvals/{}", id(&first))).await;
    let shown = [
        "<strong><bdi>backend</bdi> for <bdi>CORP\\sam</bdi></strong>",
        "l&#39;été\u{a0}: ⚠\u{fe0f}\n  - first",
        ">DELETE FROM a<",
        ">    WHERE id = 1<",
        "steps",
        ">12. xxxxxxxxx<",
    ];
    check(&page, &shown, &["already ran"]);

    site.process.caller("bob").await.approve(&id(&first)).await;
    site.backend.require_approved(asked.clone()).await;
    let again = site.backend.ask(asked).await.unwrap();
    let page = alice.read(&format!("/approvals/{}", id(&again))).await;
    check(&page, &["This operation already ran at", "No result was reported"], &[]);
}

#[tokio::test]
async fn database_error_is_not_shown_as_a_missing_role_or_a_refusal() {
    let only_acme = r#"
        [[bindings]]
        role = "approver"
        principals = ["corp:carol", "corp:alice"]
        namespaces = ["acme"]
        workspaces = ["*"]
        actions = ["*"]
"#;
    let site = OidcInbox::with_policy(only_acme).await;
    let elsewhere = in_namespace("acme", request("w1", "delete_workspace"));
    site.ask(elsewhere).await;
    let mut chosen = form_urlencoded::Serializer::new("decision=approve".to_owned());
    let mut ids = Vec::new();
    for workspace in ["w1", "w2"] {
        let approval = site.backend.require(workspace, "delete_workspace").await.approval;
        let approval = approval.unwrap();
        chosen.append_pair("approval", &format!("{} {}", approval.id, approval.request_hash));
        ids.push(approval.id);
    }
    let carol = Reader::new(&site, "carol", &[]).await;
    let (status, _) = carol.send(carol.client.get(site.url("/"))).await;
    assert_eq!(status, StatusCode::SEE_OTHER, "to the organisation where she has a role");

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let database = site.database.connect().await;
    let hide = "ALTER TABLE approval_authority.workspaces RENAME COLUMN display_name TO hidden";
    database.batch_execute(hide).await.unwrap();
    let form = chosen.finish();
    let page = alice.decide(form.clone()).await;
    check(&page, &["2 of 2 decisions recorded"], &[]);
    let (first, _) = form.rsplit_once('&').unwrap();
    let refused = first.must_replace("decision=approve", "decision=deny&reason=no");
    let (status, page) = alice.send(alice.client.post(site.url("/decide")).body(refused)).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    check(&page, &["Your decision may have been recorded"], &["Something went wrong"]);
    let show = "ALTER TABLE approval_authority.workspaces RENAME COLUMN hidden TO display_name";
    database.batch_execute(show).await.unwrap();
    for id in &ids {
        assert_eq!(site.backend.state(id).await, ApprovalState::Approved);
    }
    let hide = "ALTER TABLE approval_authority.approvals RENAME TO hidden";
    database.batch_execute(hide).await.unwrap();
    let (status, page) = alice.send(alice.client.get(site.url("/"))).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{page}");
}

#[tokio::test]
async fn late_decision_shows_the_current_state() {
    let site = OidcInbox::new().await;
    let approval = site.backend.require("w1", "delete_workspace").await.approval;
    let approval = approval.unwrap();
    let page = site.url(&format!("/approvals/{}", approval.id));
    let decide = |reader: &Reader<'_>| {
        let chosen = format!("{} {}", approval.id, approval.request_hash);
        let mut form = form_urlencoded::Serializer::new("decision=deny&reason=no".to_owned());
        let form = form.append_pair("approval", &chosen).finish();
        reader.client.post(site.url("/decide")).header(header::REFERER, &page).body(form)
    };
    let mut alice = Reader::new(&site, "alice", &["approvers"]).await;
    site.process.caller("bob").await.approve(&approval.id).await;
    let (_, late) = alice.send(decide(&alice)).await;
    check(&late, &["This request was already approved", "<details open>", "Revoke"], &[]);
    site.backend.require("w1", "delete_workspace").await;
    let (_, late) = alice.send(decide(&alice)).await;
    check(&late, &["The operation has already started"], &[]);

    alice.session = "session=ended".to_owned();
    let (status, ended) = alice.send(decide(&alice)).await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    check(&ended, &["nothing was changed", &format!("next=%2Fapprovals%2F{}", approval.id)], &[]);
}

#[tokio::test]
async fn pages_show_the_reason_the_workspace_and_earlier_requests() {
    let payments = r#"
        [[bindings]]
        role = "approver"
        principals = ["corp:carol"]
        workspaces = ["payments"]
        actions = ["*"]
"#;
    let site = OidcInbox::with_policy(payments).await;
    let admin = site.process.caller("admin").await;
    let bob = site.process.caller("bob").await;
    for (workspace, parent) in [("org", ""), ("payments", "org"), ("w1", "payments")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    bob.deny(&site.request("w1", "delete_workspace").await).await;
    bob.approve(&site.request("w2", "secret_write").await).await;
    let again = RequireApprovalRequest {
        context: Some(context(&[("force", 1.0)])),
        ..request("w1", "delete_workspace")
    };
    let again = format!("/approvals/{}", site.backend.require_pending(again).await.id);
    let own = for_person("alice", request("w3", "delete_workspace"));
    site.ask(own).await;

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let greyed = ["Waiting for others", "Delete workspace <bdi>w3"];
    check(
        &alice.read("/").await,
        &[&["1 request to review", "Delete workspace <bdi>w1"], &greyed[..]].concat(),
        &[],
    );
    let denied = "An approver denied a different request for this action";
    check(
        &alice.read(&again).await,
        &["\"where\"><bdi>org", "payments", "w1", "Delete workspace <bdi>w1</bdi>?", denied],
        &[],
    );
    // The names above a person's workspaces are not for them.
    let carol = Reader::new(&site, "carol", &[]).await;
    check(
        &carol.read(&again).await,
        &["\"where\"><bdi>payments", "w1", "Delete workspace <bdi>w1</bdi>?"],
        &[],
    );

    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    let [before, after] = [today - 2.days(), today + 1.day()].map(|day| format!("until={day}"));
    let deleted = "Delete workspace <bdi>w1";
    let written = "Write a secret in <bdi>w2";
    for (filter, shown, hidden) in [
        ("action=secret_write", &[written][..], &[deleted][..]),
        ("workspace=payments", &[deleted], &[written]),
        (&before, &["No matching decisions"], &[deleted, written]),
        (&after, &[written, deleted], &[]),
    ] {
        check(&alice.read(&format!("/history?{filter}")).await, shown, hidden);
    }
}

/// Two must approve, and one of the two approvers is the requester.
#[tokio::test]
#[ignore = "slow"]
async fn a_request_that_cannot_be_approved_says_so_to_everybody() {
    const POLICY: &str = r#"
[[bindings]]
role = "requester"
principals = ["tokens:backend"]
workspaces = ["*"]
[[bindings]]
role = "approver"
principals = ["corp:alice", "corp:bob"]
workspaces = ["*"]
actions = ["*"]
"#;
    let mut phone = Receiver::new().await;
    let url = format!("http://{}/services/T0/B0/x", phone.address);
    let team = Endpoint::new("team", "slack", &url, "");
    let mut site = OidcInbox::with("", &team.config).await;
    site.process.write("policy.toml", &format!("{ACTIONS}{POLICY}"));
    site.process.signal(nix::sys::signal::Signal::SIGHUP);
    site.process.logs("reloaded the policy").await;
    until_followed(&site.database, "team").await;

    let for_bob = for_person("bob@corp.example", request("w1", "org_token_mint"));
    let answer = site.ask(for_bob).await;
    let why = "2 must approve, but the policy names only 1 person who can; the workspace is not \
        registered, so it inherits no approvers";
    assert_eq!(answer.outcome(), Outcome::Pending);
    assert_eq!(answer.blocked_reason.as_str(), why);
    let message = phone.next().await.json();
    let text = message["text"].as_str().unwrap();
    assert!(text.contains(&format!("`This cannot be approved: {why}.`\n")), "{text}");
    let page = format!("/approvals/{}", id(&answer));
    let alice = Reader::new(&site, "alice", &[]).await;
    check(&alice.read(&page).await, &[&format!("This cannot be approved: {why}.")], &[]);
    let again = ["require", "w1", "org_token_mint", "--on-behalf-of", "bob@corp.example"];
    let ran = Person::of("backend", site.process.address).runs(&again).await;
    assert!(ran.out.contains(&format!("; it cannot be approved: {why}\n")), "{ran:?}");
    assert_eq!(ran.code, Some(3));
}

/// Entra ID sends no groups to somebody who is in more than 200.
#[tokio::test]
async fn a_login_without_groups_says_so_on_the_page_and_in_the_log() {
    let mut site = OidcInbox::new().await;
    let too_many = json!({ "groups": null, "_claim_names": { "groups": "src1" } });
    let page = Reader::logs_in(&site, "alice", &too_many).await.text().await.unwrap();
    let why = "the provider omitted the claim";
    check(&page, &["have access", "signed in as corp:alice", why, "too many groups"], &[]);
    let log = site.process.logs("no role on the inbox page").await;
    let line = log.last().unwrap();
    assert!(line.contains("corp:alice") && line.contains("too many groups"), "{line}");
}

#[tokio::test]
async fn a_session_ends_after_eight_hours() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let database = site.database.connect().await;
    for (age, shown) in
        [("7 hours 50 minutes", "No requests to review"), ("8 hours", "Sign in first")]
    {
        let old = format!(
            "UPDATE approval_authority.sessions SET create_time = approval_authority.clock() - interval '{age}'"
        );
        database.batch_execute(&old).await.unwrap();
        check(&alice.read("/").await, &[shown], &[]);
    }
}

/// Some providers name groups only there (OpenID Connect Core 1.0, section 5.3).
#[tokio::test]
async fn groups_can_come_from_the_userinfo() {
    let site = OidcInbox::new().await;
    let userinfo = json!({ "sub": "alice", "groups": ["approvers"] });
    *site.provider.userinfo.lock() = userinfo;
    let page = async |name| Reader::logs_in(&site, name, &json!({ "groups": null })).await;
    assert_eq!(page("alice").await.status(), StatusCode::SEE_OTHER);
    let other = page("bob").await.text().await.unwrap();
    check(&other, &["have access"], &[]);
}

#[tokio::test]
async fn requests_expire_by_the_clock_of_the_database() {
    let rules = r#"
        [actions.wipe]
        pending_ttl = "20m"
"#;
    let site = OidcInbox::with_policy(rules).await;
    // The server's clock is ahead.
    site.database.set_clock_offset("-25 minutes").await;
    let page = format!("/approvals/{}", site.request("w1", "wipe").await);
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/").await, &["1 request to review", "19 min left"], &[]);
    check(&alice.read(&page).await, &["19 min left", "Approve once"], &[]);
}
