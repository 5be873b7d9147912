//! The privileges of the service's login, and their limits for a thief of its password.

use approval_core::approval::{Decision, gate::GateOutcome};
use approval_store::{
    Store,
    postgres::{Cluster, Keep},
    schema::{
        SchemaStatus,
        role::{LogPrivileges, ROLE},
    },
};
use futures_util::future::try_join_all;
use test_support::{
    database::{Database, cluster_dir, connect, installation, store},
    edit::Edit,
    fixture::Fixture,
    program::refuses,
    server::{ServerBuilder, program, write_deployment},
    service::{Service, call},
};
use tokio_postgres::{Client, error::SqlState};

/// Forbidden statements. Each has rows that it could change.
const FORBIDDEN_STATEMENTS: &[&str] = &[
    "CREATE TABLE approval_authority.another (n integer)",
    "CREATE TABLE public.another (n integer)",
    "CREATE FUNCTION approval_authority.another() RETURNS integer LANGUAGE sql AS 'SELECT 1'",
    "CREATE OR REPLACE FUNCTION approval_authority.clock() RETURNS timestamptz LANGUAGE sql AS 'SELECT clock_timestamp()'",
    "ALTER TABLE approval_authority.approvals DROP CONSTRAINT approvals_workspace_id_check",
    "DROP TRIGGER approvals_changes ON approval_authority.approvals",
    "ALTER TABLE approval_authority.events DISABLE TRIGGER ALL",
    "ALTER FUNCTION approval_authority.prune_log SECURITY INVOKER",
    "CREATE TRIGGER another BEFORE INSERT ON approval_authority.events
        EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    "CREATE SCHEMA another",
    "DROP INDEX approval_authority.approvals_idempotency_key",
    "DROP SCHEMA approval_authority CASCADE",
    "TRUNCATE approval_authority.events",
    "TRUNCATE approval_authority.approvals CASCADE",
    "DELETE FROM approval_authority.denials",
    "UPDATE approval_authority.denials SET cooldown_end = now()",
    "INSERT INTO approval_authority.denials SELECT * FROM approval_authority.denials",
    "TRUNCATE approval_authority.open_approvals",
    "DELETE FROM approval_authority.open_approvals",
    "UPDATE approval_authority.open_approvals SET request_hash = sha256('')",
    "INSERT INTO approval_authority.open_approvals SELECT * FROM approval_authority.open_approvals",
    "TRUNCATE approval_authority.workspaces",
    "DELETE FROM approval_authority.stops",
    "UPDATE approval_authority.stops SET requester = 'tokens:nobody'",
    "TRUNCATE approval_authority.logs CASCADE",
    "TRUNCATE approval_authority.log_locks",
    "TRUNCATE approval_authority.schema_compatibility",
    "UPDATE approval_authority.events SET actor = 'tokens:nobody'",
    "UPDATE approval_authority.events SET revision = revision + 1",
    "DELETE FROM approval_authority.events",
    "DELETE FROM approval_authority.approvals",
    "DELETE FROM approval_authority.logs",
    "DELETE FROM approval_authority.log_locks",
    "UPDATE approval_authority.log_locks SET namespace = 'another'",
    "UPDATE approval_authority.logs SET epoch = gen_random_uuid()",
    "UPDATE approval_authority.logs SET floor_revision = 1000",
    "UPDATE approval_authority.approvals SET context = '{}'",
    "UPDATE approval_authority.approvals SET request_hash = sha256('')",
    "UPDATE approval_authority.approvals SET requested_by = 'tokens:nobody'",
    "UPDATE approval_authority.approvals SET on_behalf_of = 'nobody'",
    "UPDATE approval_authority.approvals SET workspace_id = 'another'",
    "UPDATE approval_authority.approvals SET approvals_required = 1",
    "INSERT INTO approval_authority.approvals (state, decide_time) VALUES ('APPROVED', clock_timestamp())",
    "INSERT INTO approval_authority.approvals (state, consumed_by) VALUES ('CONSUMED', 'tokens:nobody')",
    "INSERT INTO approval_authority.logs (namespace, floor_revision) VALUES ('another', 1000)",
    "UPDATE approval_authority.workspaces SET namespace = 'another'",
    "INSERT INTO approval_authority.schema_compatibility (migration, oldest_server) VALUES (99, '0.1.0')",
    "DELETE FROM approval_authority.new_history",
    "UPDATE approval_authority.history SET replay_cutoff = NULL",
    "DELETE FROM approval_authority.history",
    "INSERT INTO approval_authority.passkeys SELECT * FROM approval_authority.passkeys",
    "UPDATE approval_authority.passkeys SET credential = '{}'",
    "UPDATE approval_authority.passkeys SET invitation_hash = sha256('')",
    "UPDATE approval_authority.passkeys SET remove_time = NULL",
    "DELETE FROM approval_authority.passkeys",
    "INSERT INTO approval_authority.sessions (create_time) VALUES ('2999-01-01')",
    "SELECT version FROM approval_authority.schema_history",
    "INSERT INTO approval_authority.schema_history (version) VALUES (99)",
    "DELETE FROM approval_authority.schema_history",
    "SELECT approval_authority.prune_log('default', 86399999, 1000)",
    "SELECT approval_authority.tag(gen_random_uuid())",
    "SET session_replication_role = replica",
    "SET ROLE authority",
    "ALTER ROLE approval_authority_service CREATEROLE",
    "CREATE ROLE another",
    "COPY approval_authority.events TO PROGRAM 'cat'",
];

/// Everything that the role has been granted, as the database has understood
/// `migrations/grants.sql`.
const GRANTED: &str = "
    adopt_history() EXECUTE; adopt_timeline() EXECUTE;
    announcements DELETE; announcements INSERT; announcements SELECT; announcements.channel UPDATE;
    announcements.end_time UPDATE; announcements.message_id UPDATE; announcements.posted_revision UPDATE;
    announcements.recipient UPDATE; announcements.revision UPDATE; announcements.sequence_ids UPDATE;
    announcements.shown_revision UPDATE; announcements.shown_stage UPDATE; announcements.stage UPDATE;
    approvals SELECT; approvals.action INSERT; approvals.additional_reasons UPDATE; approvals.approvals_required INSERT;
    approvals.approved_ttl_ms INSERT; approvals.approver_names UPDATE;
    approvals.approvers_from INSERT; approvals.budget_excess INSERT;
    approvals.cancellation UPDATE; approvals.close_reason UPDATE; approvals.close_time UPDATE;
    approvals.closed_by UPDATE; approvals.closed_by_alias UPDATE;
    approvals.condition INSERT; approvals.consume_time UPDATE; approvals.consumed_by UPDATE;
    approvals.consumed_key UPDATE; approvals.context INSERT; approvals.cooldown_end UPDATE;
    approvals.create_time INSERT; approvals.decide_time UPDATE; approvals.denial_hash INSERT; approvals.deny_cooldown_ms INSERT;
    approvals.display_digest INSERT;
    approvals.escalate_after_ms INSERT; approvals.escalate_time INSERT; approvals.escalate_time UPDATE;
    approvals.escalated_to INSERT; approvals.escalated_to UPDATE; approvals.expire_time INSERT;
    approvals.expire_time UPDATE; approvals.first_request_time INSERT; approvals.id INSERT; approvals.namespace INSERT;
    approvals.needs_confirmation INSERT; approvals.on_behalf_of INSERT; approvals.policy_digest INSERT; approvals.reason INSERT;
    approvals.request_hash INSERT; approvals.requested_by INSERT;
    approvals.requester_alias INSERT; approvals.requester_names INSERT;
    approvals.result UPDATE; approvals.reviewable INSERT;
    approvals.self_approval INSERT; approvals.series_hash INSERT;
    approvals.stale_time INSERT; approvals.stale_time UPDATE;
    approvals.state INSERT; approvals.state UPDATE; approvals.tags INSERT; approvals.verdicts UPDATE;
    approvals.version INSERT; approvals.version UPDATE; approvals.workspace_id INSERT;
    budget_blocks DELETE; budget_blocks INSERT; budget_blocks SELECT; budget_blocks.start_time UPDATE; budget_uses SELECT;
    challenge_key SELECT; clock() EXECUTE; current_history() EXECUTE;
    denials SELECT; endpoint_cursors INSERT; endpoint_cursors SELECT; endpoint_cursors.event_time UPDATE;
    endpoint_cursors.failures UPDATE; endpoint_cursors.retry_time UPDATE; endpoint_cursors.revision UPDATE;
    endpoint_cursors.tag UPDATE; endpoints INSERT; endpoints SELECT; endpoints.holder UPDATE;
    endpoints.lease_end UPDATE; events INSERT; events SELECT;
    first_requests DELETE; first_requests INSERT; first_requests SELECT; first_requests.preceding_run UPDATE;
    first_requests.request_hash UPDATE; first_requests.request_time UPDATE; first_requests.update_time UPDATE;
    history SELECT; lifted_denials INSERT; lifted_denials SELECT; log_locks SELECT; log_locks.lockable UPDATE;
    log_locks.namespace INSERT; logs SELECT; logs.epoch INSERT; logs.namespace INSERT;
    max_future_offset() EXECUTE; new_history SELECT; new_history.id INSERT;
    open_approvals SELECT; open_approvals.wake_time UPDATE;
    passkey_announcements INSERT; passkey_announcements SELECT; passkeys SELECT; passkeys.sign_count UPDATE; passkeys.use_time UPDATE;
    prune_log() EXECUTE; prune_workspaces() EXECUTE;
    register_passkey() EXECUTE; request_groups DELETE; request_groups INSERT; request_groups SELECT;
    request_groups.first_time UPDATE; request_groups.last_time UPDATE; request_groups.names UPDATE; request_groups.request_count UPDATE;
    restores SELECT; review_passkeys() EXECUTE; schema USAGE;
    schema_compatibility SELECT; series INSERT; series SELECT; series.last_run UPDATE; series.run_time UPDATE;
    sessions DELETE; sessions SELECT; sessions.alias INSERT; sessions.claimed_names INSERT;
    sessions.groups INSERT; sessions.key_hash INSERT;
    sessions.login_for INSERT; sessions.login_time INSERT; sessions.may_approve INSERT; sessions.passkey INSERT;
    sessions.principal INSERT; sessions.use_time INSERT; sessions.use_time UPDATE; stop_changes SELECT;
    stops SELECT; stops.aliases INSERT; stops.id INSERT; stops.is_merged INSERT; stops.is_swept UPDATE;
    stops.namespace INSERT; stops.people INSERT; stops.reason INSERT; stops.requester INSERT;
    stops.resume_time UPDATE; stops.stop_time INSERT; stops.stopped_by INSERT;
    stops.stopped_by_alias INSERT; stops.workspace_id INSERT;
    tree_tiles INSERT; tree_tiles SELECT; tree_tiles.hashes UPDATE; trees INSERT; trees SELECT; trees.checkpoint UPDATE; trees.root UPDATE;
    trees.signed_size UPDATE; trees.size UPDATE;
    used_aliases INSERT; used_aliases SELECT; used_challenges DELETE; used_challenges INSERT; used_challenges SELECT;
    workspaces INSERT; workspaces SELECT;
    workspaces.display_name UPDATE; workspaces.is_deleted UPDATE; workspaces.parent_id UPDATE;
    workspaces.replay_cutoff UPDATE; workspaces.revision UPDATE; workspaces.tags UPDATE";

/// All privileges of others than the owner, with the grantor.
const GRANTS: &str = "
SELECT g.grantee::regrole::text, string_agg(g.line, '; ' ORDER BY g.line COLLATE \"C\") FROM (
    SELECT a.grantee, 'schema ' || a.privilege_type AS line, n.nspowner AS owner
    FROM pg_namespace AS n CROSS JOIN aclexplode(n.nspacl) AS a WHERE n.nspname = 'approval_authority'
    UNION ALL SELECT a.grantee, c.relname || ' ' || a.privilege_type, c.relowner
    FROM pg_class AS c CROSS JOIN aclexplode(c.relacl) AS a WHERE c.relnamespace = 'approval_authority'::regnamespace
    UNION ALL SELECT a.grantee, c.relname || '.' || t.attname || ' ' || a.privilege_type, c.relowner
    FROM pg_class AS c JOIN pg_attribute AS t ON t.attrelid = c.oid CROSS JOIN aclexplode(t.attacl) AS a
    WHERE c.relnamespace = 'approval_authority'::regnamespace
    UNION ALL SELECT a.grantee, p.proname || '() ' || a.privilege_type, p.proowner
    FROM pg_proc AS p CROSS JOIN aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) AS a
    WHERE p.pronamespace = 'approval_authority'::regnamespace
) AS g WHERE g.grantee <> g.owner GROUP BY g.grantee";

async fn one_approved() -> (Database, Client) {
    let Fixture { database, server, backend, alice, admin, .. } = Fixture::new().await;
    alice.approve(&backend.require_pending_id("w1", "delete_workspace").await).await;
    admin.put_workspace("w1", "").await.unwrap();
    server.drain().await;
    let thief = connect(&database.url).await;
    (database, thief)
}

#[tokio::test]
async fn the_services_password_cannot_change_events() {
    let (_database, thief) = one_approved().await;
    for statement in FORBIDDEN_STATEMENTS {
        let error = thief.batch_execute(statement).await.expect_err(statement);
        assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{statement}: {error:?}");
    }
    let lock = "UPDATE approval_authority.log_locks SET lockable = false";
    let error = thief.batch_execute(lock).await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::CHECK_VIOLATION));
}

/// Statements that the triggers refuse. w1 is pending and needs two approvers, w2 is approved, w3
/// consumed, w4 denied.
const UNLOGGED_CHANGES: &[&str] = &[
    "UPDATE approval_authority.approvals SET state = 'APPROVED', version = version + 1, decide_time = create_time,
        expire_time = create_time + interval '1 minute' WHERE workspace_id = 'w1'",
    "UPDATE approval_authority.approvals SET verdicts = '[{\"approver\": \"tokens:alice\", \"decision\": \"APPROVE\"}]'
        WHERE workspace_id = 'w1'",
    "UPDATE approval_authority.approvals SET verdicts = '[]' WHERE workspace_id = 'w2'",
    "UPDATE approval_authority.approvals SET verdicts = '[]', result = 'FAILED' WHERE workspace_id = 'w3'",
    "WITH a AS (UPDATE approval_authority.approvals SET state = 'APPROVED', version = 2, decide_time = create_time,
                expire_time = create_time + interval '1 minute',
                verdicts = '[{\"approver\": \"tokens:alice\", \"decision\": \"APPROVE\"}]'
            WHERE workspace_id = 'w1' RETURNING namespace, id, expire_time, create_time)
        INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT a.namespace, (SELECT max(e.revision) + 1 FROM approval_authority.events AS e), 'APPROVED', 'w1', a.id, 2,
            'APPROVED', '[{\"approver\": \"tokens:alice\", \"decision\": \"APPROVE\"}]', a.expire_time, a.create_time,
            gen_random_uuid() FROM a",
    "UPDATE approval_authority.approvals SET state = 'CONSUMED', decide_time = create_time,
        expire_time = create_time + interval '1 minute',
        consume_time = create_time, consumed_by = 'tokens:backend', consumed_key = 'k' WHERE workspace_id = 'w1'",
    "UPDATE approval_authority.approvals SET state = 'CONSUMED', consume_time = decide_time,
        consumed_by = 'tokens:backend' WHERE workspace_id = 'w2'",
    "UPDATE approval_authority.approvals SET state = 'WITHDRAWN' WHERE workspace_id = 'w1'",
    "UPDATE approval_authority.approvals SET expire_time = expire_time + interval '8760 hours',
        decide_time = decide_time + interval '8760 hours' WHERE workspace_id = 'w2'",
    "UPDATE approval_authority.approvals SET state = 'APPROVED', consume_time = NULL, consumed_by = NULL
        WHERE workspace_id = 'w3'",
    "UPDATE approval_authority.approvals SET consumed_key = 'another' WHERE workspace_id = 'w3'",
    "UPDATE approval_authority.approvals SET state = 'PENDING', cooldown_end = NULL, decide_time = NULL
        WHERE workspace_id = 'w4'",
    "UPDATE approval_authority.approvals SET cooldown_end = create_time WHERE workspace_id = 'w4'",
    "UPDATE approval_authority.approvals SET additional_reasons = '[\"the boss agreed\"]' WHERE workspace_id = 'w1'",
    "UPDATE approval_authority.workspaces SET parent_id = 'team' WHERE id = 'w1'",
    "DELETE FROM approval_authority.workspaces WHERE id = 'w1'",
    "UPDATE approval_authority.workspaces SET is_deleted = true WHERE id = 'w1'",
    "UPDATE approval_authority.workspaces SET replay_cutoff = now() WHERE id = 'w1';
        UPDATE approval_authority.workspaces SET replay_cutoff = NULL WHERE id = 'w1'",
    "UPDATE approval_authority.workspaces SET tags = '[\"sandbox\"]' WHERE id = 'w1'",
    "UPDATE approval_authority.approvals SET stale_time = create_time WHERE workspace_id = 'w1'",
    "UPDATE approval_authority.stops SET resume_time = stop_time",
    "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT e.namespace, 9223372036854775807, e.type, e.workspace_id, e.approval_id, 99, e.state, e.verdicts,
            e.expire_time, e.event_time, e.batch_id FROM approval_authority.events AS e WHERE e.revision = 1",
    "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT 'unused', 9223372036854775807, e.type, e.workspace_id, e.approval_id, 1, e.state, e.verdicts,
            e.expire_time, e.event_time, e.batch_id FROM approval_authority.events AS e WHERE e.revision = 1",
    // Retention could delete an old event at once.
    "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT e.namespace, (SELECT max(l.revision) + 1 FROM approval_authority.events AS l), e.type, e.workspace_id,
            e.approval_id, 99, e.state, e.verdicts, e.expire_time, e.event_time - interval '2 days', e.batch_id
        FROM approval_authority.events AS e WHERE e.revision = 1",
];

#[tokio::test]
async fn service_password_cannot_approve_without_an_event() {
    let Fixture { database, backend, alice, admin, .. } = Fixture::new().await;

    backend.require("w1", "org_token_mint").await;
    for workspace in ["w2", "w3"] {
        alice.approve(&backend.require_pending_id(workspace, "delete_workspace").await).await;
    }
    backend.require("w3", "delete_workspace").await;
    alice.deny(&backend.require_pending_id("w4", "delete_workspace").await).await;
    for workspace in ["team", "w1"] {
        admin.put_workspace(workspace, "").await.unwrap();
    }
    alice.stop("", "nobody").await.unwrap();

    let thief = connect(&database.url).await;
    for statement in UNLOGGED_CHANGES {
        for constraints in ["DEFERRED", "IMMEDIATE"] {
            let theft = format!("BEGIN; SET CONSTRAINTS ALL {constraints}; {statement}; COMMIT");
            let error = thief.batch_execute(&theft).await.expect_err(statement);
            assert_eq!(
                error.code(),
                Some(&SqlState::INSUFFICIENT_PRIVILEGE),
                "{statement}: {error:?}"
            );
            thief.batch_execute("ROLLBACK").await.expect("nothing is changed");
        }
    }
}

#[tokio::test]
async fn only_the_role_has_privileges_and_only_those_in_grants_sql() {
    assert_granted(&Database::new().await.connect().await).await;
}

async fn assert_granted(owner: &Client) {
    let rows = owner.query(GRANTS, &[]).await.unwrap();
    let granted: Vec<(String, String)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    let expected = GRANTED.split_whitespace().collect::<Vec<&str>>().join(" ");
    assert_eq!(granted, [(ROLE.to_owned(), expected)]);
}

/// A caller must not change the meaning of names in functions that run as their owner.
#[tokio::test]
async fn functions_that_run_as_their_owner_have_a_search_path_of_their_own() {
    let database = Database::new().await;
    let query = "SELECT count(*) FROM pg_proc AS p WHERE p.pronamespace = 'approval_authority'::regnamespace
        AND p.prosecdef AND p.proconfig[1] IS DISTINCT FROM 'search_path=pg_catalog, pg_temp'";
    assert_eq!(database.count(query).await, 0);
    assert_eq!(database.count(&query.must_replace("IS DISTINCT FROM", "=")).await, 16);
}

#[tokio::test]
async fn a_login_needs_the_role_and_extra_privileges_are_reported() {
    let database = Database::new().await;
    assert_eq!(database.store().privileges().await.unwrap(), LogPrivileges::Append);
    let owners = database.owners_store().privileges().await.unwrap();
    assert_eq!(owners, LogPrivileges::Rewrite("authority".to_owned()));
    let create = "CREATE ROLE stranger LOGIN";
    database.execute(create).await;
    let stranger = store(&database.url.must_replace("user=service", "user=stranger"));
    let status = stranger.schema_status().await.unwrap();
    assert_eq!(status, SchemaStatus::NotGranted("stranger".to_owned()));
}

#[tokio::test]
async fn migrate_revokes_other_privileges() {
    let database = Database::new().await;
    let owner = database.connect().await;
    let service = database.store();

    for (change, can_rewrite) in [
        ("GRANT UPDATE ON approval_authority.events TO approval_authority_service", true),
        ("GRANT UPDATE (note) ON approval_authority.events TO PUBLIC", true),
        ("GRANT DELETE ON approval_authority.approvals TO approval_authority_service", false),
        ("GRANT EXECUTE ON FUNCTION approval_authority.tag TO PUBLIC", false),
        (
            "REVOKE UPDATE (state) ON approval_authority.approvals FROM approval_authority_service",
            false,
        ),
    ] {
        owner.batch_execute(change).await.unwrap();
        let rewrites =
            service.privileges().await.unwrap() == LogPrivileges::Rewrite("service".to_owned());
        assert_eq!(rewrites, can_rewrite, "{change}");

        database.owners_store().migrate().await.unwrap();
        assert_eq!(service.privileges().await.unwrap(), LogPrivileges::Append);
        assert_granted(&owner).await;
    }
}

#[tokio::test]
async fn recent_and_open_approvals_cannot_be_deleted() {
    let service = Service::new().await;
    let used = service.pending().await;
    service.decide(used, Decision::Approve).await.unwrap();
    assert!(matches!(service.require(call()).await, Ok(GateOutcome::Approved { .. })));
    service.pending().await;
    let thief = connect(&service.database.url).await;
    let cut = async |age: &str, chunk: i32| -> Result<Option<i64>, tokio_postgres::Error> {
        let call = format!("SELECT approval_authority.prune_log('default', {age}, {chunk})");
        Ok(thief.query_one(&call, &[]).await?.get(0))
    };
    let left = async || {
        let approvals = "approval_authority.approvals";
        let events = "approval_authority.events";
        let count =
            async |table| service.database.count(&format!("SELECT count(*) FROM {table}")).await;
        (count(approvals).await, count(events).await)
    };

    service.database.set_clock_offset("23 hours").await;
    for age in ["86399999", "0", "-86400000", "-9223372036854775808"] {
        let error = cut(age, 1000).await.expect_err(age);
        assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{age}: {error:?}");
    }
    for age in ["86400000", "NULL"] {
        assert_eq!(cut(age, 1000).await.unwrap().unwrap_or_default(), 0, "{age}");
    }
    assert_eq!(left().await, (2, 4));

    service.database.set_clock_offset("25 hours").await;
    let day = "86400000";
    for (chunk, deleted, approvals) in [(2, 2, 2), (1000, 1, 1), (1000, 0, 1)] {
        assert_eq!(cut(day, chunk).await.unwrap(), Some(deleted));
        assert_eq!(left().await.0, approvals, "it goes with its last event");
    }
    assert_eq!(
        service.database.count("SELECT floor_revision FROM approval_authority.logs").await,
        3
    );
    assert_eq!(left().await, (1, 1), "what is open");
}

/// The program names the mistake to an operator who configured the wrong login.
#[tokio::test]
async fn serve_reports_what_is_wrong_with_its_database_login() {
    let database = Database::new().await;
    let mut as_owner = ServerBuilder::new(&database.owner_url).spawn().await;
    as_owner.logs("the database role authority can change events").await;

    let create = "CREATE ROLE newcomer LOGIN";
    database.execute(create).await;
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url.must_replace("user=service", "user=newcomer"), "");
    let why = refuses(dir.path()).await;
    assert!(why.contains("GRANT approval_authority_service TO newcomer"), "{why}");

    let older = "DELETE FROM approval_authority.schema_compatibility";
    database.execute(older).await;
    let config = write_deployment(dir.path(), &database.url, "");
    let text = std::fs::read_to_string(&config).unwrap();
    let migrating = text.add_key("database.migrate_on_start", true);
    std::fs::write(&config, migrating).unwrap();
    let why = refuses(dir.path()).await;
    assert!(why.contains("permission denied") && why.contains("as the owner"), "{why}");
}

/// Covers database owners with and without CREATEROLE. Roles are shared by the whole cluster.
#[tokio::test]
#[ignore = "slow"]
async fn migrate_makes_the_role_or_says_what_to_run() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await;
    let cluster = cluster.unwrap();
    let administrator = connect(&cluster.url("postgres")).await;
    for statement in ["CREATE ROLE owner LOGIN", "CREATE DATABASE approvals OWNER owner"] {
        administrator.batch_execute(statement).await.unwrap();
    }
    let owner = store(&cluster.url_as("owner", "approvals"));
    let files = tempfile::tempdir().unwrap();
    write_deployment(files.path(), &cluster.url_as("owner", "approvals"), "");
    let refused = program().arg("migrate").current_dir(files.path()).output().await.unwrap();
    let why = String::from_utf8(refused.stderr).unwrap();
    assert!(why.contains("CREATEROLE") && !why.contains("owner's login"), "{why}");
    assert!(why.contains("CREATE ROLE approval_authority_service NOLOGIN"), "{why}");
    let schemas = "SELECT count(*) FROM pg_namespace WHERE nspname = 'approval_authority'";
    let there = connect(&cluster.url("approvals")).await.query_one(schemas, &[]).await;
    assert_eq!(there.unwrap().get::<_, i64>(0), 0, "nothing is done by halves");

    let databases = ["one", "two", "three", "four"];
    for database in databases {
        cluster.create_database(database).await.unwrap();
    }
    let at_once = databases.map(|database| store(&cluster.url(database)));
    try_join_all(at_once.iter().map(Store::migrate)).await.expect("all make one role");

    owner.migrate().await.unwrap();
    cluster.add_login("service", ROLE).await.unwrap();
    let service = store(&cluster.url_as("service", "approvals"));
    assert_eq!(service.privileges().await.unwrap(), LogPrivileges::Append);
}
