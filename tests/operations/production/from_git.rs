//! `cargo install --git`, which builds without `.cargo/config.toml`, and each package on its own.

use std::path::Path;

use approval_client::proto::ApprovalState;
use reqwest::Url;
use tempfile::TempDir;
use test_support::{
    database::Database,
    documents::{read, root},
    port::unused_address,
    program::{Programs, Token, run},
};
use tokio::process::Command;

/// Installs a package of the checkout's last commit below `dir`, which is outside the checkout.
async fn install(dir: &Path, arguments: &[&str]) {
    let repository = Url::from_file_path(root()).unwrap();
    // At the usual priority, the compiler would make other tests exceed their timeouts.
    let mut command = Command::new("nice");
    command.args(["cargo", "install", "--locked", "--debug", "--git", repository.as_str()]);
    command.args(arguments).arg("--root").arg(dir).current_dir(dir).kill_on_drop(true);
    // Both packages, and later runs, share the compiled dependencies.
    command.arg("--target-dir").arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("from-git"));
    // Cargo has passed these to the test, but a user's shell doesn't have them.
    let config: toml::Table = read(".cargo/config.toml").parse().unwrap();
    for name in config["env"].as_table().unwrap().keys() {
        command.env_remove(name);
    }

    let output = run(command).await;
    assert_eq!(output.code, Some(0), "{}", output.err);
}

#[tokio::test]
#[ignore = "slow"]
async fn installed_programs_hold_approve_and_allow_an_operation() {
    let dir = TempDir::new().unwrap();
    install(dir.path(), &["approval-authority", "--features", "jemalloc"]).await;
    install(dir.path(), &["approval-cli"]).await;
    let programs = Programs(dir.path().join("bin"));

    let database = Database::empty().await;
    programs.migrate(&database.owner_url).await;
    let server = programs.serve(&database.url, unused_address()).await;
    let viewer = server.caller("viewer").await;
    let assert_exit = async |code: i32, subject: &str, arguments: &[&str]| {
        let token = Token::of(subject);
        let output = run(programs.ctl(server.address, &token.path(), arguments)).await;
        assert_eq!(output.code, Some(code), "{output:?}");
    };

    assert_exit(3, "backend", &["require", "w1", "delete_workspace"]).await;
    let held = viewer.newest().await;
    assert_exit(0, "alice", &["approve", &held.id, "--request-hash", &held.request_hash]).await;
    assert_exit(0, "backend", &["require", "w1", "delete_workspace"]).await;
    assert_eq!(viewer.state(&held.id).await, ApprovalState::Consumed);
}
