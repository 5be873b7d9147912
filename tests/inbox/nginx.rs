//! The page behind a real nginx, with the guide's configuration and with nginx's default protocol.

use std::net::SocketAddr;

use tempfile::TempDir;
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    documents::read,
    edit::Edit,
    oidc_inbox::{APPROVERS, OidcInbox},
    port::unused_host,
    provider::{Provider, SECRET},
    samples::orders::{REFUNDS, refund, use_budget},
    server::{ServerBuilder, policy_text},
    tool::{listening, tool},
};
use tokio::{
    io::{AsyncReadExt, copy},
    net::{TcpListener, TcpStream},
    process::{Child, Command},
};

/// More than any page or asset.
const MAX_RELAYED_BYTES: u64 = 200_000;

/// Returns the export's text, or `failed`.
const DOWNLOAD: &str = "return await page.evaluate(async () =>
    (await fetch('/history.csv?state=ALL')).text().catch(() => 'failed'))";

fn location_in_guide() -> String {
    let guide = read("docs/guides/inbox.md");
    let (_, block) = guide.split_once("```nginx").unwrap();
    block.split("```").next().unwrap().to_owned()
}

/// Closes the connection in the middle of a long response, like a server that is killed.
async fn truncating_relay(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, server));
        }
    });
    address
}

async fn relay(client: TcpStream, server: SocketAddr) -> std::io::Result<u64> {
    let (mut request, mut to_client) = client.into_split();
    let (response, mut to_server) = TcpStream::connect(server).await?.into_split();
    let mut response = response.take(MAX_RELAYED_BYTES);
    tokio::select! {
        copied = copy(&mut request, &mut to_server) => copied,
        copied = copy(&mut response, &mut to_client) => copied,
    }
}

struct Nginx {
    child: Child,
    _dir: TempDir,
}

impl Nginx {
    async fn start(address: SocketAddr, location: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = format!(
            "daemon off;
            master_process off;
            pid nginx.pid;
            error_log stderr;
            events {{}}
            http {{
                access_log off;
                client_body_temp_path temp;
                proxy_temp_path temp;
                fastcgi_temp_path temp;
                uwsgi_temp_path temp;
                scgi_temp_path temp;
                server {{
                    listen {address};
                    {location}
                }}
            }}"
        );
        std::fs::write(dir.path().join("nginx.conf"), config).unwrap();

        let mut command = Command::new(tool("nginx"));
        // nginx reads the variable NGINX as a list of sockets.
        command.env_clear().args(["-p", ".", "-c", "nginx.conf"]).current_dir(dir.path());
        Self { child: listening(&mut command, address).await, _dir: dir }
    }
}

async fn behind_nginx(location: &str) -> (OidcInbox, Nginx) {
    let address = unused_host();
    let upstream = unused_host();
    let database = Database::new().await;
    let provider = Provider::start().await;
    let config = provider.config(address).set("inbox.listen", upstream.to_string());
    let policy = policy_text() + APPROVERS + REFUNDS;
    let process = ServerBuilder::new(&database.url).policy(&policy).config(&config).spawn().await;
    process.write("client-secret", SECRET);
    let backend = process.caller("backend").await;

    let relay = truncating_relay(upstream).await.to_string();
    let nginx = Nginx::start(address, &location.must_replace("127.0.0.1:8080", &relay)).await;
    (OidcInbox { address, process, provider, backend, database }, nginx)
}

async fn assert_list_is_live(site: &OidcInbox, phone: &mut Browser) {
    site.log_in(phone, "alice", "/").await;
    phone.see("Up to date").await;
    site.request("w1", "delete_workspace").await;
    phone.press("link", "Show 1 update").await;
    phone.see("Up to date").await;
}

#[tokio::test]
#[ignore = "needs nginx and Chromium"]
async fn guides_configuration_has_live_updates_and_reports_a_broken_export() {
    let mut phone = Browser::new(PHONE).await;
    let (site, _nginx) = behind_nginx(&location_in_guide()).await;
    assert_list_is_live(&site, &mut phone).await;
    assert!(phone.run(DOWNLOAD).await.to_string().contains("Delete workspace w1"));

    for number in 0..5 {
        let order = format!("{number}-{}", "x".repeat(60_000));
        use_budget(&site.backend, refund("w1", &order, 1)).await;
    }
    assert_eq!(phone.run(DOWNLOAD).await, "failed");
}

#[tokio::test]
#[ignore = "needs nginx and Chromium"]
async fn http_1_0_has_no_export_but_live_updates_until_the_connection_is_lost() {
    let mut phone = Browser::new(PHONE).await;
    let location = location_in_guide().must_replace("version 1.1", "version 1.0");
    let (site, mut nginx) = behind_nginx(&location).await;
    assert_list_is_live(&site, &mut phone).await;
    assert!(phone.run(DOWNLOAD).await.to_string().contains("The export needs HTTP/1.1"));

    nginx.child.kill().await.unwrap();
    phone.see("Refresh").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn list_is_not_up_to_date_while_a_proxy_holds_the_stream_back() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    phone.run("await page.route('**/changes?*', () => {})").await;
    site.log_in(&mut phone, "alice", "/").await;
    assert_eq!(phone.run("return await page.innerText('.news')").await, "Refresh");
}
