//! Maria loses her role. Her passkey must not work for the next person with that name.

use nix::sys::signal::Signal;
use reqwest::StatusCode;
use test_support::{
    edit::Edit,
    server::{ServerBuilder, policy_text, tokens_text},
};
use uuid::Uuid;

use super::{POLICY, PasskeyInbox};

const IN_GRACE: &str =
    "SELECT count(*) FROM approval_authority.passkeys WHERE grace_end IS NOT NULL";

fn with_maria() -> String {
    policy_text() + POLICY
}

fn without_maria() -> String {
    with_maria().must_replace("passkeys:maria", "passkeys:mraia")
}

impl PasskeyInbox {
    /// Replaces the policy, and waits for a line in the log.
    async fn reload_until(&mut self, policy: &str, logged: &str) {
        self.process.write("policy.toml", policy);
        self.process.signal(Signal::SIGHUP);
        self.process.logs(logged).await;
    }

    /// Whether a new session of a passkey can approve. The reload has ended the earlier one.
    async fn can_approve(&self, passkey: Uuid, workspace: &str) -> bool {
        let key = Uuid::now_v7();
        let insert = format!(
            "INSERT INTO approval_authority.sessions
                (key_hash, principal, groups, may_approve, passkey, use_time)
            SELECT sha256('{key}'), principal, '[]', true, id, approval_authority.clock()
            FROM approval_authority.passkeys WHERE id = '{passkey}'"
        );
        self.database.execute(&insert).await;
        let cookie = &format!("session={key}");

        let id = self.request(workspace, "delete_workspace").await;
        let reply = self.post("/decide", cookie, &self.decision(&id, "approve").await).await;
        let is_approved = !self.backend.get(&id).await.unwrap().verdicts.is_empty();
        assert!(!is_approved || reply.status == StatusCode::SEE_OTHER, "{}", reply.text);
        is_approved
    }
}

#[tokio::test]
async fn passkey_stops_working_for_good_after_a_day_without_a_role() {
    let mut site = PasskeyInbox::new().await;
    let (maria, _) = site.session_of("maria").await;
    let (noor, _) = site.session_of("noor").await;
    site.reload_until(&without_maria(), "will be removed in a day").await;

    site.database.set_clock_offset("25 hours").await;
    site.reload_until(&with_maria(), "had no role for a day").await;

    assert!(!site.can_approve(maria, "w1").await);
    assert!(site.can_approve(noor, "w2").await);
}

#[tokio::test]
async fn typo_that_is_corrected_within_a_day_costs_no_passkey() {
    let mut site = PasskeyInbox::new().await;
    let (maria, _) = site.session_of("maria").await;
    site.reload_until(&without_maria(), "will be removed in a day").await;

    site.database.set_clock_offset("23 hours").await;
    site.reload_until(&with_maria(), "reloaded the policy").await;

    site.database.until_count(IN_GRACE, 0..=0).await;
    assert!(site.can_approve(maria, "w1").await);
}

#[tokio::test]
async fn downtime_does_not_count_towards_the_day() {
    let mut site = PasskeyInbox::new().await;
    site.session_of("maria").await;
    site.reload_until(&without_maria(), "will be removed in a day").await;
    let PasskeyInbox { process, database, .. } = site;
    process.stop().await;

    // The server comes back after a week, still with the typo.
    database.set_clock_offset("7 days").await;
    let server = ServerBuilder::new(&database.url).policy(&without_maria()).start().await;
    let postponed = format!("{IN_GRACE} AND grace_end > approval_authority.clock()");
    database.until_count(&postponed, 1..=1).await;

    // A restart postpones the end, but does not prevent it.
    database.set_clock_offset("8 days").await;
    server.reload(&without_maria(), &tokens_text()).await;
    let removed = "SELECT count(*) FROM approval_authority.passkeys WHERE remove_time IS NOT NULL";
    database.until_count(removed, 1..=1).await;
}
