//! Messages in a channel.

use approval_client::proto::{ApprovalState, OperationResult};
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_support::{
    announcements::Announcer,
    database::Database,
    harness::{request, request_with},
    notify::{SHORT_DELAYS, until_followed},
    poll::eventually,
    requests::{for_person, with_reason},
    server::ServerBuilder,
    slack::{CHANNEL, Slack, check_with_sdk},
    snapshot::assert_snapshot,
};

use super::{POST, UPDATE, channel_config, direct_config, headings, start};

/// The text of the channel's only message, once nothing more is due.
async fn only_text(team: &Announcer, slack: &Slack) -> String {
    team.until_settled().await;
    let [message] = &slack.messages(CHANNEL)[..] else { panic!("expected one message") };
    assert_eq!(message.button("review"), None, "nobody would handle it");
    assert_eq!(message.blocks[0]["text"]["text"], message.text);
    message.text.clone()
}

#[tokio::test]
async fn one_message_follows_a_request_to_its_result() {
    let (team, slack) = start(SHORT_DELAYS).await;
    let call = request_with("w1", "org_token_mint", json!({"scope": "s3cret"}));
    let call = with_reason("the old token expires", call);

    let id = team.backend.require_pending(call.clone()).await.id;
    let mut texts = vec![only_text(&team, &slack).await];
    for approver in [&team.alice, &team.bob] {
        approver.approve(&id).await;
        texts.push(only_text(&team, &slack).await);
    }
    team.backend.require_approved(call).await;
    texts.push(only_text(&team, &slack).await);
    team.backend.report(&id, OperationResult::Failed, "s3cret output").await.unwrap();
    texts.push(only_text(&team, &slack).await);

    let texts = texts.join("\n\n");
    assert!(!texts.contains("s3cret"), "{texts}");
    assert_snapshot!("updates", texts);
    assert_eq!(slack.messages(CHANNEL)[0].blocks.as_array().unwrap().len(), 1, "no buttons");
}

#[tokio::test]
async fn approval_that_expires_unused_says_so() {
    let (team, slack) = start(SHORT_DELAYS).await;
    let id = team.announce("w1").await;
    team.alice.approve(&id).await;

    team.database.set_clock_offset("61 minutes").await;
    team.backend.until_state(&id, ApprovalState::Expired).await;

    let expected = ["Not used (approval expired): Delete workspace w1"];
    assert_eq!(headings(&team, &slack, CHANNEL).await, expected);
}

#[tokio::test]
async fn denial_does_not_show_the_approvers_reason() {
    let (team, slack) = start(SHORT_DELAYS).await;
    team.alice.ask_for_change(&team.announce("w1").await, "s3cret").await;

    let text = only_text(&team, &slack).await;
    assert!(text.starts_with("`Change requested: ") && !text.contains("s3cret"), "{text}");
}

#[tokio::test]
async fn requesters_text_is_literal_in_posts_and_updates() {
    let (team, slack) = start(SHORT_DELAYS).await;
    let reason = "<!channel> see <http://evil.example|this> `now`";
    let id =
        team.backend.require_pending(with_reason(reason, request("w1", "secret_write"))).await.id;
    let posted = only_text(&team, &slack).await;
    team.alice.deny(&id).await;

    for text in [posted, only_text(&team, &slack).await] {
        let why = "Why: `&lt;!channel&gt; see &lt;http[:]//evil[.]example|this&gt; ｀now｀`";
        assert!(text.contains(why), "{text}");
    }
    assert_eq!(slack.messages(CHANNEL)[0].blocks[0]["text"]["verbatim"], true);
}

#[tokio::test]
async fn reminder_is_a_broadcast_reply_that_a_replay_does_not_repeat() {
    let (mut team, slack) = start(SHORT_DELAYS).await;
    let id = team.announce("w1").await;
    team.database.set_clock_offset("61 minutes").await;
    super::until_calls(&slack, POST, 2).await;
    team.until_settled().await;

    team.drain().await;
    team.rewind_cursors().await;
    team.start().await;
    team.until_settled().await;
    team.alice.deny(&id).await;

    let expected = ["Denied: Delete workspace w1", "Reminder: Delete workspace w1"];
    assert_eq!(headings(&team, &slack, CHANNEL).await, expected);
    let [request, reminder] = &slack.messages(CHANNEL)[..] else { unreachable!() };
    assert_eq!(reminder.thread_ts.as_ref(), Some(&request.ts));
    assert!(reminder.is_broadcast);
}

/// A `launch` needs two of the approvers.
fn launch_policy(approvers: &str) -> String {
    format!(
        "[actions.launch]
        approvals_required = 2
        [[bindings]]
        role = 'requester'
        principals = ['tokens:backend']
        workspaces = ['*']
        [[bindings]]
        role = 'approver'
        principals = [{approvers}]
        workspaces = ['*']
        actions = ['*']\n"
    )
}

async fn until_heading(slack: &Slack, heading: &str) {
    eventually(heading, async || match &slack.messages(CHANNEL)[..] {
        [message] => message.text.starts_with(&format!("`{heading}: Launch in w1`")),
        _ => false,
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn message_says_whether_a_reload_or_a_restart_has_unblocked_its_request() {
    let database = Database::new().await;
    let slack = Slack::start();
    // Alice cannot approve a request that is made for her.
    let blocking = launch_policy("'tokens:alice', 'tokens:bob'");
    let builder =
        || ServerBuilder::new(&database.url).policy(&blocking).config(&channel_config(&slack));
    let server = builder().spawn().await;
    until_followed(&database, "payments").await;
    server
        .caller("backend")
        .await
        .require_pending(for_person("alice", request("w1", "launch")))
        .await;
    until_heading(&slack, "Cannot be approved").await;

    server.write("policy.toml", &launch_policy("'tokens:alice', 'tokens:bob', 'tokens:admin'"));
    server.signal(Signal::SIGHUP);
    until_heading(&slack, "Approval needed").await;

    server.stop().await;
    let _restarted = builder().spawn().await;
    until_heading(&slack, "Cannot be approved").await;
}

/// Makes 200 requests while nobody notifies. The last one has high severity.
async fn burst(team: &mut Announcer) -> Vec<String> {
    team.drain().await;
    let mut ids = Vec::new();
    let workspaces: Vec<String> = (1..200).map(|number| format!("w{number}")).collect();
    for chunk in workspaces.chunks(20) {
        let calls =
            chunk.iter().map(|one| team.backend.require_pending_id(one, "delete_workspace"));
        ids.extend(join_all(calls).await);
    }
    ids.push(team.backend.require_pending_id("prod", "drop_database").await);
    ids
}

#[tokio::test]
async fn burst_becomes_five_messages_and_a_digest_with_follow_ups() {
    let (mut team, slack) = start(SHORT_DELAYS).await;
    let ids = burst(&mut team).await;
    team.start().await;

    let posted = headings(&team, &slack, CHANNEL).await;
    assert_eq!(posted.len(), 6, "{posted:#?}");
    assert!(posted[0].ends_with("Approval needed (high severity): Drop database in prod"));
    assert_eq!(posted[5], "195 requests for approval");

    team.drain().await;
    team.rewind_cursors().await;
    team.start().await;
    assert_eq!(headings(&team, &slack, CHANNEL).await, posted);

    team.alice.deny(&ids[100]).await;
    assert_eq!(headings(&team, &slack, CHANNEL).await[6..], ["Denied: Delete workspace w101"]);
    assert!(slack.calls(POST).iter().all(|call| call.error.is_none()), "it kept the rate limit");
}

#[tokio::test]
async fn due_follow_up_comes_before_a_later_requests_own_message() {
    let (mut team, slack) = start(SHORT_DELAYS).await;
    for number in 1..=5 {
        team.announce(&format!("w{number}")).await;
    }
    let in_digest = team.announce("again").await;

    // The next server may post five more requests separately.
    team.drain().await;
    team.alice.approve(&in_digest).await;
    team.backend.require_approved(request("again", "delete_workspace")).await;
    team.backend.require_pending_id("again", "delete_workspace").await;
    team.start().await;

    let expected = [
        "Approval requested: Delete workspace again",
        "Approved and used: Delete workspace again",
        "Approval needed: Delete workspace again",
    ];
    assert_eq!(headings(&team, &slack, CHANNEL).await[5..], expected);
}

#[tokio::test]
async fn stop_is_announced_before_a_burst() {
    let (mut team, slack) = start(SHORT_DELAYS).await;
    burst(&mut team).await;
    team.alice.stop("elsewhere", "").await.unwrap();
    team.start().await;

    let posted = headings(&team, &slack, CHANNEL).await;
    assert!(posted[0].contains("everything in elsewhere"), "{posted:#?}");
    assert_eq!(posted.len(), 7, "{posted:#?}");
}

#[tokio::test]
async fn stop_is_announced_before_its_cancellations_are_shown() {
    let (mut team, slack) = start(SHORT_DELAYS).await;
    let id = team.announce("w1").await;
    team.drain().await;
    team.alice.stop("", "").await.unwrap();
    team.backend.until_state(&id, ApprovalState::Cancelled).await;
    team.start().await;

    let expected = ["Cancelled by a stop: Delete workspace w1", "Stopped: everything"];
    assert_eq!(headings(&team, &slack, CHANNEL).await, expected);
    let methods: Vec<String> =
        slack.workspace().calls.iter().map(|one| one.method.clone()).collect();
    assert_eq!(methods, [POST, POST, UPDATE]);
    assert_eq!(slack.messages(CHANNEL)[1].blocks.as_array().unwrap().len(), 1, "no buttons");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn slacks_sdk_accepts_every_kind_of_message() {
    let slack = Slack::start();
    slack.add_user("U0SAM", "sam@example.com");
    let config = channel_config(&slack) + &direct_config(&slack);
    let mut team = Announcer::new(&config, SHORT_DELAYS).await;

    let call = with_reason(&"<&>".repeat(300), request("w0", "delete_workspace"));
    let id = team.backend.require_pending(for_person("sam@example.com", call)).await.id;
    team.until_settled().await;
    team.alice.deny(&id).await;
    burst(&mut team).await;
    team.alice.stop("elsewhere", "").await.unwrap();
    team.start().await;
    team.until_settled().await;

    let calls = [slack.calls(POST), slack.calls(UPDATE)].concat();
    let messages: Vec<Value> =
        calls.iter().map(|call| call.arguments["blocks"].parse().unwrap()).collect();
    assert_eq!(messages.len(), 12);
    assert_eq!(check_with_sdk(&messages).await, Ok(()));

    let text = json!({"type": "mrkdwn", "text": "x".repeat(3_001)});
    assert!(check_with_sdk(&[json!([{"type": "section", "text": text}])]).await.is_err());
}
