//! Output: text for people, and proto JSON for programs.

use approval_client::proto::{Approval, RequireApprovalRequest};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{TestServer, context, request},
    program::{Person, Terminal, run},
    server::policy_text,
    snapshot::assert_snapshot,
};
use tokio::task::JoinSet;

use super::{asked, pending, short};

async fn one(server: &TestServer) -> Approval {
    let request = RequireApprovalRequest {
        reason: "nobody has used it since May".to_owned(),
        on_behalf_of: "sam@example.com".to_owned(),
        context: Some(context(&[("depth", 3.0), ("share", 0.5)])),
        ..request("w1", "delete_workspace")
    };
    asked(server, request).await
}

#[tokio::test]
async fn json_output_follows_the_proto_schema() {
    let Fixture { server, .. } = Fixture::new().await;
    let approval = one(&server).await;
    let alice = Person::of("alice", server.address);
    let shown = alice.runs(&["show", &approval.id, "--output", "json"]).await;
    assert_snapshot!("show_json", shown.out);

    for command in [&["pending"][..], &["list"]] {
        let listed = alice.runs(&[command, &["-o", "json"]].concat()).await;
        let listed: serde_json::Value = serde_json::from_str(&listed.out).unwrap();
        let shown: serde_json::Value = serde_json::from_str(&shown.out).unwrap();
        assert_eq!(listed["approvals"], serde_json::json!([shown["approval"]]));
        assert!(listed["watchCursor"].is_string() && listed.get("nextPageToken").is_none());
    }
    let reason = ["--reason", "agreed", "--request-hash", &approval.request_hash, "-o", "json"];
    let decided = alice.runs(&[&["approve", &approval.id], &reason[..]].concat()).await;
    assert_snapshot!("approve_json", decided.out);
    let revoke = ["revoke", &approval.id, "--reason", "the wrong one", "-o", "json"];
    let revoked = alice.runs(&revoke).await;
    assert!(revoked.out.contains(r#""state": "APPROVAL_STATE_REVOKED""#), "{revoked:?}");
    let ask = ["require", "w1", "list_secrets", "-o", "json"];
    let free = Person::of("backend", server.address).runs(&ask).await;
    assert_eq!(free.out, "{\n  \"outcome\": \"OUTCOME_NOT_REQUIRED\"\n}\n");
}

#[tokio::test]
async fn lists_show_requester_operation_reason_and_time() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let alice = Person::of("alice", server.address);
    assert_eq!(alice.runs(&["pending"]).await.out, "nothing is pending in the namespace default\n");
    let approval = one(&server).await;
    assert_snapshot!("pending_in_a_pipe", alice.runs(&["pending"]).await.out);
    let (_, terminal) = alice.types_within(24, &["pending"]).ends().await;
    assert_snapshot!("pending_on_a_terminal", terminal);

    // The reason has the maximum length and moves the cursor. Only `show` prints all of it.
    let long = format!("\u{1b}[2J\n{}", "long ".repeat(300).trim());
    let request = RequireApprovalRequest { reason: long, ..request("w2", "secret_write") };
    let second = asked(&server, request).await;
    let listed = alice.runs(&["pending"]).await.out;
    assert!(listed.starts_with(short(&approval)), "the first to expire is at the top: {listed}");
    bob.deny(&second.id).await;
    let listed = alice.runs(&["list"]).await.out;
    let lines: Vec<&str> = listed.lines().collect();
    assert_eq!(lines.len(), 2, "{listed}");
    let denied = format!("{}   denied     Write a secret in w2  requested ", short(&second));
    assert!(lines[0].starts_with(&denied), "newest first: {listed}");
    assert!(lines[0].contains(r"\u{1b}[2J\nlong long") && lines[0].contains("…\""), "{listed}");
    assert!(lines[0].contains("  denied by tokens:bob, "), "{listed}");
    assert!(lines[0].ends_with(": \"as discussed\""), "{listed}");
    assert!(lines[1].starts_with(&format!("{}   pending  ", short(&approval))), "{listed}");
    let denied = alice.runs(&["list", "--state", "denied", "--action", "secret_write"]).await.out;
    assert!(denied.contains(short(&second)) && !denied.contains(short(&approval)), "{denied}");
    let newest = alice.runs(&["list", "--limit", "1"]).await.out;
    assert!(newest.contains(short(&second)) && !newest.contains(short(&approval)), "{newest}");
    let elsewhere = alice.runs(&["pending", "--workspace", "w2"]).await.out;
    assert_eq!(elsewhere, "nothing is pending for w2 in the namespace default\n");
    let shown = alice.runs(&["show", short(&second)]).await.out;
    assert!(shown.contains("long ".repeat(300).trim()), "{shown}");
}

#[tokio::test]
async fn show_prints_the_operation_before_the_ids() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let approval = one(&server).await;
    let alice = Person::of("alice", server.address);
    let shown = alice.runs(&["show", &approval.id]).await.out;
    assert_snapshot!("show_pending", shown);
    for value in [&approval.id, &approval.request_hash, &approval.policy_digest] {
        assert!(shown.contains(value.as_str()), "{value} in {shown}");
    }

    // The end of a closed approval matters most.
    bob.approve(&approval.id).await;
    alice.runs(&["revoke", &approval.id, "--reason", "the wrong one"]).await;
    let shown = alice.runs(&["show", &approval.id]).await.out;
    assert_snapshot!("show_revoked", shown);
    let listed = alice.runs(&["list"]).await.out;
    assert!(listed.ends_with(": \"the wrong one\"\n"), "{listed}");
    assert!(listed.contains("  revoked by tokens:alice, "), "{listed}");
}

#[tokio::test]
async fn times_are_in_the_time_zone_of_the_reader() {
    let Fixture { server, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    let alice = Person::of("alice", server.address);
    let created = approval.create_time.unwrap().seconds;
    for (zone, hours) in [("UTC", 0), ("<+05>-5", 5), ("Asia/Tokyo", 9)] {
        let mut command = alice.command(&["list"]);
        command.env("TZ", zone);
        let time = jiff::Timestamp::from_second(created + hours * 3600).unwrap();
        let expected = time.strftime("requested %-d %b %H:%M by").to_string();
        let listed = run(command).await.out;
        assert!(listed.contains(&expected), "{zone}: {expected} in {listed}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn all_pages_of_a_list_are_read() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let mut asking = JoinSet::new();
    for number in 0..510 {
        let backend = backend.clone();
        let workspace = format!("w{}", number / 90);
        let asked = RequireApprovalRequest {
            context: Some(context(&[("number", f64::from(number))])),
            ..request(&workspace, "delete_workspace")
        };
        asking.spawn(async move { backend.ask(asked).await.unwrap() });
    }
    asking.join_all().await;
    let alice = Person::of("alice", server.address);
    for command in [&["pending"][..], &["list"]] {
        let listed = alice.runs(command).await.out;
        assert_eq!(listed.lines().count(), 510);
    }

    // None is denied, so `lift-denial` looks among all. Fewer digits match only the newest.
    let listed = alice.runs(&["list", "--output", "json"]).await.out;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let id = |at: usize| listed["approvals"][at]["id"].as_str().unwrap()[28..].to_owned();
    let found = alice.runs(&["lift-denial", &id(0), "--reason", "x"]).await;
    assert!(found.err.contains("it is pending"), "{found:?}");
    let too_old = alice.runs(&["lift-denial", &id(509)[1..], "--reason", "x"]).await;
    assert!(too_old.err.contains("any of the newest 500"), "{too_old:?}");
    let oldest = alice.runs(&["lift-denial", &id(509), "--reason", "x"]).await;
    assert!(oldest.err.contains("it is pending"), "{oldest:?}");
}

#[tokio::test]
async fn terminal_gets_one_page_of_a_list_and_the_hint_for_the_next() {
    let Fixture { server, database, .. } = Fixture::new().await;
    pending(&server, "w1").await;
    test_support::samples::history::fill(&database, 0).await;
    let alice = Person::of("alice", server.address);
    let piped = alice.runs(&["list"]).await;
    let ids: Vec<&str> = piped.out.lines().map(|line| &line[..8]).collect();
    assert_eq!((ids.len(), piped.err.as_str()), (513, ""));
    let listed =
        |screen: &str| -> Vec<_> { ids.iter().copied().filter(|id| screen.contains(id)).collect() };

    let (_, first) = alice.types(&["list"]).ends().await;
    assert_eq!(listed(&first), ids[..50]);

    let token = first.split_once("--page-token").unwrap().1.trim();
    let (_, second) = alice.types(&["list", "--page-token", token]).ends().await;
    assert_eq!(listed(&second), ids[50..100]);

    let (_, longer) = alice.types(&["list", "--limit", "60"]).ends().await;
    assert_eq!(listed(&longer), ids[..60]);
}

#[tokio::test]
async fn only_terminals_get_colours() {
    let Fixture { server, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    let alice = Person::of("alice", server.address);
    let show = ["show", &approval.id];
    assert!(!alice.runs(&show).await.out.contains('\u{1b}'), "not in a pipe");
    let (_, coloured) = alice.types(&show).ends().await;
    assert!(coloured.contains("\u{1b}[33m"), "{coloured:?}");
    let mut command = alice.command(&show);
    command.env("NO_COLOR", "1");
    let (_, plain) = Terminal::start(command).ends().await;
    assert!(plain.contains(&approval.id) && !plain.contains('\u{1b}'), "{plain:?}");
}

#[tokio::test]
async fn high_severity_request_is_listed_first_and_labelled() {
    const HIGH_SEVERITY_LINE: &str = "[HIGH SEVERITY] Drop database in prod";
    let policy = policy_text().add_key("actions.drop_database", inline("{ severity = 'high' }"));
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    pending(&server, "w1").await;
    asked(&server, request("prod", "drop_database")).await;
    let alice = Person::of("alice", server.address);
    let listed = alice.runs(&["pending"]).await.out;
    let (first, second) = listed.split_once('\n').unwrap();
    assert!(first.contains(HIGH_SEVERITY_LINE) && !second.contains("SEVERITY"), "{listed}");
    assert!(alice.runs(&["show", "prod"]).await.out.starts_with(HIGH_SEVERITY_LINE));
    alice.types(&["approve", "prod"]).shows(&format!("Approve: {HIGH_SEVERITY_LINE}")).await;
}

#[tokio::test]
async fn pending_groups_similar_requests_and_marks_the_odd_one() {
    let Fixture { server, .. } = Fixture::new().await;
    for workspace in ["pr-1", "pr-2", "pr-3", "pr-4", "payments-prod", "pr-5"] {
        asked(&server, request(workspace, "delete_workspace")).await;
    }
    let alice = Person::of("alice", server.address);

    let (_, abridged) = alice.types_within(24, &["pending"]).ends().await;
    assert_snapshot!("pending_grouped", abridged);
    let marked = abridged.lines().find(|line| line.contains("[Unlike the rest]"));
    assert!(marked.is_some_and(|line| line.contains("payments-prod")), "{abridged}");

    let (_, all) =
        alice.types_within(24, &["pending", "--action", "delete_workspace"]).ends().await;
    assert!(all.contains("pr-5"), "{all}");

    let piped = alice.runs(&["pending"]).await.out;
    let lines: Vec<&str> = piped.lines().collect();
    assert!(lines.len() == 6 && lines[0].ends_with("Unlike the rest"), "{piped}");
}

#[tokio::test]
async fn require_prints_the_reason_of_a_denial_that_allows_a_retry() {
    let Fixture { server, .. } = Fixture::new().await;
    let Approval { id, request_hash, .. } = asked(&server, request("w1", "delete_workspace")).await;
    let deny = ["deny", &id, "--request-hash", &request_hash, "-r", "back it up", "--allow-retry"];
    let denied = Person::of("alice", server.address).runs(&deny).await;
    assert!(denied.out.contains("it can be requested again"), "{denied:?}");
    let again =
        Person::of("backend", server.address).runs(&["require", "w1", "delete_workspace"]).await;
    assert!(again.out.contains("asked for a change: \"back it up\". Change the call"), "{again:?}");
    assert_eq!(again.code, Some(3));
}
