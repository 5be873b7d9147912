//! The URLs, privileges and limits that providers hand out.

use crate::database::{Database, store};

#[tokio::test]
#[ignore = "slow"]
async fn connect_timeout_waits_for_a_database_that_wakes_up_slowly() {
    let database = Database::new().await;
    let slow = format!("{} options=-cpost_auth_delay=7", database.owner_url);
    store(&slow).schema_status().await.unwrap_err();
    store(&format!("{slow} connect_timeout=120")).schema_status().await.unwrap();
}
