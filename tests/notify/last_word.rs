//! After any sequence of events and restarts, a chat's last word about each request is true.

use std::time::Duration;

use approval_client::proto::{Approval, ApprovalState, OperationResult};
use approval_notify::Delays;
use fastrand::Rng;
use test_support::{
    announcements::Announcer,
    edit::{Edit, inline},
    harness::request,
    notify::{Endpoint, SHORT_DELAYS},
    receiver::Receiver,
    rng::seeded_rng,
    server::policy_text,
    slack::{CHANNEL, Fault, Slack},
};

use super::slack_app::channel_config;

/// Few enough that follow-ups name them all, and more than the app posts separately.
const REQUESTS: usize = 9;

const STEPS: usize = 60;

const DELAYS: Delays = Delays {
    batch_window: Duration::ZERO,
    message_interval: Duration::from_millis(500),
    first_retry: Duration::from_millis(20),
    ..SHORT_DELAYS
};

/// Under [`policy`], an approval expires after one step of the clock, and a request after two.
const CLOCK_STEP_MINUTES: u32 = 11;

const OVERDUE: &str = "SELECT count(*) FROM approval_authority.approvals
    WHERE state IN ('PENDING', 'APPROVED') AND expire_time <= approval_authority.clock()";

fn policy() -> String {
    policy_text()
        .set("defaults.approved_ttl", "10m")
        .set("defaults.pending_ttl", "20m")
        .set("defaults.escalate_after", inline("[]"))
}

/// Takes a request to one of its next stages, if it has any.
async fn advance(team: &Announcer, approval: &Approval, rng: &mut Rng) {
    let id = &approval.id;
    match (approval.state(), approval.result(), rng.u8(..8)) {
        (ApprovalState::Pending | ApprovalState::Approved, _, 0) => {
            team.backend.withdraw(id).await.unwrap();
        }
        (ApprovalState::Pending | ApprovalState::Approved, _, 3) => {
            let stop_id = team.alice.stop(&approval.workspace_id, "").await.unwrap();
            team.database.until_swept().await;
            team.alice.resume(&stop_id).await.unwrap();
        }
        (ApprovalState::Pending, _, 1) => drop(team.alice.deny(id).await),
        (ApprovalState::Pending, ..) => drop(team.alice.approve(id).await),
        (ApprovalState::Approved, _, 1 | 2) => drop(team.alice.revoke(id, "no").await.unwrap()),
        (ApprovalState::Approved, ..) => {
            team.backend.require_approved(request(&approval.workspace_id, &approval.action)).await;
        }
        (ApprovalState::Consumed, OperationResult::Unspecified | OperationResult::Unknown, _) => {
            let results =
                [OperationResult::Succeeded, OperationResult::Failed, OperationResult::Unknown];
            team.backend.report(id, rng.choice(results).unwrap(), "").await.unwrap();
        }
        _ => {}
    }
}

/// The headings that are true of a request.
fn true_headings(approval: &Approval) -> &'static [&'static str] {
    let was_approved = approval.decide_time.is_some();
    match (approval.state(), approval.result()) {
        (ApprovalState::Pending, _) => &["Approval requested", "Approval needed", "Requests"],
        (ApprovalState::Approved, _) => &["Approved"],
        (ApprovalState::Denied, _) => &["Denied"],
        (_, OperationResult::Failed) => &["Failed"],
        (_, OperationResult::Unknown) => &["Result unknown"],
        (_, OperationResult::Succeeded) => &["Approved", "Approved and used", "Succeeded"],
        (ApprovalState::Consumed, _) => &["Approved", "Approved and used"],
        (ApprovalState::Revoked, _) => &["Not used (approval revoked)"],
        (ApprovalState::Withdrawn, _) if was_approved => &["Not used (approval withdrawn)"],
        (ApprovalState::Withdrawn, _) => &["Withdrawn"],
        (ApprovalState::Expired, _) if was_approved => &["Not used (approval expired)"],
        (ApprovalState::Expired, _) => &["Expired"],
        (ApprovalState::Cancelled, _) if was_approved => {
            &["Not used (approval cancelled by a stop)"]
        }
        (ApprovalState::Cancelled, _) => &["Cancelled by a stop"],
        (ApprovalState::Unspecified, _) => &[],
    }
}

fn assert_last_word_is_true(chat: &str, approval: &Approval) {
    let title = format!("{}`", approval.title);
    // A request that ends at once is never announced, and a digest only counts some.
    let Some(last) = chat.lines().rfind(|line| line.contains(&title)) else { return };

    let is_listed = last.ends_with(&format!("`{title}"));
    let is_true = true_headings(approval).iter().any(|heading| match *heading {
        "Requests" => is_listed,
        heading => last.contains(&format!("{heading}: {title}")),
    });
    assert!(
        is_true,
        "{} is {:?}, but the last word is {last}\n\n{chat}",
        approval.title,
        approval.state()
    );
}

#[tokio::test]
async fn last_word_about_each_request_is_true() {
    let mut rng = seeded_rng();
    let slack = Slack::start();
    let mut webhook = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", webhook.address), "");
    let config = format!("{}{}", endpoint.config, channel_config(&slack));
    let mut team = Announcer::with_policy(&config, DELAYS, &policy()).await;

    let mut ids = Vec::new();
    let mut minutes = 0;
    for _ in 0..STEPS {
        match rng.u8(..17) {
            0 => team.kill().await,
            1 => team.drain().await,
            2 => {
                team.kill().await;
                team.rewind_cursors().await;
            }
            3 => {
                let method = rng.choice(["chat.postMessage", "chat.update"]).unwrap();
                let faults = [Fault::FailAfterEffect, Fault::Error("internal_error")];
                slack.fail_once(method, rng.choice(faults).unwrap());
            }
            4..=6 => team.start().await,
            7..=9 if ids.len() < REQUESTS => {
                let workspace = format!("w{}", ids.len());
                ids.push(team.backend.require_pending_id(&workspace, "delete_workspace").await);
            }
            10 => {
                minutes += CLOCK_STEP_MINUTES;
                team.database.set_clock_offset(&format!("{minutes} minutes")).await;
                team.database.until_none(OVERDUE).await;
            }
            _ if ids.is_empty() => {}
            _ => {
                let approval = team.backend.get(&ids[rng.usize(..ids.len())]).await.unwrap();
                advance(&team, &approval, &mut rng).await;
            }
        }
        // Lets the next step interrupt the notifier at a random point.
        tokio::time::sleep(Duration::from_millis(rng.u64(..80))).await;
    }
    team.start().await;
    team.until_settled().await;

    let webhook_messages = webhook.received();
    let through_webhook =
        webhook_messages.iter().map(|one| one.json()["text"].as_str().unwrap().to_owned());
    let through_app = slack.messages(CHANNEL).into_iter().map(|one| one.text);
    for chat in [through_webhook.collect::<Vec<_>>(), through_app.collect()] {
        for id in &ids {
            assert_last_word_is_true(&chat.join("\n"), &team.backend.get(id).await.unwrap());
        }
    }
}
