//! The URLs, privileges and limits that providers hand out.

use tonic::Code;

use crate::{
    database::{Database, store},
    harness::{TestServer, refusal, request},
};

#[tokio::test]
#[ignore = "slow"]
async fn connect_timeout_waits_for_a_database_that_wakes_up_slowly() {
    let database = Database::new().await;
    let slow = format!("{} options=-cpost_auth_delay=7", database.owner_url);
    store(&slow).schema_status().await.unwrap_err();
    store(&format!("{slow} connect_timeout=120")).schema_status().await.unwrap();
}

#[tokio::test]
async fn transaction_timeout_makes_the_database_unavailable() {
    let (database, server) = TestServer::new().await;
    // Before PostgreSQL 17, which introduced the setting, the trigger raises its error.
    let time_out = "CREATE FUNCTION time_out() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('server_version_num')::integer < 170000 THEN
                RAISE SQLSTATE '25P04';
            END IF;
            SET LOCAL transaction_timeout = 1;
            PERFORM pg_sleep(60);
        END $$;
        CREATE TRIGGER time_out BEFORE INSERT ON approval_authority.logs EXECUTE FUNCTION time_out()";
    database.connect().await.batch_execute(time_out).await.unwrap();
    let backend = server.caller("backend").await;
    let failed = backend.ask(request("w1", "delete_workspace")).await.unwrap_err();
    assert_eq!(refusal(&failed), (Code::Unavailable, "STORE_UNAVAILABLE".to_owned()));
    assert_eq!(failed.message(), "the database is unavailable; nothing was decided");
}
