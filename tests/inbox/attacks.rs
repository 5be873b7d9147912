//! What the page refuses.

use std::net::SocketAddr;

use approval_client::proto::ApprovalState;
use axum::{Router, response::Html, routing::get};
use futures_util::future::join_all;
use reqwest::{Client, StatusCode, header, redirect::Policy};
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    edit::Edit,
    oidc_inbox::OidcInbox,
    page_reader::Reader,
    port::unused_host,
    provider::{Provider, SECRET},
    server::{Process, ServerBuilder},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn cross_origin_form_changes_nothing() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let id = site.request("w1", "delete_workspace").await;
    let hash = site.backend.get(&id).await.unwrap().request_hash;
    site.log_in(&mut browser, "alice", "/").await;

    // On the same host, so that the browser sends the cookie.
    let listener = TcpListener::bind(SocketAddr::new(site.address.ip(), 0)).await.unwrap();
    let evil = format!("http://{}/", listener.local_addr().unwrap());
    let form = format!(
        "<form method=post action=\"{}\"><input name=approval value=\"{id} {hash}\"><input name=decision value=approve>\
         <button>Win a prize</button></form>",
        site.url("/decide")
    );
    let app = Router::new().route("/", get(async || Html(form)));
    tokio::spawn(async move { axum::serve(listener, app).await });

    browser.open(&evil).await;
    let sent = "const [answer] = await Promise.all([page.waitForResponse(/decide/), page.getByRole('button').click()]); \
        return [answer.status(), (await answer.request().allHeaders()).cookie?.includes('session=')]";
    assert_eq!(browser.run(sent).await, serde_json::json!([403, true]));

    assert_eq!(site.backend.state(&id).await, ApprovalState::Pending);
}

#[tokio::test]
async fn form_with_a_doubled_field_changes_nothing() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let id = site.request("w1", "delete_workspace").await;
    let hash = site.backend.get(&id).await.unwrap().request_hash;
    let post = async |path: &str, fields: &str| {
        let form = format!("approval={id}+{hash}&reason=checked&{fields}");
        alice.send(alice.client.post(site.url(path)).body(form)).await
    };

    for (path, fields) in [
        ("/decide", "decision=approve&decision=deny"),
        ("/decide", "decision=approve&decision=approve"),
        ("/decide", "decision=deny&reason=another"),
        ("/decide", "decision=approve&namespace=default&namespace=acme"),
        ("/change", "change=revoke&change=lift"),
        ("/stop", "workspace=&workspace=w2"),
        ("/resume", "stop=a&stop=b"),
    ] {
        let (status, page) = post(path, fields).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{fields}");
        assert!(page.contains("more than once"), "{fields}: {page}");
    }
    assert_eq!(site.backend.state(&id).await, ApprovalState::Pending);

    post("/decide", "decision=approve&unknown=1&unknown=2").await;
    assert_eq!(site.backend.state(&id).await, ApprovalState::Approved);
}

#[tokio::test]
async fn link_with_a_doubled_field_is_refused() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    for path in [
        "/?namespace=default&namespace=acme",
        "/history?workspace=w1&workspace=w2",
        "/login?next=/&next=/stop",
    ] {
        let (status, page) = alice.send(alice.client.get(site.url(path))).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}");
        assert!(page.contains("more than once"), "{path}: {page}");
    }
}

/// How many ports a process listens on, from the kernel's table of sockets (proc(5)).
fn ports(process: &Process) -> usize {
    let dir = format!("/proc/{}", process.child.id().unwrap());
    let table = std::fs::read_to_string(format!("{dir}/net/tcp")).unwrap();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<&str>>());
    let listening = rows.filter(|row| row[3] == "0A").map(|row| format!("socket:[{}]", row[9]));
    let listening: Vec<String> = listening.collect();
    let files = std::fs::read_dir(format!("{dir}/fd")).unwrap();
    let files = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    files.filter(|file| listening.iter().any(|socket| file.as_os_str() == &socket[..])).count()
}

#[tokio::test]
async fn disabled_inbox_opens_no_port() {
    let site = OidcInbox::new().await;
    let without = ServerBuilder::new(&site.database.url).spawn().await;
    assert_eq!(ports(&site.process), 3);
    assert_eq!(ports(&without), 2);
}

#[tokio::test]
async fn cookies_belong_to_one_host_and_never_leave_over_plaintext() {
    let address = unused_host();
    let provider = Provider::start().await;
    let local = format!("http://{address}");
    let public = "https://approvals.example.com";
    let config = provider.config(address).must_replace(&local, public);
    let database = Database::new().await;
    let process = ServerBuilder::new(&database.url).config(&config).spawn().await;
    process.write("client-secret", &format!("{SECRET}\n"));
    let client = Client::builder().redirect(Policy::none()).no_proxy().build().unwrap();
    let login = client.get(format!("{local}/login")).header(header::HOST, "approvals.example.com");
    let answer = login.send().await.unwrap();
    let cookie = answer.headers()[header::SET_COOKIE].to_str().unwrap();
    assert!(cookie.starts_with("__Host-login-") && cookie.contains("; Secure"), "{cookie}");
    assert!(cookie.contains("; Path=/;") && !cookie.contains("Domain="), "{cookie}");
}

#[tokio::test]
async fn inbox_checks_the_host_and_sets_security_headers() {
    let site = OidcInbox::new().await;
    let client = Client::builder().redirect(Policy::none()).no_proxy().build().unwrap();
    let get = |path: &str, host: &str| client.get(site.url(path)).header(header::HOST, host).send();
    let own = site.address.to_string();

    let answer = get("/", &own).await.unwrap();
    let headers = answer.headers();
    for (name, value) in [
        ("refresh", "0;url=/login?next=%2F"),
        (
            "content-security-policy",
            "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; \
             manifest-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
        ),
        ("referrer-policy", "same-origin"),
        ("cache-control", "no-store"),
        ("x-content-type-options", "nosniff"),
    ] {
        assert_eq!(headers[name], value);
    }

    for host in ["evil.example", "evil.example:8080", "127.0.0.1"] {
        assert_eq!(
            get("/inbox.css", host).await.unwrap().status(),
            StatusCode::MISDIRECTED_REQUEST
        );
    }

    // A load balancer's health check learns only the page's name.
    let checked = get("/", "10.0.0.7:8080").await.unwrap();
    assert_eq!(checked.status(), StatusCode::OK);
    assert!(checked.text().await.unwrap().starts_with("This page answers only to"));
    let posted = client.post(site.url("/")).header("host", "10.0.0.7:8080").send().await;
    assert_eq!(posted.unwrap().status(), StatusCode::MISDIRECTED_REQUEST);

    // Links change nothing: previews of chats follow them.
    for path in ["/decide", "/change", "/logout"] {
        assert_eq!(get(path, &own).await.unwrap().status(), StatusCode::METHOD_NOT_ALLOWED);
    }
    let posted = client.post(site.url("/decide")).body("decision=approve").send().await;
    assert_eq!(posted.unwrap().status(), StatusCode::UNAUTHORIZED);
}

/// Each thread costs memory, so anybody could otherwise exhaust a container's limit.
#[tokio::test]
async fn flood_of_anonymous_requests_starts_few_threads() {
    let site = OidcInbox::new().await;
    let tasks = format!("/proc/{}/task", site.process.child.id().unwrap());
    let threads = || std::fs::read_dir(&tasks).unwrap().count();
    let threads_before = threads();

    let request = format!("GET / HTTP/1.1\r\nHost: {}\r\n", site.address);
    let pipeline = format!("{request}\r\n").repeat(19) + &request + "Connection: close\r\n\r\n";
    let send_pipeline = async |_| {
        let mut connection = TcpStream::connect(site.address).await.unwrap();
        connection.write_all(pipeline.as_bytes()).await.unwrap();
        let mut responses = String::new();
        connection.read_to_string(&mut responses).await.unwrap();
        assert_eq!(responses.matches("HTTP/1.1 200 OK").count(), 20);
    };
    join_all((0..400).map(send_pipeline)).await;

    let started = threads().saturating_sub(threads_before);
    // Background tasks may start a few.
    assert!(started < 10, "{started} threads were started");
}

/// The response to an anonymous form repeats its fields, and stays in memory until it is read.
#[tokio::test]
async fn form_cannot_cause_a_much_larger_response() {
    let site = OidcInbox::new().await;
    let client = Client::builder().no_proxy().build().unwrap();
    for (form, status) in [
        (["a"; 1_000].join("&"), StatusCode::UNAUTHORIZED),
        (["a"; 1_001].join("&"), StatusCode::PAYLOAD_TOO_LARGE),
        ("%22".repeat(27_000), StatusCode::UNAUTHORIZED),
        ("\"".repeat(28_000), StatusCode::PAYLOAD_TOO_LARGE),
    ] {
        let response = client.post(site.url("/decide")).body(form).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert!(response.bytes().await.unwrap().len() < 160 * 1024);
    }
}
