//! Servers cache only the start of a long reason.

use test_support::{
    fixture::Fixture,
    harness::{assert_error, request},
    server::run_as_owner,
    site::Site,
};
use tonic::Code;

use super::stop_with_reason;

/// A reason of 2,000 characters that ends with `marker`.
fn long_reason(marker: &str) -> String {
    format!("{marker:é>2000}")
}

fn cut_reason() -> String {
    format!("{}…", "é".repeat(199))
}

async fn page(site: &Site, path: &str) -> String {
    site.send("alice", path, None).await.text().await.unwrap()
}

#[tokio::test]
async fn ungated_call_gets_at_most_200_characters_of_the_reason() {
    for (reason, shown) in [(long_reason("end"), cut_reason()), ("é".repeat(200), "é".repeat(200))]
    {
        let Fixture { backend, alice, .. } = Fixture::new().await;
        stop_with_reason(&alice, "", &reason).await.unwrap();

        let call = backend.ask(request("w1", "unlisted")).await;

        let status = assert_error(call, Code::FailedPrecondition, "STOPPED");
        assert_eq!(status.message(), format!("stopped by tokens:alice: {shown}"));
    }
}

#[tokio::test]
async fn list_and_owners_command_show_the_complete_reason() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    let reason = long_reason("end");

    let stop = stop_with_reason(&alice, "", &reason).await.unwrap();

    assert_eq!(alice.stops().await[0].reason, reason);
    let force_resume = ["force-resume", &stop.id, "--reason", "it is off"];
    assert!(run_as_owner(&database.owner_url, &force_resume).await.contains(&reason));
}

#[tokio::test]
async fn complete_reason_is_only_in_the_list_of_stops() {
    let fixture = Fixture::start_with(|server| server.inbox()).await;
    let site = Site::of(&fixture).await;
    let reason = long_reason("end");

    stop_with_reason(&fixture.alice, "", &reason).await.unwrap();

    assert!(page(&site, "/").await.contains(&format!(">{}<", cut_reason())));
    assert!(page(&site, "/stops").await.contains(&reason));
}

#[tokio::test]
async fn list_of_stops_has_pages_of_50() {
    let fixture = Fixture::start_with(|server| server.inbox()).await;
    let site = Site::of(&fixture).await;
    let reason = long_reason("oldest");
    stop_with_reason(&fixture.alice, "", &reason).await.unwrap();
    for number in 0..50 {
        stop_with_reason(&fixture.alice, "", &long_reason(&number.to_string())).await.unwrap();
    }

    let first_page = page(&site, "/stops").await;

    let link = "/stops?skip=50";
    assert!(!first_page.contains(&reason));
    assert!(first_page.contains(&format!("href=\"{link}\"")));
    assert!(page(&site, link).await.contains(&reason));
}
