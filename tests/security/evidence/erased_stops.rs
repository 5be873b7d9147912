//! `erase` removes the names and the reasons of a resumed stop, and the log still verifies.

use approval_client::proto::ListStopsRequest;
use approval_evidence::VerifyError;
use test_support::server::{program, write_deployment};

use super::{SigningDeployment, alterations::DISABLE_PROTECTIONS};

const COUNT_NAMES: &str = "SELECT count(*) FROM (
    SELECT s::text FROM approval_authority.stops AS s
    UNION ALL SELECT e::text FROM approval_authority.events AS e
) AS rows (text) WHERE text ~ 'sam@|alice|runs wild|it is off'";

/// Runs `erase` as the owner. An error is what it has printed.
async fn erase(site: &SigningDeployment, id: &str) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &site.database.owner_url, "");
    let output = program().current_dir(dir.path()).args(["erase", id]).output().await.unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

#[tokio::test]
async fn stop_is_erased_only_once_it_refuses_nothing() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let alice = server.caller("alice").await;
    let id = alice.stop("", "sam@example.com").await.unwrap();
    site.database.until_swept().await;

    site.database.set_clock_offset("1 hour").await;
    assert!(erase(&site, &id).await.unwrap_err().contains("still in force"));
    alice.resume(&id).await.unwrap();
    assert!(erase(&site, &id).await.unwrap_err().contains("still in force"));
    assert_eq!(site.database.count(COUNT_NAMES).await, 3);

    site.database.set_clock_offset("71 minutes").await;
    erase(&site, &id).await.unwrap();

    assert_eq!(site.database.count(COUNT_NAMES).await, 0);
    let past = ListStopsRequest { resumed: true, ..Default::default() };
    let listed = alice.approvals.clone().list_stops(past).await.unwrap().into_inner().stops;
    assert!(listed[0].resumption.as_ref().unwrap().erased);
    assert!(erase(&site, &id).await.unwrap_err().contains("already erased"));
    let tree = site.until_signed().await;
    assert_eq!(site.audit(&site.database.store(), &tree).await.unwrap().erased, 2);
}

#[tokio::test]
async fn audit_reports_an_erasure_of_an_active_stop() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let id = server.caller("alice").await.stop("", "sam@example.com").await.unwrap();
    site.database.until_swept().await;
    let tree = site.until_signed().await;
    server.stop().await;

    // The owner makes the stop look resumed, but only while `erase` runs.
    let set_resume_time = |time| {
        format!("{DISABLE_PROTECTIONS}; UPDATE approval_authority.stops SET resume_time = {time}")
    };
    site.database.execute(&set_resume_time("stop_time")).await;
    site.database.set_clock_offset("1 hour").await;
    erase(&site, &id).await.unwrap();
    site.database.execute(&set_resume_time("NULL")).await;

    let audited = site.audit(&site.database.store(), &tree).await;
    let Err(VerifyError::Altered(why)) = audited else { panic!("{audited:?}") };
    assert!(why.contains(&format!("the active stop {id} was erased")), "{why}");
}
