//! The URLs, privileges and limits that providers hand out.

use approval_client::proto::WatchStart;
use approval_store::postgres::{Cluster, Keep};
use test_support::{
    database::{Database, cluster_dir, installation, store},
    fixture::Fixture,
    harness::{assert_error, request},
    program::{refuses, run},
    server::{Process, ServerBuilder, program, run_as_owner, write_deployment},
    watch,
};
use tonic::Code;

#[tokio::test]
#[ignore = "slow"]
async fn connect_timeout_waits_for_a_database_that_wakes_up_slowly() {
    // On the shared cluster, the signal of another test's DROP DATABASE would end the delay.
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &[], Keep::Nothing).await.unwrap();
    let slow = format!("{} options=-cpost_auth_delay=7", cluster.url("postgres"));
    store(&slow).schema_status().await.unwrap_err();
    store(&format!("{slow} connect_timeout=120")).schema_status().await.unwrap();
}

#[tokio::test]
async fn transaction_timeout_makes_the_database_unavailable() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    // Before PostgreSQL 17, which introduced the setting, the trigger raises its error.
    let time_out = "CREATE FUNCTION time_out() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('server_version_num')::integer < 170000 THEN
                RAISE SQLSTATE '25P04';
            END IF;
            SET LOCAL transaction_timeout = 1;
            PERFORM pg_sleep(60);
        END $$;
        CREATE TRIGGER time_out BEFORE INSERT ON approval_authority.logs EXECUTE FUNCTION time_out()";
    database.execute(time_out).await;
    let failed = backend.ask(request("w1", "delete_workspace")).await;
    let failed = assert_error(failed, Code::Unavailable, "STORE_UNAVAILABLE");
    assert_eq!(failed.message(), "the database is unavailable; this attempt changed nothing");
}

/// Creates a login with the database's name, because all tests share the roles. Returns its URL.
async fn new_login(database: &Database, attributes: &str) -> String {
    let create = format!("CREATE ROLE {} LOGIN {attributes}", database.name);
    database.execute(&create).await;
    format!("{} user={}", database.url, database.name)
}

#[tokio::test]
async fn owner_of_only_the_schema_can_migrate_back_up_and_restore() {
    let from_administrator = async || {
        let database = Database::empty().await;
        let owner_url = new_login(&database, "").await;
        let create = format!("CREATE SCHEMA approval_authority AUTHORIZATION {}", database.name);
        database.execute(&create).await;
        Database { owner_url, ..database }
    };
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("backup.tar.gz").display().to_string();
    let old = from_administrator().await;
    run_as_owner(&old.owner_url, &["migrate"]).await;
    let server = ServerBuilder::new(&old.url).start().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    run_as_owner(&old.owner_url, &["backup", &archive]).await;

    let new = from_administrator().await;
    let printed = run_as_owner(&new.owner_url, &["restore", &archive]).await;
    assert!(printed.contains("open approvals cancelled: 1"), "{printed}");
    for catalog in ["pg_class", "pg_constraint", "pg_description", "pg_proc", "pg_trigger"] {
        let count = format!("SELECT count(*) FROM {catalog}");
        assert_eq!(new.count(&count).await, old.count(&count).await, "{catalog}");
    }
}

/// Runs `migrate`, which must fail, and returns its error.
async fn failed_migration(url: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), url, "");
    let mut migrate = program();
    migrate.current_dir(dir.path()).arg("migrate");

    let output = run(migrate).await;
    assert_eq!(output.code, Some(1), "{output:?}");
    output.err
}

#[tokio::test]
async fn owner_who_may_not_create_the_schema_is_told_how_to_get_it() {
    let database = Database::empty().await;
    let owner_url = new_login(&database, "").await;

    let error = failed_migration(&owner_url).await;

    assert!(error.contains("the schema approval_authority does not exist"), "{error}");
    assert!(!error.contains("owner's login"), "{error}");
    let statement = error.split('`').nth(1).unwrap();
    database.execute(statement).await;
    run_as_owner(&owner_url, &["migrate"]).await;
}

#[tokio::test]
async fn service_login_is_not_advised_to_own_the_schema() {
    let database = Database::empty().await;

    let error = failed_migration(&database.url).await;

    assert!(error.contains("needs the schema owner's login"), "{error}");
    assert!(!error.contains("AUTHORIZATION"), "{error}");
}

#[tokio::test]
async fn server_that_could_not_deliver_events_names_the_missing_grant() {
    let database = Database::new().await;
    let administrator = database.connect().await;
    let revoke = "UPDATE pg_proc SET proacl = '{authority=X/authority}'
        WHERE proname = 'pg_logical_emit_message'";
    administrator.batch_execute(revoke).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, "");
    let why = refuses(dir.path()).await;
    administrator.batch_execute(why.split_once("to run: ").expect(&why).1).await.unwrap();

    let server = Process::of(dir).await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    watch::events(&server.caller("alice").await, watch::from(WatchStart::Oldest), 1).await;
}

#[tokio::test]
async fn server_needs_only_one_connection_besides_its_pool() {
    for pool_size in [1, 2] {
        let database = Database::new().await;
        let limit =
            format!("CONNECTION LIMIT {} IN ROLE approval_authority_service", pool_size + 1);
        let builder = ServerBuilder::new(&new_login(&database, &limit).await);
        let server =
            builder.settings(&[("DATABASE__POOL_SIZE", &pool_size.to_string())]).spawn().await;
        server.caller("backend").await.require("w1", "delete_workspace").await;
    }
}

#[tokio::test]
async fn database_with_another_encoding_than_utf8_is_refused() {
    for encoding in ["LATIN1", "SQL_ASCII"] {
        let database = Database::with_encoding(encoding).await;
        let dir = tempfile::tempdir().unwrap();
        write_deployment(dir.path(), &database.owner_url, "");

        for arguments in [&["migrate"][..], &["migrate", "--status"], &["serve"]] {
            let mut command = program();
            command.current_dir(dir.path()).args(arguments);
            let refused = run(command).await;
            assert_eq!(refused.code, Some(1), "{refused:?}");
            assert!(refused.err.contains(&format!("encoding is {encoding}")), "{refused:?}");
            assert!(refused.err.contains("CREATE DATABASE approvals ENCODING"), "{refused:?}");
        }
        assert_eq!(database.count("SELECT count(*) FROM pg_stat_user_tables").await, 0);
    }
}
