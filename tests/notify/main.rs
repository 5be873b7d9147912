//! Notifications: programs get every event, and people few messages.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

use test_support::receiver::Received;

mod backlogs;
mod bursts;
mod chats;
mod commands;
mod coverage;
mod failures;
mod follow_ups;
mod last_word;
mod load;
mod mail;
mod names;
mod ntfy;
mod people;
mod postfix;
mod programs;
mod slack_app;
mod slack_dialogs;
mod subtrees;
mod teams;
mod tenants;
mod wake_ups;

/// An inbox page. Nobody logs in to it here.
const INBOX: &str = "
[auth.jwt.corp]
issuer = \"https://login.example.com\"
audience = \"approvals\"
jwks = \"http://127.0.0.1:1/keys\"
[inbox]
listen = \"127.0.0.1:0\"
public_url = \"https://approvals.example.com\"
login = \"corp\"
client_id = \"approvals\"
";

/// Checks the signature with the standard's own library and one of the keys.
fn check_signature(received: &Received, key: &str) {
    let webhook = standardwebhooks::Webhook::new(key).unwrap();
    webhook.verify(&received.body, &received.headers).unwrap();
}
