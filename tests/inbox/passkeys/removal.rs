//! A thief has decided with a stolen passkey, and the key is removed.

use approval_api::names::{Principal, Text};
use approval_client::proto::{ApprovalState, Outcome};
use approval_core::error::Error;
use reqwest::StatusCode;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{PasskeyInbox, answer, session_cookie, signatures::site_with_evidence};

impl PasskeyInbox {
    /// Registers a key that cannot sign, and returns its id and the cookie of its session.
    pub(super) async fn session_of(&self, name: &str) -> (Uuid, String) {
        let principal = Principal::new("passkeys", name).unwrap();
        let owner = self.database.owners_store();
        let id = owner.invite(&principal, &Sha256::digest("secret").into()).await.unwrap();
        let credential = serde_json::json!({});
        assert!(
            owner
                .logins()
                .register_passkey(id, "secret", id.as_bytes(), &credential, "Phone")
                .await
                .unwrap()
        );
        let insert = format!(
            "INSERT INTO approval_authority.sessions (key_hash, principal, groups, may_approve, passkey, use_time)
            VALUES (sha256('{id}'), '{principal}', '[]', true, '{id}', now())"
        );
        self.database.execute(&insert).await;
        (id, format!("session={id}"))
    }

    async fn decide(&self, cookie: &str, id: &str, decision: &str) {
        let reply = self.post("/decide", cookie, &self.decision(id, decision).await).await;
        assert_eq!(reply.status, StatusCode::SEE_OTHER, "{}", reply.text);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn removal_voids_the_keys_approvals_and_lists_what_it_did() {
    let (site, _dir, _) = site_with_evidence().await;
    let mut stolen = site.phone_of("maria").await;
    let listed = site.run(&["passkeys", "list"]).await;
    let key = listed.split(' ').next().unwrap();
    // The stolen key only signs here: the session is that of another key.
    let (_, other_session) = site.session_of("maria").await;
    let (_, noor) = site.session_of("noor").await;
    let own_session = session_cookie(&mut stolen).await;
    let mut confirm = async |path: &str, form: super::Fields| {
        let signed = answer(&mut stolen, &site.prompt(path, &other_session, &form).await).await;
        let reply = site.post(path, &other_session, &[form, signed].concat()).await;
        assert_eq!(reply.status, StatusCode::SEE_OTHER, "{}", reply.text);
    };

    let stop = site.process.caller("alice").await.stop("", "").await.unwrap();
    confirm("/resume", vec![("stop", stop.clone()), ("reason", "fine".to_owned())]).await;
    let lifted = site.request("w1", "delete_workspace").await;
    site.decide(&noor, &lifted, "deny").await;
    let mut lift = site.decision(&lifted, "").await;
    lift[1] = ("change", "lift".to_owned());
    confirm("/change", lift).await;
    let ran = site.request("w2", "delete_workspace").await;
    site.decide(&own_session, &ran, "approve").await;
    assert_eq!(site.backend.require("w2", "delete_workspace").await.outcome(), Outcome::Approved);
    let unused = site.request("w3", "drop_database").await;
    confirm("/decide", site.decision(&unused, "approve").await).await;
    let denied = site.request("w4", "delete_workspace").await;
    confirm("/decide", site.decision(&denied, "deny").await).await;
    let pending = site.request("w5", "org_token_mint").await;
    site.decide(&own_session, &pending, "approve").await;

    let report = site.run(&["passkeys", "remove", key]).await;
    let line = |id: &str, words: &str| {
        let mut lines = report.lines();
        lines.position(|line| line.contains(id) && line.contains(words)).expect(&report)
    };
    let newest_first = [
        line(&pending, "verdict voided").max(line(&unused, "approval revoked")),
        line(&ran, "operation ran"),
        line(&lifted, "denial lifted"),
        line(&stop, "stop resumed"),
    ];
    assert!(newest_first.is_sorted(), "{report}");
    assert_eq!(site.state(&unused).await, ApprovalState::Revoked);
    assert_eq!(site.state(&denied).await, ApprovalState::Denied);
    assert_eq!(site.count("events WHERE type = 'VERDICT_VOIDED'").await, 1);
    assert!(site.run(&["passkeys", "remove", key]).await.contains(&ran), "it can be repeated");

    site.decide(&noor, &pending, "approve").await;
    assert_eq!(site.state(&pending).await, ApprovalState::Pending);
    site.decide(&other_session, &pending, "approve").await;
    assert_eq!(site.backend.require("w5", "org_token_mint").await.outcome(), Outcome::Approved);
    let (code, text) = site.audit(&[]).await;
    assert!(code == 0 && text.contains("signed with a passkey: 2"), "{text}");
}

#[tokio::test]
async fn removed_person_loses_sessions_and_approvals_even_if_the_reload_fails() {
    let site = PasskeyInbox::new().await;
    let (_, maria) = site.session_of("maria").await;
    let (_, noor) = site.session_of("noor").await;
    let unused = site.request("w1", "delete_workspace").await;
    let pending = site.request("w2", "org_token_mint").await;
    for id in [&unused, &pending] {
        site.decide(&maria, id, "approve").await;
    }
    site.invite("maria").await;
    // The command cannot find this server's admin port.
    let removed = site.run_as(&site.database.owner_url, &["person", "remove", "maria"]).await;
    assert!(String::from_utf8_lossy(&removed.stderr).contains("needs a reload"), "{removed:?}");

    assert!(!site.run(&["passkeys", "list"]).await.contains("maria"));
    assert_eq!(site.state(&unused).await, ApprovalState::Revoked);
    site.decide(&noor, &pending, "approve").await;
    site.post("/decide", &maria, &site.decision(&pending, "approve").await).await;
    assert_eq!(site.state(&pending).await, ApprovalState::Pending);
}

/// The key is removed without the command's sweep, as if that had been interrupted.
#[tokio::test]
async fn removed_key_is_checked_under_the_logs_lock() {
    let site = PasskeyInbox::new().await;
    let (key, thief) = site.session_of("maria").await;
    let (_, noor) = site.session_of("noor").await;
    let unused = site.request("w1", "delete_workspace").await;
    let pending = site.request("w2", "org_token_mint").await;
    for id in [&unused, &pending] {
        site.decide(&thief, id, "approve").await;
    }
    let in_flight = site.request("w3", "delete_workspace").await;
    let form = site.decision(&in_flight, "approve").await;
    let holder = site.database.connect().await;
    let lock = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";
    holder.batch_execute(lock).await.unwrap();
    let remove = async {
        site.database.until_a_lock_is_waited_for().await;
        site.database.owners_store().remove_passkeys(&[key]).await.unwrap();
        holder.batch_execute("ROLLBACK").await.unwrap();
    };
    let (reply, ()) = tokio::join!(site.post("/decide", &thief, &form), remove);
    reply.assert_refused("a valid credential is required");
    assert_eq!(site.state(&in_flight).await, ApprovalState::Pending);

    assert_eq!(site.backend.require("w1", "delete_workspace").await.outcome(), Outcome::Pending);
    assert_eq!(site.state(&unused).await, ApprovalState::Revoked);
    site.decide(&noor, &pending, "approve").await;
    assert_eq!(site.state(&pending).await, ApprovalState::Pending);

    site.process.caller("alice").await.stop("", "").await.unwrap();
    let store = site.database.store();
    let stop = store.active_stops().await.unwrap().remove(0);
    let resumed = store.resume(&stop, &stop.stopped_by, &[key], Text::empty()).await;
    assert_eq!(resumed, Err(Error::Unauthenticated));
}

#[tokio::test]
async fn registration_ends_the_persons_other_invitations() {
    let site = PasskeyInbox::new().await;
    site.invite("maria").await;
    site.invite("noor").await;
    site.session_of("maria").await;
    let listed = site.run(&["passkeys", "list"]).await;
    let invited: Vec<&str> = listed.lines().filter(|line| line.contains("invitation")).collect();
    assert!(matches!(invited[..], [only] if only.contains("noor")), "{listed}");
}
