//! Clients that make the server hold memory. It must stay within 256 MiB and keep serving
//! approvers.

use std::{future::Future, time::Duration};

use approval_client::proto::{
    ApprovalState, GetApprovalRequest, ListApprovalsRequest, RequireApprovalRequest, Struct,
    WatchStart,
};
use futures_util::future::join_all;
use prost::Message;
use test_support::{
    database::Database,
    harness::{id, request},
    poll::eventually,
    processes::is_idle,
    server::{Process, ServerBuilder},
    watch,
};
use tokio::time::timeout;

use super::peer::{
    DATA, END_HEADERS, END_STREAM, HEADERS, INITIAL_WINDOW_SIZE, Peer, approvals, frame, headers,
    token,
};

const MEMORY_LIMIT_MIB: u64 = 256;

/// The timeout of every connection, on a machine that does much else.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// An approver lists and decides requests during the load.
async fn works_during<T>(server: &Process, attack: &str, attacking: impl Future<Output = T>) -> T {
    let alice = server.caller("alice").await;
    let backend = server.caller("backend-2").await;
    let work = async {
        for number in 0..3 {
            let workspace = format!("{attack}-{number}");
            let asked = backend.require(&workspace, "delete_workspace").await;
            let pending = ListApprovalsRequest {
                workspace_ids: vec![workspace],
                states: vec![ApprovalState::Pending.into()],
                ..Default::default()
            };
            let listed = alice.list(pending).await.unwrap().approvals;
            assert_eq!(listed[0].id, id(&asked));
            alice.approve(&id(&asked)).await;
        }
    };
    let (result, worked) = tokio::join!(attacking, timeout(CONNECTION_TIMEOUT, work));
    worked.unwrap_or_else(|_| panic!("nobody can work: {attack}"));
    println!("{attack}: {} MiB", server.resident_kib() / 1024);
    result
}

/// A call that clients make and whose responses they never read.
struct UnreadCall<'a> {
    path: &'a str,
    /// `None` for calls without a credential.
    subject: Option<&'a str>,
    body: &'a [u8],
    connections: usize,
    /// The number of calls on each connection.
    calls: usize,
}

async fn never_read(server: &Process, unread: UnreadCall<'_>) -> Vec<Peer> {
    let UnreadCall { path, subject, body, connections, calls } = unread;
    let block = headers(path, subject.map(token).as_deref());
    let length = u32::try_from(body.len()).unwrap().to_be_bytes();
    let body = [&[0], &length[..], body].concat();
    // Reflection answers one request after another on a stream.
    let end = if path.contains("reflection") { 0 } else { END_STREAM };
    let peers = (0..connections).map(|_| async {
        let mut peer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, 0)]).await;
        for stream in (1..).step_by(2).take(calls) {
            let call =
                [frame(HEADERS, END_HEADERS, stream, &block), frame(DATA, end, stream, &body)];
            if peer.send(&call.concat()).await.is_err() {
                break;
            }
        }
        peer
    });
    join_all(peers).await
}

/// A context of many small objects: as a tree it would take eighty times the memory of its text.
fn small_objects(count: usize) -> Struct {
    // {"a": [{"": []}, {"": []}, ...]}
    let list = delimited(6, &[]);
    let object = delimited(1, &delimited(5, &delimited(1, &delimited(2, &list))));
    let list = delimited(6, &object.repeat(count));
    Struct::from_encoded(delimited(1, &[delimited(1, b"a"), delimited(2, &list)].concat()))
}

/// A field of a protobuf message.
fn delimited(number: u8, content: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    prost::encode_length_delimiter(content.len(), &mut field).unwrap();
    field.extend(content);
    field
}

/// A context with one string.
fn text(bytes: usize) -> Struct {
    let value = delimited(3, "x".repeat(bytes).as_bytes());
    Struct::from_encoded(delimited(1, &[delimited(1, b"a"), delimited(2, &value)].concat()))
}

fn ask(workspace: String, context: Struct) -> RequireApprovalRequest {
    RequireApprovalRequest { context: Some(context), ..request(&workspace, "secret_write") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn server_with_256_mib_survives_worst_case_callers() {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).max_memory_mib(MEMORY_LIMIT_MIB).spawn().await;
    let backend = server.caller("backend").await;
    for number in 0..20 {
        let hostile = ask(format!("objects-{number}"), small_objects(8_000));
        backend.require_pending(hostile).await;
    }
    let people = join_all((0..4).map(|_| async {
        let page = server.caller("viewer").await.list(ListApprovalsRequest::default()).await;
        assert!(!page.unwrap().next_page_token.is_empty(), "20 do not fit on a page");
    }));
    works_during(&server, "people list", people).await;

    let mut last = String::new();
    for number in 0..20 {
        last = backend.require_pending(ask(format!("text-{number}"), text(64_000))).await.id;
    }
    let get = GetApprovalRequest { approval_id: last, ..Default::default() }.encode_to_vec();
    let reflect = delimited(4, b"approvals.v1.ApprovalService");
    let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo".to_owned();
    let from_the_beginning = watch::from(WatchStart::Oldest).encode_to_vec();
    let mut peers = Vec::new();
    for (path, subject, body, connections, calls) in [
        (approvals("ListApprovals"), Some("viewer"), &[][..], 30, 20),
        (approvals("GetApproval"), Some("backend"), &get, 30, 20),
        (approvals("WatchApprovals"), Some("viewer"), &from_the_beginning, 10, 100),
        (approvals("WatchApprovals"), Some("carol"), &from_the_beginning, 10, 100),
        (reflection, None, &reflect, 30, 20),
    ] {
        let attack = format!("{path} by {subject:?}");
        let unread = UnreadCall { path: &path, subject, body, connections, calls };
        peers.push(works_during(&server, &attack, never_read(&server, unread)).await);
    }

    // HTTP/2 keeps memory for all calls that arrive together. The server needs a while to refuse so
    // many.
    let path = approvals("ListApprovals");
    let alice = server.caller("alice").await;
    let unread =
        UnreadCall { path: &path, subject: None, body: &[], connections: 200, calls: 1_000 };
    peers.push(never_read(&server, unread).await);
    eventually("people can work again", async || alice.list(Default::default()).await.is_ok())
        .await;
    // One call can succeed while the server is still busy, and the next time out.
    eventually("the server has refused all calls", async || is_idle(&server.child)).await;

    // Half a megabyte each, and far too long in canonical form.
    let refused =
        join_all((0..60).map(|_| backend.ask(ask("refused".to_owned(), small_objects(40_000)))));
    for refused in works_during(&server, "refused", refused).await {
        // Its principal holds most of the memory, so the server may refuse to read it, or close the
        // connection.
        refused.unwrap_err();
    }
    let peak = server.peak_kib() / 1024;
    println!("{peak} MiB at most");
    assert!(peak < MEMORY_LIMIT_MIB.cast_signed(), "{peak} MiB");
}
