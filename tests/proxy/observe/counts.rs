//! The counts of requests, and what `observed` makes of them.

use approval_api::proto::v1alpha::GetTrafficRequest;
use jiff::SignedDuration;
use test_support::{
    fixture::Fixture,
    harness::binding,
    program::Person,
    server::{ServerBuilder, tokens_text},
};
use tonic::Code;

use super::{DELETE, check, check_with, enforcing, observing, outcomes, traffic};

const STORED: &str =
    "SELECT coalesce(sum(request_count), 0)::bigint FROM approval_authority.request_groups";

#[tokio::test]
async fn appending_the_output_of_observed_allows_reads_and_holds_writes() {
    let Fixture { database, server, backend: proxy, .. } = Fixture::with_policy(&observing()).await;
    let read = "GET /sam/Secret1.git/info/refs?token=Secret2";
    let write = "POST /sam/Secret1.git/push";
    for line in [read, write, DELETE, DELETE, "PUT /uploads/Secret3", "POST //a%0A\"[[routes]]"] {
        check_with(&proxy, line, &[("x-api-key", "Secret4")], &[]).await;
    }
    let viewer = Person::of("viewer", server.address);
    let printed = viewer.runs(&["observed", "--since", "1d"]).await;
    let mut rest = printed.out.as_str();
    for expected in [
        "Backend shop, only observed: 6 requests",
        "request = \"POST /sam/{id1}/push\"\naction = \"shop_post_push\"",
        "POST //{id}: would be refused (ambiguous_path)",
        "No policy allows this",
        "Headers: x-api-key",
        "request = \"GET /sam/{id1}/info/refs\"\nallow = true",
        "2  delete_workspace",
        "PUT /uploads/{id}, by PUT /uploads/{rest...}: 1 request",
        "DELETE /secrets/{workspace_id}",
    ] {
        rest = rest.split_once(expected).unwrap_or_else(|| panic!("{expected}: {printed:?}")).1;
    }
    let secrets = "SELECT count(*) FROM approval_authority.request_groups AS g WHERE g::text ILIKE '%secret%'";
    assert_eq!(database.count(secrets).await, 0);

    server.reload(&(enforcing() + &printed.out), &tokens_text()).await;
    assert_eq!(check(&proxy, read).await, "pass");
    assert_eq!(check(&proxy, write).await, "pending_approval");
    let again = viewer.runs(&["observed"]).await.out;
    assert!(again.lines().all(|line| line.is_empty() || line.starts_with('#')), "{again}");
    let json = viewer.runs(&["observed", "--backend", "shop", "--output", "json"]).await.out;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["backends"][0]["refusals"][2]["queryNames"][0], "token", "{json}");
    assert_eq!(viewer.runs(&["observed", "--backend", "shpo"]).await.code, Some(1));
}

#[tokio::test]
async fn route_is_offered_for_a_held_request_until_it_is_denied() {
    let fallback = r#"
        [[backends.shop.routes]]
        request = "PATCH /{rest...}"
        action = "secret_write"
        workspace_id = "w1"
"#;
    let Fixture { server, backend: proxy, alice, .. } =
        Fixture::with_policy(&(enforcing() + fallback)).await;
    assert_eq!(check(&proxy, "PATCH /Pr1/merge").await, "pending_approval");
    let viewer = Person::of("viewer", server.address);
    let offer = "# request = \"PATCH /{id1}/merge\"\n# allow = true\n";
    assert!(viewer.runs(&["observed"]).await.out.contains(offer));

    let held = alice.listed().await;
    alice.deny(&held[0].id).await;
    let printed = viewer.runs(&["observed"]).await.out;
    assert!(printed.contains("was denied") && !printed.contains(offer), "{printed}");
}

#[tokio::test]
async fn only_viewers_and_admins_of_the_whole_namespace_see_the_counts() {
    let policy = observing() + &binding("viewer", "stranger", "workspaces = [\"w1\"]");
    let Fixture { server, backend: proxy, mut viewer, .. } = Fixture::with_policy(&policy).await;
    check(&proxy, DELETE).await;
    for subject in ["stranger", "alice", "backend"] {
        let mut caller = server.caller(subject).await;
        let refused = caller.reports.get_traffic(GetTrafficRequest::default()).await;
        assert_eq!(refused.expect_err(subject).code(), Code::PermissionDenied);
    }
    let elsewhere = GetTrafficRequest { namespace: "acme".to_owned(), ..Default::default() };
    let elsewhere = viewer.reports.get_traffic(elsewhere).await.unwrap();
    assert_eq!(elsewhere.into_inner().backends, []);
}

#[tokio::test]
#[ignore = "slow"]
async fn servers_add_their_counts_and_a_flood_of_paths_stays_within_the_limit() {
    let Fixture { database, server: first, backend: proxy, .. } =
        Fixture::with_policy(&observing()).await;
    let second = ServerBuilder::new(&database.url).policy(&observing()).start().await;
    let proxies = [proxy, second.caller("backend").await];
    let viewers = [first.caller("viewer").await, second.caller("viewer").await];
    for proxy in &proxies {
        check(proxy, DELETE).await;
    }
    let word = |number: u32| {
        number.to_string().bytes().map(|digit| char::from(digit + 49)).collect::<String>()
    };
    for round in 0..2 {
        for number in round * 600..(round + 1) * 600 {
            check(&proxies[number as usize % 2], &format!("POST /{}", word(number))).await;
        }
        tokio::join!(traffic(&viewers[0]), traffic(&viewers[1]));
    }
    check(&proxies[1], "POST /real/request").await;
    second.drain().await;

    let traffic = traffic(&viewers[0]).await;
    assert_eq!(traffic.request_count, 1_203);
    assert_eq!(traffic.actions[0].held_count, 2);
    assert!(traffic.ungrouped_count > 0);
    assert!(traffic.refusals.iter().any(|group| group.target == "/real/request"));
    assert!(
        database.count("SELECT count(*) FROM approval_authority.request_groups").await <= 1_000
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn counts_survive_a_failed_write_and_are_stored_without_a_reader() {
    let Fixture { database, backend: proxy, mut viewer, .. } =
        Fixture::with_policy(&enforcing()).await;
    let owner = database.connect().await;
    let table = "ALTER TABLE approval_authority.request_groups";
    owner.batch_execute(&format!("{table} ADD CONSTRAINT fails CHECK (false)")).await.unwrap();
    assert_eq!(check(&proxy, "GET /workspaces/w1").await, "pass");
    assert_eq!(check(&proxy, "POST /other").await, "refused");
    assert_eq!(traffic(&viewer).await.request_count, 0);
    owner.batch_execute(&format!("{table} DROP CONSTRAINT fails")).await.unwrap();
    database.until_count(STORED, 2..).await;
    assert_eq!(outcomes(&traffic(&viewer).await), ["1 allowed", "1 refused unlisted_route"]);

    let age = "UPDATE approval_authority.request_groups SET last_time = last_time - interval '2 days' WHERE rule IS NULL";
    owner.batch_execute(age).await.unwrap();
    let max_age = Some(prost_types::Duration { seconds: 86_400, nanos: 0 });
    let recent =
        viewer.reports.get_traffic(GetTrafficRequest { max_age, ..Default::default() }).await;
    let recent = recent.unwrap().into_inner().backends.remove(0);
    assert_eq!(outcomes(&recent), ["1 refused unlisted_route"]);
    database.store().delete_old_request_groups(SignedDuration::from_hours(24)).await.unwrap();
    assert_eq!(database.count(STORED).await, 1);
}

#[tokio::test]
async fn observed_names_the_headers_that_keep_an_approval_from_matching() {
    let Fixture { server, backend: proxy, .. } = Fixture::with_policy(&enforcing()).await;
    let viewer = Person::of("viewer", server.address);
    for (attempt, is_named) in [("1", false), ("2", true)] {
        check_with(&proxy, DELETE, &[("x-attempt", attempt), ("x-team", "a")], &[]).await;
        let printed = viewer.runs(&["observed"]).await.out;
        let line = "DELETE /workspaces/{workspace_id}: x-attempt; 1 request";
        assert_eq!(printed.contains(line), is_named, "{printed}");
    }
}
