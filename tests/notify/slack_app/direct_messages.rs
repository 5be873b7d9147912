//! Direct messages to the person in `on_behalf_of`.

use approval_api::names::Namespace;
use approval_client::proto::OperationResult;
use serde_json::json;
use test_support::{
    announcements::Announcer,
    edit::{Edit, inline},
    harness::{Caller, request, request_with},
    notify::SHORT_DELAYS,
    requests::{for_person, with_reason},
    server::policy_text,
    slack::{CHANNEL, Fault, Slack},
    snapshot::assert_snapshot,
};

use super::{POST, UPDATE, direct_config, headings, until_calls};

const SAM: &str = "U0SAM";
const LOOKUP: &str = "users.lookupByEmail";

const WAITING: &str = "An agent that acts for you is waiting for approval: Delete workspace w1";
const DENIED: &str = "Denied: Delete workspace w1";

const PEOPLE: &str = "[[people]]\nname = 'kim'\nprincipals = ['slack:U0KIM']\n";

async fn start() -> (Announcer, Slack) {
    let slack = Slack::start();
    slack.add_user(SAM, "sam@example.com");
    let refund =
        inline("{ title = 'Refund {amount} in {workspace}', fields = { amount = 'string' } }");
    let drafted = inline("{ title = '{request} on {workspace}' }");
    let policy =
        policy_text().add_key("actions.refund", refund).add_key("actions.drop_table", drafted)
            + PEOPLE;
    (Announcer::with_policy(&direct_config(&slack), SHORT_DELAYS, &policy).await, slack)
}

async fn ask_for(backend: &Caller, person: &str, workspace: &str) -> String {
    backend.require_pending(for_person(person, request(workspace, "delete_workspace"))).await.id
}

#[tokio::test]
async fn owner_reads_that_their_agent_is_waiting_and_how_that_ended() {
    let (team, slack) = start().await;
    let call = request_with("w1", "refund", json!({"amount": "s3cret"}));
    let call = with_reason("s3cret", for_person("sam@example.com", call));

    let id = team.backend.require_pending(call.clone()).await.id;
    team.until_settled().await;
    let waiting = slack.messages(SAM).remove(0);
    team.alice.approve(&id).await;
    team.until_settled().await;
    team.backend.require_approved(call).await;
    team.backend.report(&id, OperationResult::Failed, "s3cret").await.unwrap();
    team.alice.stop("", "").await.unwrap();
    team.until_settled().await;

    let messages = slack.messages(SAM);
    assert!(messages[1..].iter().all(|reply| reply.thread_ts.as_ref() == Some(&waiting.ts)));
    let texts: Vec<&str> = [&waiting].into_iter().chain(&messages).map(|one| &*one.text).collect();
    assert_snapshot!("direct_messages", texts.join("\n\n"));

    let everything = format!("{:?}", slack.workspace().calls);
    assert!(!everything.contains("s3cret") && !everything.contains("alice"), "{everything}");
    assert!(slack.messages(CHANNEL).is_empty());
}

#[tokio::test]
async fn actions_name_stands_for_the_request_in_a_drafted_title() {
    let (team, slack) = start().await;
    let context = json!({"request": {"method": "DELETE", "path": "/tables/s3cret"}});
    let call = for_person("sam@example.com", request_with("ds", "drop_table", context));

    team.backend.require_pending(call).await;

    let expected = "An agent that acts for you is waiting for approval: Drop table on ds";
    assert_eq!(headings(&team, &slack, SAM).await, [expected]);
}

#[tokio::test]
async fn reply_is_repeated_after_a_kill_during_its_post() {
    for (fault, replies) in [(Fault::Hang, 1), (Fault::HangAfterEffect, 2)] {
        let (mut team, slack) = start().await;
        let id = ask_for(&team.backend, "sam@example.com", "w1").await;
        team.until_settled().await;
        slack.fail_once(POST, fault);
        team.alice.deny(&id).await;
        until_calls(&slack, POST, 2).await;
        team.kill().await;

        team.start().await;

        assert_eq!(headings(&team, &slack, SAM).await, vec![DENIED; 1 + replies], "{fault:?}");
        let messages = slack.messages(SAM);
        for reply in &messages[1..] {
            assert_eq!(reply.thread_ts.as_ref(), Some(&messages[0].ts), "{fault:?}");
        }
    }
}

#[tokio::test]
async fn reply_is_sent_without_its_thread_if_slack_refuses_that() {
    let (team, slack) = start().await;
    let id = ask_for(&team.backend, "sam@example.com", "w1").await;
    team.until_settled().await;
    slack.fail_once(POST, Fault::Error("restricted_action_non_threadable_channel"));

    team.alice.deny(&id).await;

    assert_eq!(headings(&team, &slack, SAM).await, [DENIED, DENIED]);
    assert_eq!(slack.messages(SAM)[1].thread_ts, None);
}

#[tokio::test]
async fn reminder_sends_no_second_direct_message() {
    let (team, slack) = start().await;
    ask_for(&team.backend, "sam@example.com", "w1").await;
    team.until_settled().await;

    team.database.set_clock_offset("61 minutes").await;
    let reminders = "SELECT count(*) FROM approval_authority.events WHERE type = 'ESCALATED'";
    team.database.until_count(reminders, 1..).await;

    assert_eq!(headings(&team, &slack, SAM).await, [WAITING]);
}

#[tokio::test]
async fn direct_message_that_cannot_be_updated_gets_a_follow_up() {
    for code in ["message_not_found", "edit_window_closed"] {
        let (team, slack) = start().await;
        slack.fail(UPDATE, Fault::Error(code));
        let id = ask_for(&team.backend, "sam@example.com", "w1").await;
        team.until_settled().await;

        team.alice.deny(&id).await;

        assert_eq!(headings(&team, &slack, SAM).await, [WAITING, DENIED], "{code}");
        assert_eq!(slack.messages(SAM)[1].thread_ts, None, "{code}");
        assert_eq!(slack.calls(UPDATE).len(), 1, "{code}");
    }
}

#[tokio::test]
async fn listed_person_is_reached_by_their_slack_principal() {
    let (team, slack) = start().await;
    slack.add_user("U0KIM", "kim@example.com");

    let id = ask_for(&team.backend, "kim", "w1").await;
    team.until_settled().await;
    team.backend.withdraw(&id).await.unwrap();

    // Their own agent has withdrawn it, so there is no reply.
    assert_eq!(headings(&team, &slack, "U0KIM").await, ["Withdrawn: Delete workspace w1"]);
    assert!(slack.calls(LOOKUP).is_empty());
}

#[tokio::test]
async fn recipient_who_is_unknown_no_full_member_or_unreachable_is_skipped() {
    let (team, slack) = start().await;
    for (id, field, value) in [
        ("U0GUEST", "is_restricted", json!(true)),
        ("U0BOT2", "is_bot", json!(true)),
        ("U0OUTSIDER", "team_id", json!("T0OTHER")),
        ("U0GONE", "deleted", json!(true)),
    ] {
        slack.add_user(id, &format!("{id}@example.com"));
        slack.change_user(id, field, value);
        ask_for(&team.backend, &format!("{id}@example.com"), id).await;
    }
    for (person, workspace) in
        [("nobody@example.com", "w1"), ("nobody@example.com", "w2"), ("sam", "w3"), ("kim", "w4")]
    {
        ask_for(&team.backend, person, workspace).await;
    }
    team.until_settled().await;
    assert!(slack.calls(POST).is_empty());
    assert_eq!(slack.calls(LOOKUP).len(), 5, "a miss is cached");

    slack.fail_once(POST, Fault::Error("user_disabled"));
    ask_for(&team.backend, "sam@example.com", "lost").await;
    ask_for(&team.backend, "sam@example.com", "next").await;

    let [heading] = &headings(&team, &slack, SAM).await[..] else { panic!("expected one") };
    assert!(heading.ends_with("Delete workspace next"), "{heading}");
}

#[tokio::test]
async fn flood_reaches_few_people_and_does_not_delay_another_requester() {
    let (mut team, slack) = start().await;
    team.drain().await;
    for number in 0..20 {
        slack.add_user(&format!("U{number}"), &format!("p{number}@example.com"));
        ask_for(&team.backend, "p0@example.com", &format!("again{number}")).await;
        ask_for(&team.backend, &format!("p{number}@example.com"), &format!("w{number}")).await;
    }
    ask_for(&team.gate.caller("backend-2").await, "sam@example.com", "other").await;

    team.start().await;
    team.until_settled().await;

    assert_eq!(slack.messages("U0").len(), 5);
    assert_eq!(slack.calls(LOOKUP).len(), 10 + 1);
    assert_eq!(slack.calls(POST).len(), 5 + 9 + 1);
    assert_eq!(slack.calls(POST)[1].arguments["channel"], SAM);
}

#[tokio::test]
async fn erasure_forgets_the_recipient() {
    let (team, _slack) = start().await;
    let rows = "SELECT count(*) FROM approval_authority.announcements WHERE recipient = 'U0SAM'";
    let id = ask_for(&team.backend, "sam@example.com", "w1").await;
    ask_for(&team.backend, "sam@example.com", "w2").await;
    team.until_settled().await;
    team.backend.withdraw(&id).await.unwrap();
    assert_eq!(team.database.count(rows).await, 2);

    let store = team.database.owners_store();
    store.erase(&Namespace::default_namespace(), id.parse().unwrap()).await.unwrap().unwrap();

    assert_eq!(team.database.count(rows).await, 1);
}
