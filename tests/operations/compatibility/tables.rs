//! The tables that are empty in the fixtures of 0.2.0 keep their meaning too.

use std::fs;

use tempfile::TempDir;
use test_support::{documents::root, notify::Endpoint, receiver::Receiver, server::Process};

use super::{
    REFUSED,
    fixture::{Fixture, Upgraded, assert_success, run_in},
};

/// Rows in the format of 0.2.0. The chat `team` has read the whole log, and was told of the passkey
/// and of the request in the workspace `pending`.
const ROWS: &str = "
    SET search_path = approval_authority;
    INSERT INTO endpoints (name, holder, lease_end, create_time)
    VALUES ('team', gen_random_uuid(), clock() - interval '1 second', clock() - interval '1 hour');
    INSERT INTO passkey_announcements (passkey, endpoint) SELECT id, 'team' FROM passkeys;

    INSERT INTO endpoint_cursors (endpoint, namespace, revision, tag, event_time)
    SELECT DISTINCT ON (namespace) 'team', namespace, revision,
        ('x' || left(replace(batch_id::text, '-', ''), 16))::bit(64)::bigint, event_time
    FROM events ORDER BY namespace, revision DESC;

    INSERT INTO announcements (endpoint, namespace, approval_id, revision, stage, end_time,
        shown_revision, shown_stage, sequence_ids)
    SELECT 'team', namespace, approval_id, revision, 'PENDING', expire_time, revision, 'PENDING', '{}'
    FROM events WHERE workspace_id = 'pending' AND type = 'REQUESTED';

    SET session_replication_role = replica;
    INSERT INTO used_aliases (name, principal)
    VALUES ('ops-bot@corp.example', 'tokens:backend'), ('ops-bot@', 'tokens:backend');

    INSERT INTO request_groups (namespace, backend, key, outcome, method, route, action, target,
        names, request_count, first_time, last_time)
    VALUES ('default', 'api', sha256('a group'), 'allowed', 'GET', 'GET /{rest...}', '', '/orgs',
        '[[], []]', 711, clock() - interval '1 hour', clock());
";

async fn upgrade(endpoint: &Endpoint) -> (Fixture, Upgraded) {
    let fixture = Fixture(root().join("tests/fixtures/0.2.0"));
    let database = fixture.load().await;
    database.execute(ROWS).await;
    let dir = TempDir::new().unwrap();
    fixture.copy_to(dir.path(), &database);
    let config = fixture.read("approval-authority.toml") + &endpoint.config;
    fs::write(dir.path().join("approval-authority.toml"), config).unwrap();

    assert_success(&run_in(dir.path(), &["migrate"]).await);
    (fixture, Upgraded { server: Process::of(dir).await })
}

#[tokio::test]
async fn announcements_cursors_traffic_counts_and_aliases_still_apply() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("team", "slack", &format!("http://{}/x", chat.address), "");
    let (fixture, upgraded) = upgrade(&endpoint).await;
    let bob = upgraded.person("bob");

    // The chat gets no old request again, and only an announced one gets a follow-up.
    let recorded = fixture.approvals();
    let all = recorded["approvals"].as_array().unwrap();
    let pending = all.iter().find(|approval| approval["workspaceId"] == "pending").unwrap();
    let id = pending["id"].as_str().unwrap();
    let hash = pending["requestHash"].as_str().unwrap();
    assert_success(&bob.runs(&["deny", id, "--request-hash", hash, "--reason", "in use"]).await);
    let message = chat.next().await.json()["text"].to_string();
    assert!(message.contains("Denied"), "{message}");

    let observed = upgraded.person("viewer").runs(&["observed", "--output", "json"]).await;
    assert!(observed.out.contains("711"), "{observed:?}");

    let stop = ["stop", "--requester", "ops-bot@corp.example", "--reason", "a test"];
    assert_success(&bob.runs(&stop).await);
    let stopped = upgraded.require("w9", "delete_workspace", &serde_json::json!({})).await;
    assert_eq!(stopped.code, REFUSED, "{stopped:?}");
}
