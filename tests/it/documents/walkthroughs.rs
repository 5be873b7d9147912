//! The commands of the walk-through in the docs, run with a real grpcurl against a real `dev`.

use std::{path::Path, process::Output};

use approval_authority::commands::postgres::{Cluster, Keep};
use tokio::process::Command;

use crate::{
    cli::{Terminal, dev::Dev},
    database::{cluster_dir, installation},
    documents::section,
    port::free_port,
    tool::tool,
};

/// The commands of the walk-through.
fn commands() -> Vec<String> {
    let section = section("Try it with grpcurl");
    let (_, block) = section.split_once("```sh\n").expect("a block");
    let (block, _) = block.split_once("```").expect("an end");
    block.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// A PATH that begins with a directory that contains `grpcurl`.
fn path_with_grpcurl(dir: &std::path::Path) -> String {
    let path = std::env::var("PATH").expect("a PATH");
    std::os::unix::fs::symlink(tool("grpcurl"), dir.join("grpcurl")).expect("linked");
    format!("{}:{path}", dir.display())
}

async fn sh(script: &str, path: &str) -> Output {
    let mut command = Command::new("bash");
    command.args(["-c", script]).env("PATH", path).kill_on_drop(true);
    command.output().await.expect("a shell")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test]
async fn the_walk_through_works() {
    let dev = Dev::start_fresh().await;
    let programs = tempfile::tempdir().expect("a directory");
    let path = path_with_grpcurl(programs.path());
    let lines = commands();
    assert_eq!(lines.len(), 3, "three lines to paste");
    let address = dev.address.to_string();
    let here: Vec<String> =
        lines.iter().map(|line| line.replace("127.0.0.1:50051", &address)).collect();
    let credentials = dev.environment();

    // Each line is pasted after the lines before it.
    let asked = format!("{credentials}\n{}\necho ID=$ID", here[0]);
    let asked = sh(&asked, &path).await;
    let held = text(&asked.stderr);
    assert!(held.contains("OUTCOME_PENDING"), "{held}");
    let id = text(&asked.stdout).trim().strip_prefix("ID=").expect("an id").to_owned();
    assert_eq!(id.len(), 36, "{id}");

    let decided = sh(&format!("{credentials}\nID={id}\n{}", here[1]), &path).await;
    assert!(text(&decided.stdout).contains("APPROVAL_STATE_APPROVED"), "{decided:?}");
    let again = format!("{credentials}\n{}", here[2]);
    let through = sh(&again, &path).await;
    assert!(text(&through.stdout).contains("OUTCOME_APPROVED"), "{through:?}");
    assert!(text(&through.stdout).contains(&id));
    let held = sh(&again, &path).await;
    assert!(text(&held.stdout).contains("OUTCOME_PENDING"), "once: {held:?}");
}

#[tokio::test]
async fn grpcurl_without_a_credential_or_with_the_wrong_one_is_refused() {
    let dev = Dev::start_fresh().await;
    let programs = tempfile::tempdir().expect("a directory");
    let path = path_with_grpcurl(programs.path());
    let lines = commands();
    let address = dev.address.to_string();
    let decide = lines[1].replace("127.0.0.1:50051", &address);

    let nobody = sh(&decide.replace("-H 'authorization: Bearer ${PERSON}'", ""), &path).await;
    assert!(text(&nobody.stderr).contains("Unauthenticated"), "{nobody:?}");
    let ask = format!("{}\n{}\necho ID=$ID", dev.environment(), lines[0]);
    let asked = sh(&ask.replace("127.0.0.1:50051", &address), &path).await;
    let id = text(&asked.stdout);
    let by_the_backend = decide.replace("${PERSON}", "${BACKEND}");
    let decide = format!("{}\n{}\n{by_the_backend}", dev.environment(), id.trim());
    let refused = sh(&decide, &path).await;
    assert!(text(&refused.stderr).contains("PermissionDenied"), "{refused:?}");

    // This grpcurl uses the older reflection, v1alpha.
    let listed = sh(&format!("grpcurl -plaintext {address} list"), &path).await;
    for service in
        ["approvals.v1.ApprovalService", "grpc.health.v1.Health", "grpc.reflection.v1alpha."]
    {
        assert!(text(&listed.stdout).contains(service), "{listed:?}");
    }
}

/// The README's commands, on a terminal, with the output that it shows.
#[tokio::test]
async fn the_quick_start_works() {
    const ID: &str = "2940856b";
    let dev = Dev::start_fresh().await;
    let section = section("Quick start");
    let (_, console) = section.split_once("```console\n").expect("a block");
    let (console, _) = console.split_once("```").expect("an end");
    let mut id = ID.to_owned();
    for step in console.trim().split("\n\n") {
        let (command, output) = step.split_once('\n').expect("a command and its output");
        let command = command.strip_prefix("$ ").expect("a command").replace(ID, &id);
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("{}\n{command}", dev.environment())]).kill_on_drop(true);
        let mut terminal = Terminal::start(bash);
        if let Some(question) = output.strip_suffix('y') {
            terminal.shows(question).await;
            terminal.types("y\n");
        }
        let (_, screen) = terminal.ends().await;
        if let Some((_, held)) = screen.split_once("held: ") {
            id = held.split(' ').next().expect("an id").to_owned();
        }
        let output = output.trim_end_matches('y').replace(ID, &id);
        assert!(screen.contains(&output), "{command}: {screen}");
    }
}

/// The runbook's backup and restore, after the commands of the guide. An approval is consumed
/// between the two.
fn restore(guide: &str) -> String {
    let (backup, steps) = (section("Backup"), section("Restore"));
    let dump = backup.split('`').find(|code| code.starts_with("pg_dump")).expect("a command");
    let restore = steps.split("```").find_map(|code| code.strip_prefix("sh")).expect("a block");
    let restore = restore.replace("\n   ", "\n");
    let migrate = steps.lines().find(|line| line.ends_with("--new-history")).expect("a command");
    let migrate =
        migrate.replace("OWNER_FILE", "owner_url").replace(" FILE", " approval-authority.toml");
    let start = guide.lines().filter(|line| line.ends_with(" &") || line.starts_with("until "));
    let start = start.collect::<Vec<&str>>().join("\n");
    let ask =
        "approval-authority require --server $first --token-file backend.token w2 secret_write";
    format!(
        "{ask}
        alice=\"--server $first --token-file alice.token w2\"
        hash=$(approval-authority show $alice --output json | grep requestHash | cut -d '\"' -f 4)
        approval-authority approve $alice --request-hash $hash
        {dump}
        {ask}; echo before the restore: $?
        kill %1 %2; wait
        {restore}
        {migrate}
        {start}
        {ask}; echo after the restore: $?"
    )
}

/// All blocks of the page for operators, and a restore, in one shell. Only the ports differ, and
/// the place of the database.
#[tokio::test]
async fn two_server_deployment_guide_works() {
    let section = section("From nothing to two servers");
    let mut blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let place = blocks.next().expect("the place of the database");
    assert!(place.starts_with("export PGHOST="), "{place}");
    let mut script = blocks.collect::<String>();
    script += &restore(&script);
    // The short ones first: they could be a part of a new port.
    for port in ["9464", "9465", "50051", "50052"] {
        script = script.replace(port, &free_port().to_string());
    }
    let dir = cluster_dir();
    let cluster =
        Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.expect("a cluster");
    let socket = dir.join("socket");
    let work = tempfile::tempdir().expect("a directory");
    let program = Path::new(env!("CARGO_BIN_EXE_approval-authority")).parent().expect("its folder");
    let path = std::env::var("PATH").expect("a PATH");
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{script}\nkill $(jobs -p); wait; echo the end")])
        .current_dir(work.path());
    bash.env(
        "PATH",
        format!("{}:{}:{path}", program.display(), std::env::var("PG_BIN").unwrap_or_default()),
    );
    bash.env("PGHOST", &socket).env("PGPORT", "5432").env("PGUSER", "authority");
    bash.kill_on_drop(true);
    let mut terminal = Terminal::start(bash);
    terminal.shows("[y/N]").await;
    terminal.types("y\n");
    let (_, screen) = terminal.ends().await;
    for words in [
        "held: ",
        "allowed: ",
        "approval_authority_ready 1",
        "open approvals expired: 1",
        "before the restore: 0",
        "after the restore: 3",
        "the end",
    ] {
        assert!(screen.contains(words), "{words}: {screen}");
    }
    let tokens =
        std::fs::read_to_string(work.path().join("approvals/tokens.toml")).expect("written");
    let alice =
        std::fs::read_to_string(work.path().join("approvals/alice.token")).expect("written");
    assert!(!tokens.contains(alice.trim()));
    cluster.stop();
}
