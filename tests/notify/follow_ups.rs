//! Follow-ups in chats and the clearing of ntfy notifications survive restarts and outages.

use std::time::Duration;

use approval_client::proto::{ApprovalState, OperationResult};
use approval_notify::Delays;
use axum::http::{StatusCode, header::RETRY_AFTER};
use futures_util::future::join_all;
use test_support::{
    announcements::Announcer,
    edit::Edit,
    notify::{Endpoint, SHORT_DELAYS},
    receiver::Receiver,
    requests::{delete_workspace, for_person, with_reason},
    server::{ServerBuilder, policy_text},
    snapshot::assert_snapshot,
};

const DELAYS: Delays = Delays { message_interval: Duration::ZERO, ..SHORT_DELAYS };

const ROWS: &str = "SELECT count(*) FROM approval_authority.announcements";

async fn start(kind: &str) -> (Announcer, Receiver, Endpoint) {
    let receiver = Receiver::new().await;
    receiver.accepts_clearing();
    let endpoint = Endpoint::new("team", kind, &format!("http://{}/x", receiver.address), "");
    (Announcer::new(&endpoint.config, DELAYS).await, receiver, endpoint)
}

/// The messages that the chat has accepted since the last call, once nothing more is due.
async fn messages(team: &Announcer, chat: &mut Receiver) -> Vec<String> {
    team.until_settled().await;
    let accepted = chat.received().into_iter().filter(|one| one.status.is_success());
    accepted.map(|one| one.json()["text"].as_str().unwrap().to_owned()).collect()
}

/// The paths of the accepted requests that cleared a notification, once nothing more is due.
async fn cleared(team: &Announcer, phone: &mut Receiver) -> Vec<String> {
    team.until_settled().await;
    let accepted = phone.received().into_iter().filter(|one| one.status.is_success());
    accepted.map(|one| one.path).filter(|path| path.ends_with("/clear")).collect()
}

async fn next_clear_path(phone: &mut Receiver) -> String {
    format!("/x/{}/clear", phone.next().await.json()["sequence_id"].as_str().unwrap())
}

#[tokio::test]
async fn follow_up_is_sent_once_across_restarts() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    let id = team.announce("w1").await;
    chat.received();

    team.kill().await;
    team.alice.approve(&id).await;
    team.start().await;
    assert_snapshot!("follow_up_approved", messages(&team, &mut chat).await.join("\n---\n"));

    team.drain().await;
    team.rewind_cursors().await;
    team.start().await;
    assert_eq!(messages(&team, &mut chat).await, [""; 0]);
}

#[tokio::test]
async fn second_server_follows_up_on_the_first_ones_message() {
    let (mut team, mut chat, _endpoint) = start("teams").await;
    let _second = team.another_notifier().await;
    let id = team.announce("w1").await;
    chat.received();

    team.drain().await;
    team.alice.deny(&id).await;
    team.until_settled().await;

    let [follow_up] = &chat.received()[..] else { panic!("expected one message") };
    assert!(follow_up.json().to_string().contains("Denied: Delete workspace w1"));
}

#[tokio::test]
async fn approval_that_ends_unused_says_so() {
    let (team, mut chat, _endpoint) = start("slack").await;
    let id = team.announce("w1").await;
    team.alice.approve(&id).await;
    messages(&team, &mut chat).await;

    team.database.set_clock_offset("61 minutes").await;
    team.backend.until_state(&id, ApprovalState::Expired).await;

    assert_snapshot!("follow_up_unused", messages(&team, &mut chat).await.join("\n---\n"));
}

#[tokio::test]
async fn success_is_quiet_unless_it_corrects_a_follow_up() {
    let (team, mut chat, _endpoint) = start("slack").await;
    let mut ids = Vec::new();
    for workspace in ["fine", "broken", "unclear"] {
        let id = team.announce(workspace).await;
        team.alice.approve(&id).await;
        ids.push(id);
    }
    messages(&team, &mut chat).await;

    let mut texts = Vec::new();
    for (workspace, result) in [
        ("fine", OperationResult::Succeeded),
        ("broken", OperationResult::Failed),
        ("unclear", OperationResult::Unknown),
    ] {
        team.run(workspace, result).await;
        texts.extend(messages(&team, &mut chat).await);
    }
    team.backend.report(&ids[2], OperationResult::Succeeded, "").await.unwrap();
    texts.extend(messages(&team, &mut chat).await);

    let texts = texts.join("\n---\n");
    assert!(!texts.contains("fine") && !texts.contains("s3cret"), "{texts}");
    assert_snapshot!("follow_up_results", texts);
}

#[tokio::test]
async fn follow_ups_share_one_message_after_an_outage() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    let workspaces: Vec<String> = (0..25).map(|number| format!("w{number}")).collect();
    let ids = join_all(workspaces.iter().map(|name| team.announce(name))).await;
    chat.received();

    team.drain().await;
    join_all(ids.iter().map(|id| team.alice.deny(id))).await;
    chat.answers(StatusCode::SERVICE_UNAVAILABLE, Some((RETRY_AFTER, "0")));
    team.start().await;
    chat.next().await;
    chat.answers(StatusCode::OK, None);

    let [text] = &messages(&team, &mut chat).await[..] else { panic!("expected one message") };
    assert!(text.starts_with("`25 approvals have changed`"), "{text}");
    assert_eq!(text.matches("Denied: Delete workspace").count(), 10, "{text}");
    assert!(text.ends_with("`15 more: 15 denied`"), "{text}");
}

#[tokio::test]
async fn follow_ups_that_do_not_fit_are_counted_by_their_outcome() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("team", "slack", &format!("http://{}/x", chat.address), "");
    let title = "删".repeat(80) + " {workspace}";
    let policy = policy_text().set("actions.delete_workspace.title", title);
    let mut team = Announcer::with_policy(&endpoint.config, DELAYS, &policy).await;
    let workspaces: Vec<String> = (0..10).map(|number| format!("w{number}")).collect();
    let ids = join_all(workspaces.iter().map(|name| team.announce(name))).await;
    chat.received();

    team.drain().await;
    join_all(ids.iter().map(|id| team.alice.deny(id))).await;
    team.start().await;

    let [text] = &messages(&team, &mut chat).await[..] else { panic!("expected one message") };
    let omitted = 10 - text.matches("Denied: ").count();
    assert!(text.ends_with(&format!("and {omitted} more: {omitted} denied")), "{text}");
}

#[tokio::test]
async fn follow_ups_stay_due_if_a_digest_has_no_room_for_them() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    let padding = "x".repeat(40);
    let workspaces: Vec<String> = (0..12).map(|number| format!("w{number}-{padding}")).collect();
    let ids = join_all(workspaces.iter().map(|name| team.announce(name))).await;
    chat.received();

    team.drain().await;
    join_all(ids.iter().map(|id| team.alice.deny(id))).await;
    // One group with outliers, a long reason and a long link, which has the person's name.
    let reason = format!("{padding} {padding}\n").repeat(11) + &padding + "\n...";
    for number in 0..9 {
        let prefix = if number < 5 { "preview" } else { "live" };
        let call = delete_workspace(&format!("{prefix}-{number}-{padding}"));
        team.backend
            .require_pending(for_person(&"删".repeat(85), with_reason(&reason, call)))
            .await;
    }
    team.start().await;

    let texts = messages(&team, &mut chat).await;
    let [digest, follow_ups] = &texts[..] else { panic!("expected two messages: {texts:#?}") };
    assert!(digest.contains("Unlike the rest") && !digest.contains("Denied"), "{digest}");
    assert!(follow_ups.starts_with("`12 approvals have changed`"), "{follow_ups}");
}

#[tokio::test]
async fn message_gets_its_follow_up_although_its_server_died_before_the_response() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    chat.hangs_once();
    let id = team.backend.require_pending_id("w1", "delete_workspace").await;
    chat.next().await;
    team.kill().await;

    team.alice.deny(&id).await;
    chat.hangs_once();
    team.start().await;
    chat.next().await;
    team.kill().await;

    // Nobody knows whether the follow-up has arrived either.
    team.start().await;
    let [text] = &messages(&team, &mut chat).await[..] else { panic!("expected one message") };
    assert!(text.starts_with("`Denied: Delete workspace w1`"), "{text}");
}

#[tokio::test]
async fn success_corrects_an_unknown_result_whose_follow_up_was_never_recorded() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    let id = team.announce("w1").await;
    team.alice.approve(&id).await;
    messages(&team, &mut chat).await;
    chat.hangs_once();
    team.run("w1", OperationResult::Unknown).await;
    chat.next().await;
    team.kill().await;

    team.backend.report(&id, OperationResult::Succeeded, "").await.unwrap();
    team.start().await;

    let [text] = &messages(&team, &mut chat).await[..] else { panic!("expected one message") };
    assert!(text.starts_with("`Succeeded: Delete workspace w1`"), "{text}");
}

#[tokio::test]
#[ignore = "slow"]
async fn approval_that_a_restore_cancels_may_have_run() {
    let (mut team, mut chat, endpoint) = start("slack").await;
    let id = team.announce("w1").await;
    team.alice.approve(&id).await;
    messages(&team, &mut chat).await;
    team.drain().await;

    team.database.change_timeline().await;
    let _server = endpoint.quick_server(&team.database.url).await;

    let text = chat.next().await.json()["text"].to_string();
    assert!(text.contains("Cancelled: Delete workspace w1") && text.contains("restored"), "{text}");
    assert!(!text.contains("Not used"), "{text}");
}

#[tokio::test]
async fn follow_up_is_sent_although_an_older_server_has_moved_the_cursor() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    let id = team.announce("w1").await;
    chat.received();
    team.drain().await;

    team.alice.deny(&id).await;
    let skip = "UPDATE approval_authority.endpoint_cursors SET (revision, tag) = (
        SELECT revision, approval_authority.tag(batch_id) FROM approval_authority.events
        ORDER BY revision DESC LIMIT 1)";
    team.database.execute(skip).await;
    team.start().await;

    let follow_up = chat.next().await.json().to_string();
    assert!(follow_up.contains("Denied: Delete workspace w1"), "{follow_up}");
}

#[tokio::test]
async fn replay_announces_a_pending_request_again() {
    let (mut team, mut chat, _endpoint) = start("slack").await;
    team.announce("w1").await;
    let first = messages(&team, &mut chat).await;

    team.drain().await;
    team.rewind_cursors().await;
    team.start().await;

    assert_eq!(messages(&team, &mut chat).await, first);
}

#[tokio::test]
async fn notification_is_cleared_after_its_last_request_despite_a_restart_and_a_rate_limit() {
    let (mut team, mut phone, _endpoint) = start("ntfy").await;
    team.drain().await;
    let first = team.backend.require_pending_id("w1", "delete_workspace").await;
    let second = team.backend.require_pending_id("w2", "delete_workspace").await;
    team.start().await;
    let both = next_clear_path(&mut phone).await;

    team.alice.approve(&first).await;
    assert_eq!(cleared(&team, &mut phone).await, [""; 0]);

    team.kill().await;
    team.alice.deny(&second).await;
    phone.answers_once(StatusCode::TOO_MANY_REQUESTS, (RETRY_AFTER, "0"));
    team.start().await;
    assert_eq!(cleared(&team, &mut phone).await, [both]);
}

#[tokio::test]
async fn request_and_its_reminder_are_both_cleared() {
    let (team, mut phone, _endpoint) = start("ntfy").await;
    let id = team.announce("w1").await;
    let request = next_clear_path(&mut phone).await;
    team.database.set_clock_offset("61 minutes").await;
    let reminder = next_clear_path(&mut phone).await;

    team.alice.deny(&id).await;

    assert_eq!(cleared(&team, &mut phone).await, [request, reminder]);
}

#[tokio::test]
async fn ntfy_that_cannot_clear_is_not_asked_again() {
    let phone = Receiver::new().await;
    let endpoint = Endpoint::new("team", "ntfy", &format!("http://{}/x", phone.address), "");
    let team = Announcer::new(&endpoint.config, DELAYS).await;

    team.alice.deny(&team.announce("w1").await).await;
    team.until_settled().await;

    assert_eq!(team.database.count(&format!("{ROWS} WHERE shown_stage = 'DENIED'")).await, 1);
}

#[tokio::test]
async fn announcement_is_deleted_thirty_days_after_its_request_has_ended() {
    let (mut team, _chat, _endpoint) = start("slack").await;
    team.alice.deny(&team.announce("denied").await).await;
    team.announce("expires-in-a-day").await;
    team.drain().await;
    // The gate has `retention.events`, and would delete the last row too.
    let Announcer { database, gate, .. } = team;
    gate.drain().await;

    for (offset, expected) in [("719 hours", 2), ("721 hours", 1), ("743 hours", 1)] {
        database.set_clock_offset(offset).await;
        database.store().delete_old_announcements().await.unwrap();
        assert_eq!(database.count(ROWS).await, expected, "{offset}");
    }

    database.set_clock_offset("745 hours").await;
    let _without_retention = ServerBuilder::new(&database.url).spawn().await;
    database.until_none(ROWS).await;
}
