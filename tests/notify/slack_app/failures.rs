//! Servers that die between two steps of sending, and errors from Slack.

use std::time::Duration;

use approval_api::names::Namespace;
use test_support::{
    harness::request,
    poll::eventually,
    requests::for_person,
    slack::{CHANNEL, Fault},
};

use super::{NO_INTERVAL, POST, UPDATE, headings, start, until_calls};

const NEEDED: &str = "Approval needed: Delete workspace w1";
const DENIED: &str = "Denied: Delete workspace w1";

#[tokio::test]
async fn request_is_posted_again_after_a_kill_during_its_post() {
    for (fault, expected) in
        [(Fault::Hang, &[DENIED][..]), (Fault::HangAfterEffect, &[NEEDED, DENIED])]
    {
        let (mut team, slack) = start(NO_INTERVAL).await;
        slack.fail_once(POST, fault);
        let id = team.backend.require_pending_id("w1", "delete_workspace").await;
        until_calls(&slack, POST, 1).await;
        team.kill().await;

        team.start().await;
        team.until_settled().await;
        team.alice.deny(&id).await;

        assert_eq!(headings(&team, &slack, CHANNEL).await, expected, "{fault:?}");
        assert!(slack.messages(CHANNEL)[0].text.contains(&format!("/approvals/{id}|")));
    }
}

#[tokio::test]
async fn orphan_gets_a_follow_up_if_its_request_ends_before_the_restart() {
    let (mut team, slack) = start(NO_INTERVAL).await;
    slack.fail_once(POST, Fault::HangAfterEffect);
    let id = team.backend.require_pending_id("w1", "delete_workspace").await;
    until_calls(&slack, POST, 1).await;
    team.kill().await;

    team.alice.deny(&id).await;
    team.start().await;

    assert_eq!(headings(&team, &slack, CHANNEL).await, [NEEDED, DENIED]);
}

#[tokio::test]
async fn updates_continue_without_a_duplicate_after_a_kill_before_the_cursor_moves() {
    let (mut team, slack) = start(NO_INTERVAL).await;
    let id = team.announce("w1").await;
    team.kill().await;
    team.rewind_cursors().await;

    team.start().await;
    team.until_settled().await;
    team.alice.deny(&id).await;

    assert_eq!(headings(&team, &slack, CHANNEL).await, [DENIED]);
}

#[tokio::test]
async fn update_is_repeated_after_a_kill_during_it() {
    for (fault, updates) in [(Fault::Hang, 1), (Fault::HangAfterEffect, 2)] {
        let (mut team, slack) = start(NO_INTERVAL).await;
        slack.fail_once(UPDATE, fault);
        team.alice.deny(&team.announce("w1").await).await;
        until_calls(&slack, UPDATE, 1).await;
        team.kill().await;

        team.start().await;

        assert_eq!(headings(&team, &slack, CHANNEL).await, [DENIED], "{fault:?}");
        assert_eq!(slack.messages(CHANNEL)[0].updates, updates, "{fault:?}");
    }
}

#[tokio::test]
async fn late_update_from_a_server_without_the_lease_is_corrected() {
    let (mut team, slack) = start(NO_INTERVAL).await;
    let id = team.announce("w1").await;
    slack.fail_once(UPDATE, Fault::Hold);
    team.alice.approve(&id).await;
    eventually("the update is on its way", async || slack.is_holding()).await;

    // A kill leaves the update's own task running, as the loss of the lease does.
    team.kill().await;
    team.alice.revoke(&id, "a mistake").await.unwrap();
    team.start().await;
    let revoked = ["Not used (approval revoked): Delete workspace w1"];
    assert_eq!(headings(&team, &slack, CHANNEL).await, revoked);

    slack.release();
    until_calls(&slack, UPDATE, 3).await;
    assert!(slack.calls(UPDATE)[1].arguments["text"].starts_with("`Approved"));
    assert_eq!(headings(&team, &slack, CHANNEL).await, revoked);
}

#[tokio::test]
async fn message_that_cannot_be_updated_gets_a_follow_up() {
    for code in ["message_not_found", "edit_window_closed"] {
        let (team, slack) = start(NO_INTERVAL).await;
        slack.fail(UPDATE, Fault::Error(code));

        team.alice.deny(&team.announce("w1").await).await;

        assert_eq!(headings(&team, &slack, CHANNEL).await, [NEEDED, DENIED], "{code}");
        assert_eq!(slack.calls(UPDATE).len(), 1, "{code}");
    }
}

#[tokio::test]
async fn invalid_blocks_are_replaced_by_a_fallback_with_the_state() {
    let (team, slack) = start(NO_INTERVAL).await;
    slack.fail_once(POST, Fault::Error("invalid_blocks"));
    slack.fail_once(UPDATE, Fault::Error("invalid_blocks"));

    let id = team.announce("w1").await;
    assert_eq!(headings(&team, &slack, CHANNEL).await, ["Approval needed"]);
    team.alice.deny(&id).await;

    assert_eq!(headings(&team, &slack, CHANNEL).await, ["Denied"]);
    assert!(slack.messages(CHANNEL)[0].text.contains(&format!("/approvals/{id}|")));
}

#[tokio::test]
async fn other_errors_are_an_outage_that_neither_loses_nor_shortens_a_message() {
    let delays = approval_notify::Delays { first_retry: Duration::from_millis(1), ..NO_INTERVAL };
    let (team, slack) = start(delays).await;
    for code in ["invalid_auth", "not_in_channel"].into_iter().chain(["unheard_of"; 6]) {
        slack.fail_once(POST, Fault::Error(code));
        slack.fail_once(UPDATE, Fault::Error(code));
    }

    let id = team.announce("w1").await;
    assert_eq!(headings(&team, &slack, CHANNEL).await, [NEEDED]);
    team.alice.deny(&id).await;

    assert_eq!(headings(&team, &slack, CHANNEL).await, [DENIED]);
    assert_eq!((slack.calls(POST).len(), slack.calls(UPDATE).len()), (9, 9));
}

#[tokio::test]
async fn reminder_is_sent_without_its_thread_if_that_is_locked() {
    let (team, slack) = start(NO_INTERVAL).await;
    let id = team.announce("w1").await;
    slack.fail_once(POST, Fault::Error("restricted_action_thread_locked"));

    team.database.set_clock_offset("61 minutes").await;
    until_calls(&slack, POST, 3).await;
    team.alice.deny(&id).await;

    assert_eq!(headings(&team, &slack, CHANNEL).await, [DENIED, "Reminder: Delete workspace w1"]);
    assert_eq!(slack.messages(CHANNEL)[1].thread_ts, None);
}

#[tokio::test]
async fn severe_request_loses_its_mention_only_if_that_alone_is_refused() {
    let heading = "Approval needed (high severity): Drop database in prod";
    let with_mention = format!("<!channel> :rotating_light: {heading}");
    // If the message without the mention fails too, the whole channel has an outage.
    for (refusals, expected) in [(1, heading), (2, with_mention.as_str())] {
        let (team, slack) = start(NO_INTERVAL).await;
        for _ in 0..refusals {
            slack.fail_once(POST, Fault::Error("restricted_action"));
        }

        team.backend.require_pending_id("prod", "drop_database").await;

        assert_eq!(headings(&team, &slack, CHANNEL).await, [expected]);
    }
}

#[tokio::test]
async fn message_that_keeps_failing_holds_up_no_edit() {
    let (team, slack) = start(NO_INTERVAL).await;
    let id = team.announce("w1").await;
    slack.fail(POST, Fault::Error("unheard_of"));
    team.backend.require_pending_id("w2", "delete_workspace").await;
    until_calls(&slack, POST, 2).await;

    team.alice.deny(&id).await;

    until_calls(&slack, UPDATE, 1).await;
    assert!(slack.messages(CHANNEL)[0].text.contains(DENIED));
}

#[tokio::test]
async fn rate_limit_delays_the_next_attempt_as_slack_asks() {
    let (team, slack) = start(NO_INTERVAL).await;
    slack.fail_once(POST, Fault::RateLimit(1));

    team.announce("w1").await;

    let [limited, accepted] = &slack.calls(POST)[..] else { panic!("expected two calls") };
    assert!(accepted.time - limited.time >= Duration::from_secs(1));
}

#[tokio::test]
async fn retried_update_omits_erased_data() {
    let (team, slack) = start(NO_INTERVAL).await;
    let call = for_person("samantha", request("w1", "delete_workspace"));
    let id = team.backend.require_pending(call).await.id;
    team.until_settled().await;
    slack.fail(UPDATE, Fault::Error("internal_error"));
    team.backend.withdraw(&id).await.unwrap();
    until_calls(&slack, UPDATE, 1).await;

    let store = team.database.owners_store();
    store.erase(&Namespace::default_namespace(), id.parse().unwrap()).await.unwrap().unwrap();
    // One attempt may have read the event before the erasure.
    let attempts = slack.calls(UPDATE).len();
    until_calls(&slack, UPDATE, attempts + 1).await;
    slack.recover();

    assert_eq!(headings(&team, &slack, CHANNEL).await, ["Withdrawn: Delete workspace w1"]);
    assert!(slack.calls(UPDATE)[0].arguments["text"].contains("samantha"));
    assert!(!slack.messages(CHANNEL)[0].text.contains("samantha"));
}
