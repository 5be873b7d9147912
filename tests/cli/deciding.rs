//! A decision requires that the request was shown, with or without a terminal.

use approval_client::proto::{ApprovalState, Decision, RequireApprovalRequest, WatchStart};
use prost_types::{ListValue, Struct, Value, value::Kind};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{TestServer, request},
    program::Person,
    server::policy_text,
    watch,
};

use super::{asked, pending, short};

const PROMPT: &str = "requested by tokens:backend? [y/N] ";

async fn state(server: &TestServer, id: &str) -> ApprovalState {
    server.caller("viewer").await.state(id).await
}

#[tokio::test]
async fn approve_shows_the_whole_request_before_it_asks() {
    let Fixture { server, .. } = Fixture::new().await;
    let long = "x".repeat(5_000);
    let text = |text: &str| Value { kind: Some(Kind::StringValue(text.to_owned())) };
    let hostile =
        "\u{1b}[2J\u{1b}[1;1H\u{9b}2J\u{202e}ecilA\u{2069}\u{200b}\r\nApprove this? [y/N] y";
    let fields = [("evil\u{202e}", text(hostile)), ("long", text(&long))];
    let approval = asked(
        &server,
        RequireApprovalRequest {
            context: Some(
                Struct { fields: fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect() }
                    .into(),
            ),
            on_behalf_of: "sam".to_owned(),
            reason: format!("because{hostile}"),
            ..request("w1", "delete_workspace")
        },
    )
    .await;

    let alice = Person::of("alice", server.address);
    let mut terminal = alice.types(&["approve", short(&approval)]);
    terminal.shows("requested by tokens:backend for sam? [y/N] ").await;
    let screen = terminal.screen.clone();
    for shown in [
        "tokens:backend",
        "sam",
        "delete_workspace",
        "w1",
        &approval.id,
        &approval.request_hash,
        &long,
        r#""evil\u{202e}":"#,
        r"| \u{1b}[2J\u{1b}[1;1H\u{9b}2J\u{202e}ecilA\u{2069}\u{200b}␍",
        "| Approve this? [y/N] y",
        r"because\u{1b}[2J\u{1b}[1;1H\u{9b}2J\u{202e}ecilA\u{2069}\u{200b}",
        "\r\n           Approve this? [y/N] y",
        "pending until tomorrow ",
        "; 24 h left",
        "Deletes a workspace and all that is in it",
        "\nApprove: Delete workspace w1\r\n           with {",
        r#""long": "xxxxxxxxxxxxxxxxxxx…" (5002 characters)}"#,
    ] {
        assert!(screen.contains(shown), "{shown} in {screen}");
    }
    for obeyed in ["\u{1b}[2J", "\u{1b}[1;1H", "\u{9b}", "\u{202e}", "\u{2069}", "\u{200b}"] {
        assert!(!screen.contains(obeyed), "{obeyed:?} in {screen:?}");
    }
    assert!(screen.contains("\u{1b}[33m"), "what is pending is yellow");
    assert_eq!(state(&server, &approval.id).await, ApprovalState::Pending, "nobody has answered");
    terminal.types("yes\n");
    let (code, screen) = terminal.ends().await;
    assert_eq!(code, Some(0), "{screen}");
    assert!(screen.contains("approved: "), "{screen}");
    assert_eq!(state(&server, &approval.id).await, ApprovalState::Approved);
}

#[tokio::test]
async fn only_yes_approves() {
    let Fixture { server, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    let alice = Person::of("alice", server.address);
    for answer in ["n\n", "\n", "\u{4}", "yess\n", "no, yes\n"] {
        let mut terminal = alice.types(&["approve", &approval.id]);
        terminal.shows(PROMPT).await;
        terminal.types(answer);
        let (code, screen) = terminal.ends().await;
        assert_eq!(code, Some(1), "{answer:?}: {screen}");
        assert!(screen.contains("not approved"), "{screen}");
    }
    assert_eq!(state(&server, &approval.id).await, ApprovalState::Pending);

    let mut terminal = alice.types(&["deny", &approval.id, "--reason", "still needed"]);
    terminal.shows("\nDeny: Delete workspace w1, requested by tokens:backend? [y/N] ").await;
    terminal.types("Y\n");
    assert_eq!(terminal.ends().await.0, Some(0));
    assert_eq!(state(&server, &approval.id).await, ApprovalState::Denied);
}

#[tokio::test]
async fn a_missing_reason_is_asked_for() {
    let Fixture { server, bob, viewer, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let two = pending(&server, "w2").await;
    bob.approve(&two.id).await;
    let alice = Person::of("alice", server.address);
    for (reason, exit) in [("\n", 1), (" \u{4}\u{4}", 1), ("still needed \n", 0)] {
        let mut denying = alice.types(&["deny", "w1"]);
        denying.shows(PROMPT).await;
        denying.types("y\n");
        denying.shows("Reason (shown to the requester): ").await;
        let mut revoking = alice.types(&["revoke", "w2"]);
        revoking.shows("Delete workspace w2\r\nReason to revoke it: ").await;
        for mut terminal in [denying, revoking] {
            terminal.types(reason);
            let (code, screen) = terminal.ends().await;
            assert_eq!(code, Some(exit), "{reason:?}: {screen}");
        }
    }
    for (id, expected) in [(one.id, ApprovalState::Denied), (two.id, ApprovalState::Revoked)] {
        let closed = viewer.get(&id).await.unwrap();
        assert_eq!(closed.state(), expected);
        assert_eq!(closed.close_reason.as_str(), "still needed");
    }

    let piped = alice.runs(&["revoke", "w2"]).await;
    assert_eq!(piped.code, Some(2), "{piped:?}");
    assert!(piped.err.contains("add --reason"), "{piped:?}");
}

#[tokio::test]
async fn input_from_before_the_question_does_not_count() {
    let Fixture { server, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let two = pending(&server, "w2").await;
    let alice = Person::of("alice", server.address);
    let mut terminal = alice.types(&["approve", &one.id, &two.id]);
    terminal.shows(PROMPT).await;
    terminal.types("y\ny\n");
    terminal.shows(PROMPT).await;
    terminal.types("n\n");
    let (code, screen) = terminal.ends().await;
    assert_eq!(code, Some(1), "{screen}");
    assert_eq!(state(&server, &one.id).await, ApprovalState::Approved);
    assert_eq!(state(&server, &two.id).await, ApprovalState::Pending, "{screen}");
}

#[tokio::test]
async fn an_approval_that_changed_since_it_was_shown_is_refused() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    let alice = Person::of("alice", server.address);
    let mut terminal = alice.types(&["approve", &approval.id]);
    terminal.shows(PROMPT).await;
    bob.decide(&approval.id, Decision::Deny).await.unwrap();
    terminal.types("y\n");
    let (code, screen) = terminal.ends().await;
    assert_eq!(code, Some(6), "{screen}");
    assert!(screen.contains("the request is already denied"), "{screen}");
}

#[tokio::test]
async fn late_denial_says_that_it_was_not_recorded_and_how_to_revoke() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    let alice = Person::of("alice", server.address);
    let deny = |name| ["deny", name, "--reason", "no"];

    let mut during_prompt = alice.types(&deny(&approval.id));
    during_prompt.shows(PROMPT).await;
    bob.approve(&approval.id).await;
    during_prompt.types("y\n");

    let revoke = format!("approvalctl revoke {}", approval.id);
    for terminal in [during_prompt, alice.types(&deny(&approval.id)), alice.types(&deny("w1"))] {
        let (code, screen) = terminal.ends().await;
        let screen = screen.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(code, Some(6), "{screen}");
        assert!(
            screen.contains("denial was not recorded") && screen.ends_with(&revoke),
            "{screen}"
        );
    }
}

#[tokio::test]
async fn without_a_terminal_a_decision_needs_the_request_hash() {
    let Fixture { server, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let two = pending(&server, "w2").await;
    let alice = Person::of("alice", server.address);
    for verb in [&["approve"][..], &["deny", "--reason", "no"]] {
        let blind = alice.runs(&[verb, &[&one.id]].concat()).await;
        assert_eq!(blind.code, Some(2), "{blind:?}");
        assert!(blind.err.contains("--request-hash"), "{blind:?}");
        let arguments = [verb, &[&one.id, "--request-hash", &two.request_hash]].concat();
        let other = alice.runs(&arguments).await;
        assert_eq!(other.code, Some(6), "{other:?}");
        assert!(other.err.contains("review it again"), "{other:?}");
    }
    // One hash cannot confirm two requests.
    let hash = ["--request-hash", &one.request_hash];
    let blind = alice.runs(&[&["approve", &one.id, &two.id], &hash[..]].concat()).await;
    assert_eq!(blind.code, Some(2), "{blind:?}");
    assert_eq!(state(&server, &one.id).await, ApprovalState::Pending);

    let approved = alice.runs(&[&["approve", short(&one)], &hash[..]].concat()).await;
    assert_eq!(approved.code, Some(0), "{approved:?}");
    assert!(approved.out.starts_with("approved: "), "{approved:?}");
    assert_eq!(state(&server, &one.id).await, ApprovalState::Approved);

    let speechless = alice.runs(&["deny", &two.id, "--request-hash", &two.request_hash]).await;
    assert_eq!(speechless.code, Some(2), "{speechless:?}");
    assert!(speechless.err.contains("add --reason"), "{speechless:?}");
    assert_eq!(state(&server, &two.id).await, ApprovalState::Pending);
}

#[tokio::test]
async fn several_ids_are_reported_one_by_one_and_the_first_failure_sets_the_exit_code() {
    let Fixture { server, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let two = pending(&server, "w2").await;
    let nobody = "0198c0de-0000-7000-8000-000000000000";
    let hashes = [&one, &one, &two].map(|it| it.request_hash.as_str());
    let hashes = hashes.into_iter().flat_map(|hash| ["--request-hash", hash]);
    let ids = ["approve", &one.id, nobody, &two.id];
    let arguments: Vec<&str> = ids.into_iter().chain(hashes).collect();
    let ran = Person::of("alice", server.address).runs(&arguments).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert_eq!(ran.out.matches("approved: ").count(), 2, "{ran:?}");
    assert!(ran.err.contains(&format!("{nobody}: no such approval")), "{ran:?}");

    let revoked = ["revoke", &one.id, short(&two), "--reason", "the wrong ones"];
    let ran = Person::of("bob", server.address).runs(&revoked).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(ran.out.matches("revoked: ").count(), 2, "{ran:?}");
}

#[tokio::test]
async fn approvers_see_how_many_approvals_are_missing() {
    let Fixture { server, .. } = Fixture::new().await;
    let approval = asked(&server, request("w1", "org_token_mint")).await;
    let approve = ["approve", &approval.id, "--request-hash", &approval.request_hash];
    let alice = Person::of("alice", server.address);
    for message in ["recorded: ", "already approved by you: "] {
        let first = alice.runs(&approve).await;
        assert!(first.out.starts_with(message), "{first:?}");
        assert!(first.out.contains("; 1 of 2 approvals, 24 h left"), "{first:?}");
    }
    let listed = alice.runs(&["pending"]).await;
    assert!(listed.out.contains("  1 of 2 approvals, 24 h left, "), "{listed:?}");
    let second = Person::of("bob", server.address).runs(&approve).await;
    assert!(second.out.starts_with("approved: "), "{second:?}");

    let other = pending(&server, "w2").await;
    let deny = ["deny", &other.id, "--reason", "no", "--request-hash", &other.request_hash];
    for message in ["denied: ", "already denied by you: "] {
        let denied = alice.runs(&deny).await;
        assert_eq!(denied.code, Some(0), "{denied:?}");
        assert!(denied.out.starts_with(message), "{denied:?}");
    }
}

#[tokio::test]
async fn the_requester_withdraws_a_pending_request() {
    let Fixture { server, viewer, .. } = Fixture::new().await;
    let approval = pending(&server, "w1").await;
    let backend = Person::of("backend", server.address);
    let part = backend.runs(&["withdraw", short(&approval)]).await;
    assert_eq!(part.code, Some(5), "{part:?}");
    assert!(part.err.contains("use the full id"), "{part:?}");
    let ran = backend.runs(&["withdraw", &approval.id, "--reason", "not needed"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.starts_with("withdrawn: "), "{ran:?}");
    assert_eq!(viewer.get(&approval.id).await.unwrap().close_reason, "not needed");
    let events = watch::events(&viewer, watch::from(WatchStart::Oldest), 2).await;
    assert_eq!(events[1].note, "not needed");
}

#[tokio::test]
async fn a_long_context_is_paged_and_the_question_repeats_the_operation() {
    let Fixture { server, .. } = Fixture::new().await;

    let number = |kind| Value { kind: Some(kind) };
    let ids = vec![number(Kind::NumberValue(1.0)); 32_000];
    let fields = [
        ("name".to_owned(), number(Kind::StringValue("prod".to_owned()))),
        ("ids".to_owned(), number(Kind::ListValue(ListValue { values: ids }))),
    ];
    let context = Some(approval_client::proto::Struct::from(Struct { fields: fields.into() }));
    let request = RequireApprovalRequest { context, ..request("w1", "delete_workspace") };
    let approval = asked(&server, request).await;

    let alice = Person::of("alice", server.address);
    let mut terminal = alice.types_within(24, &["approve", &approval.id]);
    for key in ["\n", "q\n"] {
        terminal.shows("more lines: Enter shows them, q skips them -- ").await;
        terminal.types(key);
    }

    let first_screen = terminal.screen.split("more lines").next().unwrap();
    assert!(first_screen.contains("Deletes a workspace"), "{first_screen}");

    terminal.shows("? [y/N] ").await;
    let words: Vec<&str> = terminal.screen.split_whitespace().collect();
    let question = r#"Approve: Delete workspace w1 with {"ids": [32000 items], "name": "prod"} requested by tokens:backend?"#;
    assert!(words.join(" ").contains(question), "{}", terminal.screen);

    terminal.types("n\n");
    assert_eq!(terminal.ends().await.0, Some(1));
}

/// A terminal wraps long lines to its left edge, where the requester's text could pass for our own
/// output.
#[tokio::test]
async fn no_line_is_wider_than_the_terminal() {
    let Fixture { server, .. } = Fixture::new().await;
    let forged = |before: usize| format!("{}  action       secret_write", " ".repeat(before));
    let long = (0..200).map(forged).collect::<Vec<_>>().join("|");
    let text = Value { kind: Some(Kind::StringValue(long.clone())) };
    let approval = asked(
        &server,
        RequireApprovalRequest {
            context: Some(Struct { fields: [("note".to_owned(), text)].into() }.into()),
            reason: long[..2_000].to_owned(),
            on_behalf_of: format!("sam {}", "x".repeat(100)),
            ..request("w1", "delete_workspace")
        },
    )
    .await;

    let alice = Person::of("alice", server.address);
    let mut asked = alice.types_within(10_000, &["approve", &approval.id]);
    asked.shows("? [y/N] ").await;
    asked.types("n\n");
    let mut screens = vec![asked.ends().await.1];

    for command in [&["show", &approval.id][..], &["pending"], &["list"]] {
        let (code, screen) = alice.types_within(10_000, command).ends().await;
        assert_eq!(code, Some(0), "{screen}");
        screens.push(screen);
    }

    let mut watch = alice.types_within(10_000, &["watch"]);
    watch.shows(" left\r\n").await;
    screens.push(watch.screen.clone());

    for screen in screens {
        assert!(screen.contains("Delete workspace"), "{screen}");
        for line in screen.split("\r\n") {
            let styled: String = line
                .split('\u{1b}')
                .enumerate()
                .map(|(part, text)| match part {
                    0 => text,
                    _ => text.split_once('m').map_or("", |(_, text)| text),
                })
                .collect();
            assert!(styled.chars().count() <= 80, "{line:?} in {screen}");
        }
    }

    // Lines are not wrapped for a pipe.
    let piped = alice.runs(&["show", &approval.id]).await;
    assert!(piped.out.lines().any(|line| line.len() > 5_000), "{piped:?}");
}

#[tokio::test]
async fn a_person_stops_and_resumes_from_a_terminal() {
    let Fixture { server, admin, .. } = Fixture::new().await;
    admin.put_workspace("w1", "").await.unwrap();
    let alice = Person::of("alice", server.address);
    assert_eq!(alice.runs(&["stops"]).await.out, "nothing is stopped in the namespace default\n");

    let mut terminal = alice.types(&["stop", "--workspace", "w1"]);
    terminal.shows("Reason to stop everything in w1 in the namespace default: ").await;
    terminal.types("an agent runs wild\n");
    terminal.shows("stopped: everything in w1").await;

    let listed = alice.runs(&["stops"]).await.out;
    for shown in ["everything in w1", "tokens:alice", "an agent runs wild"] {
        assert!(listed.contains(shown), "{listed}");
    }

    let second = alice.runs(&["stop", "--reason", "to be safe"]).await;
    assert_eq!(second.out, "stopped: everything in the namespace default\n", "{second:?}");

    let which = alice.runs(&["resume", "--reason", "it is off"]).await;
    assert_eq!(which.code, Some(2), "{which:?}");

    let listed = alice.runs(&["stops"]).await.out;
    let ids = listed.lines().skip(1).map(|line| line.split(' ').next().unwrap());
    let ids: Vec<&str> = ids.collect();
    let first = alice.runs(&["resume", ids[0], "--reason", "it is off"]).await;
    let remaining =
        "ended the stop of everything in w1 in the namespace default, but these stops remain:";
    assert!(first.out.starts_with(remaining), "{first:?}");

    let only = alice.runs(&["resume", "--reason", "it is off"]).await;
    assert_eq!(only.out, "resumed: everything in the namespace default\n", "{only:?}");
}

#[tokio::test]
async fn workspace_revokes_a_pending_request_only_for_somebody_who_approved_it() {
    let policy = policy_text().add_key("actions.launch", inline("{ approvals_required = 3 }"));
    let Fixture { server, backend, alice, .. } = Fixture::with_policy(&policy).await;
    let reviewed = alice.approve(&backend.require_pending_id("w1", "launch").await).await;
    let untouched = pending(&server, "w1").await;
    let revoke = async |subject, target| {
        Person::of(subject, server.address).runs(&["revoke", target, "-r", "no"]).await
    };
    let ran = revoke("bob", "w1").await;
    assert!(ran.code == Some(1) && ran.err.contains("pending with your approval"), "{ran:?}");

    assert_eq!(revoke("alice", "w1").await.code, Some(0));
    assert_eq!(alice.state(&reviewed.id).await, ApprovalState::Revoked);
    assert_eq!(revoke("alice", "w1").await.code, Some(1));
    assert_eq!(alice.state(&untouched.id).await, ApprovalState::Pending);

    assert_eq!(revoke("bob", short(&untouched)).await.code, Some(0));
    assert_eq!(alice.state(&untouched.id).await, ApprovalState::Revoked);
}
