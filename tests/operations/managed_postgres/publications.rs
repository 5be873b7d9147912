//! Providers publish all tables for upgrades and for change data capture. PostgreSQL then refuses
//! to update or delete rows that a subscriber could not identify.

use test_support::{
    database::Database,
    server::{ServerBuilder, run_as_owner},
};

const PUBLISH: &str = "CREATE PUBLICATION everything FOR ALL TABLES";

const IDENTIFY_BY_ALL_COLUMNS: &str = "DO $$ DECLARE name text; BEGIN
    FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'approval_authority' LOOP
        EXECUTE format('ALTER TABLE approval_authority.%I REPLICA IDENTITY FULL', name);
    END LOOP;
END $$";

/// Only PostgreSQL 18 and newer object to a generated column, but this test finds one on any
/// version.
#[tokio::test]
async fn every_table_has_a_primary_key_and_no_generated_column() {
    let unsuitable = "SELECT ARRAY(SELECT c.relname::text FROM pg_class AS c
        WHERE c.relnamespace = 'approval_authority'::regnamespace AND c.relkind = 'r' AND (
            NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
            OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '')))";
    let database = Database::new().await;
    let row = database.connect().await.query_one(unsuitable, &[]).await.unwrap();
    assert_eq!(row.get::<_, Vec<&str>>(0), Vec::<&str>::new());
}

#[tokio::test]
async fn published_database_can_be_resumed_and_restored() {
    for setup in [PUBLISH.to_owned(), format!("{PUBLISH}; {IDENTIFY_BY_ALL_COLUMNS}")] {
        let database = Database::new().await;
        database.execute(&setup).await;
        let server = ServerBuilder::new(&database.url).start().await;
        let alice = server.caller("alice").await;
        alice.resume(&alice.stop("w1", "").await.unwrap()).await.expect(&setup);
        server.caller("backend").await.require("w2", "delete_workspace").await;
        server.drain().await;
        let printed = run_as_owner(&database.owner_url, &["migrate", "--new-history"]).await;
        assert!(printed.contains("open approvals cancelled: 1"), "{printed}");
    }
}
