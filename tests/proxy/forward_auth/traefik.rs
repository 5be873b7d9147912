//! A real Traefik, with the example's configuration and the guide's `wait`.

use std::fs;

use test_support::{
    certificates::Authority,
    database::Database,
    documents::{read, recipe},
    edit::Edit,
    http_backend::Backend,
    poll::until_some,
    port::unused_address,
    raw_http::send,
    server::{ServerBuilder, policy_text},
    tool::{listening, tool},
};
use tokio::process::Command;

const DELETE: &str = "DELETE /api/v1/repos/acme/shop";

#[tokio::test]
#[ignore = "needs Traefik"]
async fn guides_wait_ends_before_traefik_gives_up() {
    let database = Database::new().await;
    let servers = Authority::new("servers");
    let clients = Authority::new("clients");
    let server = ServerBuilder::new(&database.url)
        .policy(&(policy_text() + &recipe("Wait for the decision")))
        .certificates(&servers.certify(&["localhost"]), &clients, ("requester", "proxy.test"))
        .spawn()
        .await;
    let backend = Backend::start(None).await;

    let dir = tempfile::tempdir().unwrap();
    let own = clients.certify(&["proxy.test"]);
    let example = read("examples/traefik/README.md");
    let config = example.split("```").nth(1).unwrap().trim_start_matches("yaml").to_owned();
    let config = config
        .must_replace(
            "approvals.example.com:50051",
            &format!("localhost:{}", server.address.port()),
        )
        .must_replace("/check/api", "/check/gitea")
        .must_replace("/run/secrets", dir.path().to_str().unwrap())
        .must_replace("127.0.0.1:8081", &backend.address.to_string());
    for (file, text) in [
        ("routes.yaml", config),
        ("ca.pem", servers.pem()),
        ("proxy.pem", own.cert),
        ("proxy.key", own.key),
    ] {
        fs::write(dir.path().join(file), text).unwrap();
    }

    let address = unused_address();
    let mut traefik = Command::new(tool("traefik"));
    traefik.env_clear().current_dir(dir.path());
    traefik.arg(format!("--entrypoints.web.address={address}"));
    traefik.args(["--providers.file.filename=routes.yaml", "--global.checknewversion=false"]);
    let _traefik = listening(&mut traefik, address).await;

    let held = until_some("Traefik has loaded its routes", async || {
        Some(send(address, DELETE, &[], "").await).filter(|answer| answer.status != 404)
    })
    .await;
    assert_eq!(held.outcome(), "403 pending_approval", "{held:?}");
    assert_eq!(backend.lines(), [] as [&str; 0]);
}
