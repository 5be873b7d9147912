//! The guides for production and for a restore, run with a real PostgreSQL.

use approval_store::postgres::{Cluster, Keep};
use test_support::{
    database::{cluster_dir, connect, installation},
    documents::section,
    edit::Edit,
    port::free_port,
    program::Terminal,
};
use tokio::process::Command;

/// The documented backup and restore, after the commands of the guide. An approval is consumed
/// between the two, and a new tenant makes its first request. The checkpoint file is configured as
/// for systemd.
fn restore(guide: &str) -> String {
    let backup = section("Backup");
    let steps = section("Restore step by step");
    let dump = backup.split('`').find(|code| code.starts_with("pg_dump")).unwrap();
    let restore = steps.split("```").find_map(|code| code.strip_prefix("sh")).unwrap();
    let restore = restore.replace("\n   ", "\n");
    let [migrate, resume] =
        ["FILE --new-history", "approval-authority force-resume"].map(|words| {
            let command = steps.lines().find(|line| line.contains(words)).expect(words);
            command
                .must_replace("OWNER_FILE", "owner_url")
                .must_replace(" FILE", " approval-authority.toml")
        });
    let start = guide.lines().filter(|line| line.ends_with(" &") || line.starts_with("until "));
    let start = start.collect::<Vec<&str>>().join("\n");
    let ask = "approvalctl require --server $first --token-file backend.token w2 delete_workspace";
    let deploy = section("Deploy");
    let set_file = deploy.lines().find(|line| line.contains("checkpoint_file =")).unwrap();
    let set_file = set_file.must_replace("/var/lib/approval-authority", "state");
    format!(
        "kill %1 %2; wait
        mkdir state; {set_file}
        sed -i '/^role = .requester/a namespaces = [\"*\"]' policy.toml
        {start}
        {ask}
        alice=\"--server $first --token-file alice.token w2\"
        hash=$(approvalctl show $alice --output json | grep requestHash | cut -d '\"' -f 4)
        approvalctl approve $alice --request-hash $hash
        {dump}
        {ask}; echo before the restore: $?
        {ask} --namespace newer
        until grep -q ^newer state/evidence.checkpoints; do sleep 0.1; done
        kill $(jobs -p); wait
        {restore}
        {migrate}
        {start}
        {ask}; echo before the resume: $?
        {ask} --namespace newer; echo the newer tenant: $?
        {resume}
        {ask}; echo after the restore: $?"
    )
}

/// All blocks of the page for operators, and a restore, in one shell. Only the ports differ, and
/// the place of the database.
#[tokio::test]
#[ignore = "slow"]
async fn two_server_deployment_guide_works() {
    let section = section("From nothing to two servers");
    let mut blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let place = blocks.next().expect("the place of the database");
    assert!(place.starts_with("export PGHOST="), "{place}");

    let mut script = blocks.collect::<String>();
    script += &restore(&script);
    // The short ones first: they could be a part of a new port.
    for port in ["9464", "9465", "50051", "50052"] {
        script = script.must_replace(port, &free_port().to_string());
    }

    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();
    // As on a managed database, whose administrator is not a superuser.
    let administrator = "CREATE ROLE administrator LOGIN CREATEROLE CREATEDB";
    connect(&cluster.url("postgres")).await.batch_execute(administrator).await.unwrap();
    let socket = dir.join("socket");

    let work = tempfile::tempdir().unwrap();
    let program = test_support::program::directory();
    let path = std::env::var("PATH").unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{script}\nkill $(jobs -p); wait; echo the end")])
        .current_dir(work.path());
    bash.env(
        "PATH",
        format!("{}:{}:{path}", program.display(), std::env::var("PG_BIN").unwrap_or_default()),
    );
    bash.env("PGHOST", &socket).env("PGPORT", "5432").env("PGUSER", "administrator");
    bash.kill_on_drop(true);

    let mut terminal = Terminal::start(bash);
    terminal.shows("[y/N]").await;
    terminal.types("y\n");
    let (_, screen) = terminal.ends().await;

    for words in [
        "added: w1",
        "held: ",
        "allowed: ",
        "approval_authority_ready 1",
        "open approvals cancelled: 1",
        "before the restore: 0",
        "before the resume: 5",
        "the newer tenant: 5",
        "after the restore: 3",
        "the end",
    ] {
        assert!(screen.contains(words), "{words}: {screen}");
    }

    let tokens = std::fs::read_to_string(work.path().join("approvals/tokens.toml")).unwrap();
    let alice = std::fs::read_to_string(work.path().join("approvals/alice.token")).unwrap();
    assert!(!tokens.contains(alice.trim()));

    cluster.stop();
}
