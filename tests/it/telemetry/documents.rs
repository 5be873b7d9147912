//! The metrics and alerts of a real server against the files that mention them.

use std::{collections::BTreeSet, process::Stdio};

use tokio::{io::AsyncWriteExt, process::Command};

use super::get;
use crate::{
    database::Database,
    documents::read,
    evidence::{CONFIG, new_key},
    harness::id,
    notify::Endpoint,
    server::{Process, policy_text, tokens_text, write_deployment},
    tool::tool,
};

/// The metrics page of a server that has been used.
async fn used_page() -> String {
    let database = Database::new().await;
    // Endpoints and proofs have metrics of their own.
    let endpoint = Endpoint::new("audit", "webhook", "http://127.0.0.1:1/", "");
    let dir = tempfile::tempdir().expect("a directory");
    write_deployment(dir.path(), &database.url, &format!("{}{CONFIG}", endpoint.config));
    new_key(dir.path()).await;
    // So does a token that expires.
    let tokens = tokens_text() + "expires = 2099-01-01T00:00:00Z\n";
    std::fs::write(dir.path().join("tokens.toml"), tokens).expect("written");
    // And an observed backend.
    let policy = policy_text() + "[backends.shop]\nmode = \"observe\"\n";
    std::fs::write(dir.path().join("policy.toml"), policy).expect("written");
    let mut process = Process::of(dir).await;
    let admin = process.admin().await;
    let (backend, alice) = (process.caller("backend").await, process.caller("alice").await);
    let held = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&held).await;
    backend.require("w1", "delete_workspace").await;
    alice.deny(&id(&backend.require("w2", "delete_workspace").await)).await;
    let (status, page) = get(admin, "/metrics").await;
    assert_eq!(status, 200);
    page
}

/// The service's metrics that a text mentions.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let metrics = words.filter(|word| {
        ["approval_authority_", "grpc_server_", "process_"].iter().any(|p| word.starts_with(p))
    });
    let series = ["_bucket", "_sum", "_count"];
    metrics
        .map(|name| series.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(name))
        .collect()
}

/// The values of a key in a YAML file where each is on one line.
fn values(text: &str, key: &str) -> Vec<String> {
    text.lines()
        .filter_map(|line| line.trim().trim_start_matches("- ").strip_prefix(key))
        .map(|value| value.trim().to_owned())
        .collect()
}

async fn promtool(arguments: &[&str], input: &str) -> String {
    let mut command = Command::new(tool("promtool"));
    command.args(arguments).current_dir(env!("CARGO_MANIFEST_DIR"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool");
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(input.as_bytes()).await.expect("read");
    drop(stdin);
    let done = child.wait_with_output().await.expect("promtool");
    let printed =
        [done.stdout, done.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    assert!(done.status.success(), "promtool {arguments:?}: {printed}");
    printed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_is_documented_and_no_dashboard_or_alert_shows_another() {
    let page = used_page().await;
    let exposed = metrics_in(&page);
    assert_eq!(metrics_in(&read("docs/metrics.md")), exposed);
    assert_eq!(promtool(&["check", "metrics"], &page).await, "", "promtool finds no fault");
    for file in ["deploy/grafana/approval-authority.json", "deploy/prometheus/alerts.yml"] {
        let text = read(file);
        let shown = metrics_in(&text);
        assert!(!shown.is_empty() && shown.is_subset(&exposed), "{file}: {shown:?}");
    }
}

#[tokio::test]
async fn every_alert_fires_when_it_should_and_is_in_the_runbook() {
    promtool(&["check", "rules", "deploy/prometheus/alerts.yml"], "").await;
    promtool(&["test", "rules", "deploy/prometheus/alerts_test.yml"], "").await;
    let rules = read("deploy/prometheus/alerts.yml");
    let tested = values(&read("deploy/prometheus/alerts_test.yml"), "alertname:");
    let runbook = read("docs/runbook.md");
    for name in values(&rules, "alert:") {
        assert!(tested.contains(&name), "{name} is not tested");
        assert!(runbook.contains(&format!("\n### {name}\n")), "{name} is not in the runbook");
        assert!(rules.contains(&format!("docs/runbook.md#{}\n", name.to_lowercase())), "{name}");
    }
}
