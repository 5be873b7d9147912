//! What `init` writes, and what it refuses.

use std::fs;

use approval_client::proto::{Decision, Outcome};
use approval_store::postgres::{Cluster, Keep};
use test_support::{
    database::{cluster_dir, connect, installation},
    harness::{id, request},
};
use tonic::Code;

use super::{Installation, mode};

#[tokio::test]
async fn init_keeps_secrets_private_and_gives_approvers_no_token() {
    let installation = Installation::empty();

    let output = installation.init(&["--ntfy", "https://:tk_secret@ntfy.example.com"]).await;
    assert_eq!(output.code, Some(0), "{output:?}");

    let secrets = [
        "alice-agent.token",
        "backend.token",
        "bob-agent.token",
        "evidence.key",
        "redaction-key",
        "ntfy-topics.toml",
        "ntfy-url",
        "viewer.token",
    ];
    let mut others = installation.files();
    others.retain(|file| !secrets.contains(&file.as_str()));
    assert_eq!(
        others,
        ["Caddyfile", "approval-authority.toml", "evidence.pub", "policy.toml", "tokens.toml"]
    );

    let public =
        others.iter().map(|file| installation.read(file)).collect::<String>() + &output.out;
    for file in secrets {
        assert_eq!(mode(&installation.dir.join(file)), 0o600, "{file}");
        assert!(!public.contains(installation.read(file).trim()), "{file}");
    }

    assert!(output.out.contains("  https://ntfy.example.com/approvals-"), "{output:?}");
    assert!(!installation.read("approval-authority.toml").contains("retention"));
    let config: toml::Table = installation.read("approval-authority.toml").parse().unwrap();
    assert_eq!(config["proxy"].get("on_behalf_of"), None, "users would share their approvals");

    let checked =
        installation.ctl(&["policy", "check", "--config", "approval-authority.toml"]).await;
    assert_eq!(checked.code, Some(0));
    assert_eq!(checked.err.as_str(), "");
}

#[tokio::test]
async fn init_overwrites_nothing() {
    let installation = Installation::empty();
    fs::write(installation.dir.join("Caddyfile"), "mine").unwrap();
    fs::create_dir(installation.dir.join("postgres")).unwrap();
    std::os::unix::fs::symlink("elsewhere", installation.dir.join("redaction-key")).unwrap();
    let refused = installation.init(&[]).await;
    assert_eq!(refused.code, Some(1));
    assert!(refused.err.contains("Caddyfile, redaction-key, postgres"), "{refused:?}");
    assert_eq!(installation.files(), ["Caddyfile", "postgres", "redaction-key"]);
    assert_eq!(installation.read("Caddyfile"), "mine");
}

#[tokio::test]
async fn init_writes_nothing_if_an_argument_is_wrong() {
    let installation = Installation::empty();
    let by_address = installation.run(&["init", "https://192.0.2.1", "--approver", "a"]).await;
    assert!(by_address.err.contains("IP address"), "{by_address:?}");
    for (arguments, reason) in [
        (["--approver", "alice"], "twice"),
        (["--approver", "alice-agent"], "reserved"),
        (["--ntfy", "http://:s3cret@ntfy.example.com"], "https"),
        (["--database", "postgres://owner:s3cret@127.0.0.1:1/approvals"], "--database"),
    ] {
        let refused = installation.init(&arguments).await;
        assert!(refused.err.contains(reason) && !refused.err.contains("s3cret"), "{refused:?}");
        assert_ne!(refused.code, Some(0));
    }
    assert_eq!(installation.files(), [""; 0]);
}

#[tokio::test]
#[ignore = "slow"]
async fn no_token_can_approve_and_an_agent_asks_only_in_its_workspace() {
    let installation = Installation::new(&[]).await;
    let (_server, address) = installation.serve().await;

    let agent = installation.caller(address, "alice-agent").await;
    let held = agent.require("alice", "unlisted_action").await;
    assert_eq!(held.outcome(), Outcome::Pending);
    let elsewhere = agent.ask(request("bob", "unlisted_action")).await;
    assert_eq!(elsewhere.unwrap_err().code(), Code::PermissionDenied);

    for subject in ["alice-agent", "bob-agent", "backend", "viewer"] {
        let caller = installation.caller(address, subject).await;
        let refused = caller.decide(&id(&held), Decision::Approve).await;
        assert_eq!(refused.expect_err(subject).code(), Code::PermissionDenied, "{subject}");
    }

    let viewer = installation.caller(address, "viewer").await;
    assert_eq!(viewer.listed().await.len(), 1);
    let backend = installation.caller(address, "backend").await;
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Pending);
}

#[tokio::test]
#[ignore = "slow"]
async fn external_database_gets_a_restricted_login() {
    let cluster = Cluster::start(&installation(), &cluster_dir(), &[], Keep::Nothing).await;
    let cluster = cluster.unwrap();
    let admin = connect(&cluster.url("postgres")).await;
    admin.batch_execute("CREATE ROLE team LOGIN CREATEROLE").await.unwrap();
    admin.batch_execute("CREATE DATABASE approvals OWNER team").await.unwrap();
    let owner_url = format!("{} password=s3cret", cluster.url_as("team", "approvals"));

    let installation = Installation::new(&["--database", &owner_url]).await;
    let service_url = installation.read("database_url");
    assert!(!service_url.contains("s3cret"));
    for file in ["database_url", "owner_url"] {
        assert_eq!(mode(&installation.dir.join(file)), 0o600, "{file}");
    }
    let service = connect(&service_url).await;
    assert!(service.batch_execute("DELETE FROM approval_authority.events").await.is_err());
    for command in
        [&["migrate"][..], &["passkeys", "invite", "alice"], &["passkeys", "remove", "alice"]]
    {
        let output = installation.run(command).await;
        assert_eq!(output.code, Some(0), "it finds the owner's login: {output:?}");
    }

    // The server does not need the owner's login.
    fs::remove_file(installation.dir.join("owner_url")).unwrap();
    let (_server, address) = installation.serve().await;
    let backend = installation.caller(address, "backend").await;
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Pending);
    assert!(!installation.dir.join("postgres").exists());
}

#[tokio::test]
async fn dev_refuses_the_directory_of_an_installation() {
    let installation = Installation::new(&[]).await;
    let before = installation.files();
    let refused = installation.run(&["dev", "--listen", "127.0.0.1:0", "--data-dir", "."]).await;
    assert!(refused.err.contains("contains an installation"), "{refused:?}");
    assert_eq!(installation.files(), before);
}
