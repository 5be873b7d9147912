//! The entrances of the inbox.

use std::{net::SocketAddr, pin::pin};

use approval_client::proto::ApprovalState;
use approval_engine::auth::permissions::Rpc;
use approval_inbox::signed_in_paths;
use approval_limits::{
    Limit::{Pages, StopPages},
    MAX_PAGE_CONNECTIONS,
};
use futures_util::future::join_all;
use reqwest::StatusCode;
use serde_json::{Value, json};
use test_support::{
    fixture::Fixture,
    harness::{SUBJECTS, request_with},
    poll::eventually,
    relay::Relay,
    samples::history::fill,
    server::ServerBuilder,
    site::{HOST, Site},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

use super::{AliceTurns, TURN_LIMITS, start};

/// Sends only the head of a request, on a connection that buffers little of the response.
async fn send_head(address: SocketAddr, line: &str, headers: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut connection = socket.connect(address).await.unwrap();
    let head = format!("{line} HTTP/1.1\r\nhost: {HOST}\r\n{headers}\r\n");
    connection.write_all(head.as_bytes()).await.unwrap();
    connection
}

async fn read_status(connection: &mut TcpStream) -> String {
    let mut start = [0; "HTTP/1.1 200".len()];
    connection.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start).replace("HTTP/1.1 ", "")
}

#[tokio::test]
async fn every_page_waits_only_for_its_persons_turns_of_its_class() {
    let (fixture, turns) = start().await;
    let site = Site::of(&fixture).await;
    let id = fixture.backend.require_pending_id("w1", "delete_workspace").await;

    // The forms lack their reason, so their responses are pages.
    let form = format!("approval={id}+hash&decision=deny&change=revoke");
    let form = Some(form.as_str());
    let rows = [
        ("/", None, Some(Pages), 200),
        ("/approvals/{id}", None, Some(Pages), 200),
        ("/approvals/{id}/receipt", None, Some(Pages), 404),
        ("/review", None, Some(Pages), 303),
        ("/decided", None, Some(Pages), 303),
        ("/history", None, Some(Pages), 200),
        ("/history.csv", None, Some(Pages), 200),
        ("/history.json", None, Some(Pages), 200),
        ("/history.xlsx", None, Some(Pages), 200),
        ("/insights", None, Some(Pages), 200),
        ("/passkeys", None, Some(Pages), 404),
        ("/changes", None, None, 200),
        ("/decide", form, Some(Pages), 409),
        ("/change", form, Some(Pages), 409),
        ("/challenge/decide", form, Some(StopPages), 400),
        ("/challenge/{form}", form, Some(StopPages), 404),
        ("/stop", None, Some(StopPages), 200),
        ("/stop/check", None, Some(StopPages), 200),
        ("/stop", form, Some(StopPages), 409),
        ("/stopped", None, Some(StopPages), 404),
        ("/stop/runs", None, Some(Pages), 404),
        ("/stops", None, Some(StopPages), 200),
        ("/resume", None, Some(StopPages), 404),
        ("/resume", form, Some(StopPages), 404),
    ];
    assert_eq!(signed_in_paths(), rows.map(|(path, ..)| path), "every route needs a row");

    for (path, form, limit, status) in rows {
        let path = path.replace("{id}", &id).replace("{form}", "change");
        turns
            .check(&path, limit, async |subject| {
                assert_eq!(site.status(subject, &path, form).await.as_u16(), status, "{path}");
            })
            .await;
    }
}

#[tokio::test]
async fn person_with_too_many_requests_can_still_deny_revoke_and_stop() {
    let (fixture, turns) = start().await;
    let site = Site::of(&fixture).await;
    let Fixture { backend, bob, .. } = &fixture;
    let denied = backend.require("w1", "delete_workspace").await.approval.unwrap();
    let revoked = bob.approve(&backend.require_pending_id("w2", "delete_workspace").await).await;

    let held = turns.hold(&[Pages]).await;
    let mut flood = Vec::new();
    for _ in 0..32 {
        flood.push(send_head(site.address, "GET /", "cookie: __Host-session=alice\r\n").await);
    }
    turns.until_waiting(32).await;
    assert_eq!(site.status("alice", "/", None).await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(site.status("bob", "/", None).await, StatusCode::OK);
    assert_eq!(site.status("alice", "/stop/check", None).await, StatusCode::OK);

    let _stop_turns = turns.hold(&[StopPages]).await;
    for (path, fields) in [
        ("/decide", format!("decision=deny&approval={}+{}", denied.id, denied.request_hash)),
        ("/change", format!("change=revoke&approval={}+{}", revoked.id, revoked.request_hash)),
        ("/stop", "workspace=w3".to_owned()),
    ] {
        let form = format!("{fields}&reason=no");
        assert_eq!(site.status("alice", path, Some(&form)).await, StatusCode::SEE_OTHER, "{path}");
    }
    assert_eq!(bob.state(&denied.id).await, ApprovalState::Denied);
    assert_eq!(bob.state(&revoked.id).await, ApprovalState::Revoked);
    assert_eq!(bob.stops().await.len(), 1);

    drop(flood);
    turns.until_waiting(0).await;
    drop(held);
    eventually("all her slots are back", async || {
        let statuses = join_all((0..32).map(|_| site.status("alice", "/review", None))).await;
        statuses.iter().all(StatusCode::is_redirection)
    })
    .await;
}

/// The fields of a form that denies all of these new requests.
async fn denial_of(fixture: &Fixture, workspaces: &[&str]) -> String {
    let mut form = "decision=deny-all&reason=no".to_owned();
    for workspace in workspaces {
        let held = fixture.backend.require(workspace, "delete_workspace").await.approval.unwrap();
        form += &format!("&displayed={}+{}", held.id, held.request_hash);
    }
    form
}

#[tokio::test]
async fn person_runs_two_group_forms_at_a_time_and_can_still_deny_one_request() {
    let (fixture, turns) = start().await;
    let site = Site::of(&fixture).await;
    let mut groups = Vec::new();
    for number in 0..4 {
        groups.push(denial_of(&fixture, &[&format!("a{number}"), &format!("b{number}")]).await);
    }
    let single = denial_of(&fixture, &["w1"]).await;
    let bobs_group = denial_of(&fixture, &["w2", "w3"]).await;
    let denials = "SELECT count(*) FROM approval_authority.denials WHERE namespace = 'default'";

    let refused = format!(
        "decision=deny&reason=no{}",
        format!("&approval={}+x", uuid::Uuid::nil()).repeat(2)
    );

    // The refused forms wait for a turn to build their pages, and her other groups wait for them.
    let held = turns.hold(&[Pages]).await;
    let first = join_all([&refused; 2].map(|form| site.status("alice", "/decide", Some(form))));
    let later = async {
        turns.until_waiting(2).await;
        let flood = join_all(groups.iter().map(|form| site.status("alice", "/decide", Some(form))));
        let meanwhile = async {
            for (person, form) in [("alice", &single), ("bob", &bobs_group)] {
                assert_eq!(site.status(person, "/decide", Some(form)).await, StatusCode::SEE_OTHER);
            }
            assert_eq!(fixture.database.count(denials).await, 1 + 2);
            drop(held);
        };
        tokio::join!(flood, meanwhile).0
    };
    let (first, later) = tokio::join!(first, later);

    assert_eq!(first, [StatusCode::OK; 2]);
    assert_eq!(later, [StatusCode::SEE_OTHER; 4]);
    assert_eq!(fixture.database.count(denials).await, 4 * 2 + 1 + 2);
}

#[tokio::test]
async fn group_form_does_not_keep_large_contexts_for_its_page() {
    let (fixture, _) = start().await;
    let site = Site::of(&fixture).await;
    let mut form = "decision=approve".to_owned();
    for (workspace, name, bytes) in [("w1", "Small", 10), ("w2", "Large", 2_000)] {
        fixture.admin.put_named(workspace, "", name).await;
        let context = json!({ "text": "x".repeat(bytes) });
        let request = request_with(workspace, "delete_workspace", context);
        let held = fixture.backend.ask(request).await.unwrap().approval.unwrap();
        form += &format!("&approval={}+{}", held.id, held.request_hash);
    }

    let response = site.send("alice", "/decide", Some(&form)).await;
    let result = response.headers()["location"].to_str().unwrap();
    let page = site.send("alice", result, None).await.text().await.unwrap();

    // Without the context, the id in a title could be one of its values, so it stays as it is.
    assert!(page.contains("Delete workspace w1 (Small)"), "{page}");
    assert!(page.contains("Delete workspace w2, in w2 (Large)"), "{page}");
}

#[tokio::test]
async fn form_reads_the_banner_and_refused_approvals_only_in_its_turn() {
    let (fixture, _) = start().await;
    let denied = fixture.backend.require("w1", "delete_workspace").await.approval.unwrap();
    let other = fixture.backend.require_pending_id("w2", "delete_workspace").await;
    let relay = Relay::to_database(&fixture.database.url).await;
    let server = ServerBuilder::new(&relay.url).inbox().start().await;
    let turns = AliceTurns(server.service().await);
    let site = Site { address: server.inbox_address.unwrap(), ..Site::of(&fixture).await };

    let held = turns.hold(&[Pages]).await;
    for (path, fields) in [
        ("/stop", "workspace=stopped-first".to_owned()),
        ("/stop", "workspace=stopped-second".to_owned()),
        ("/decide", format!("decision=deny&approval={}+{}", denied.id, denied.request_hash)),
    ] {
        let form = format!("{fields}&reason=no");
        assert_eq!(site.status("alice", path, Some(&form)).await, StatusCode::SEE_OTHER, "{path}");
    }

    // Both hashes are invalid.
    let form = format!("decision=deny&reason=no&approval={}+x&approval={other}+x", denied.id);
    let lookups = relay.runs_of("placements_of_approvals");
    let mut page = pin!(site.send("alice", "/decide", Some(&form)));
    turns.assert_waits("the outcomes", &mut page).await;
    assert_eq!(relay.runs_of("registered_names"), 0);
    assert_eq!(relay.runs_of("placements_of_approvals"), lookups);

    drop(held);
    let page = page.await.text().await.unwrap();
    assert!(page.contains("0 of 2 decisions") && page.contains("stopped-first"), "{page}");
    assert!(relay.runs_of("registered_names") > 0);
    assert!(relay.runs_of("placements_of_approvals") > lookups);
}

#[tokio::test]
async fn queued_page_is_not_served_after_a_logout() {
    let (fixture, turns) = start().await;
    let id = fixture.backend.require_pending_id("w1", "delete_workspace").await;
    let without_reason = format!("approval={id}+hash&decision=deny");

    for (path, form, status) in [("/", None, 200), ("/decide", Some(without_reason.as_str()), 303)]
    {
        let site = Site::of(&fixture).await;
        let held = turns.hold(&[Pages]).await;
        let mut page = pin!(site.send("alice", path, form));
        turns.assert_waits(path, &mut page).await;

        for (subject, _) in SUBJECTS {
            assert_eq!(site.status(subject, "/logout", Some("")).await, StatusCode::OK);
        }
        drop(held);
        let page = page.await;
        assert_eq!(page.status().as_u16(), status, "{path}");
        assert!(!page.text().await.unwrap().contains(&id), "{path}");
    }
}

#[tokio::test]
async fn more_people_than_the_total_of_pages_are_all_served() {
    let (fixture, _) = start().await;
    let site = Site::of(&fixture).await;
    let requests = SUBJECTS.repeat(3).into_iter().map(|(name, _)| site.status(name, "/", None));
    assert!(join_all(requests).await.iter().all(StatusCode::is_success));
}

#[tokio::test]
async fn person_has_ten_streams() {
    let (fixture, _) = start().await;
    let site = Site::of(&fixture).await;
    let mut streams = join_all((0..10).map(|_| site.send("alice", "/changes", None))).await;
    assert!(streams.iter().all(|stream| stream.status().is_success()));
    assert_eq!(site.status("alice", "/changes", None).await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(site.status("bob", "/changes", None).await, StatusCode::OK);

    streams.pop();
    eventually("a slot is free", async || {
        site.status("alice", "/changes", None).await.is_success()
    })
    .await;
}

#[tokio::test]
async fn statistics_searches_and_exports_take_a_turn_for_each_chunk() {
    let (fixture, turns) = start().await;
    let site = Site::of(&fixture).await;
    fill(&fixture.database, 600).await;

    for path in ["/insights", "/history?words=nothing", "/history.csv"] {
        // On a starved machine, the first chunk can use up the page's time.
        eventually(&format!("{path} takes a second turn"), async || {
            let mut held = turns.hold(&[Pages]).await;
            let mut page = pin!(async { site.send("alice", path, None).await.bytes().await });
            turns.assert_waits(path, &mut page).await;

            // The page gets this turn, and the test is next in the queue.
            held.pop();
            held.push(turns.queue(Pages).turn().await);
            tokio::select! {
                _ = page => false,
                () = turns.until_waiting(1) => true,
            }
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn body_that_never_ends_holds_no_turn_and_times_out() {
    let (fixture, turns) = start().await;
    let site = Site::of(&fixture).await;
    let headers = "cookie: __Host-session=alice\r\nauthorization: Bearer alice-token-for-tests\r\n\
                   content-type: application/json\r\ncontent-length: 50000\r\n";
    let mut form = send_head(site.address, "POST /stop", headers).await;
    let line = format!("POST {}", Rpc::ListApprovals.path());
    let mut call = send_head(fixture.server.address, &line, headers).await;

    let _held = turns.hold(&TURN_LIMITS).await;
    assert!(form.try_read(&mut [0]).is_err() && call.try_read(&mut [0]).is_err(), "too early");
    tokio::select! {
        () = turns.until_waiting(1) => panic!("an incomplete request waits for a turn"),
        status = read_status(&mut form) => assert_eq!(status, "408"),
    }
    assert_eq!(read_status(&mut call).await, "503");
}

#[tokio::test]
#[ignore = "slow"]
async fn anonymous_connections_do_not_close_an_open_page() {
    approval_runtime::process::open_files(0).unwrap();
    let (fixture, _) = start().await;
    let site = Site::of(&fixture).await;
    let mut stream = site.send("alice", "/changes", None).await;

    let mut flood = Vec::new();
    for _ in 0..MAX_PAGE_CONNECTIONS + 200 {
        let mut connection = send_head(site.address, "GET /nothing", "").await;
        assert_eq!(read_status(&mut connection).await, "404");
        flood.push(connection);
    }

    fixture.backend.require("w1", "delete_workspace").await;
    while !stream.chunk().await.unwrap().unwrap().ends_with(b"data: 1\n\n") {}
}

#[tokio::test]
#[ignore = "slow"]
async fn unread_pages_hold_no_turn_and_at_most_32_mib() {
    let (fixture, turns) = start().await;
    let site = Site::of(&fixture).await;
    // Each digit gets a deeply indented line, so the page is larger than the sockets' buffers.
    let mut ids: Value = vec![1; 30_000].into();
    for _ in 0..25 {
        ids = json!([ids]);
    }
    let request = request_with("w1", "delete_workspace", json!({ "ids": ids }));
    let path = format!("/approvals/{}", fixture.backend.require_pending(request).await.id);
    let page_bytes = site.send("bob", &path, None).await.bytes().await.unwrap().len();
    let fitting = 32 * 1024 * 1024 / page_bytes;

    let mut unread = Vec::new();
    for _ in 0..fitting + 2 {
        let headers = "cookie: __Host-session=alice\r\nconnection: close\r\n";
        let mut connection = send_head(site.address, &format!("GET {path}"), headers).await;
        assert_eq!(read_status(&mut connection).await, "200", "{page_bytes} bytes");
        unread.push(connection);
    }
    turns.hold(&TURN_LIMITS).await;

    let mut complete = 0;
    for mut connection in unread {
        let read = connection.read_to_end(&mut Vec::new()).await;
        complete += usize::from(read.is_ok_and(|bytes| bytes >= page_bytes));
    }
    assert!((1..=fitting + 1).contains(&complete), "{complete} pages of {page_bytes} bytes");
}
