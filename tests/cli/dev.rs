//! `dev`: it keeps its data, closes it to others, and survives having been killed.

use std::{os::unix::fs::PermissionsExt, path::Path, process::Stdio};

use approval_client::proto::{GetPolicyRequest, Outcome};
use nix::sys::signal::Signal;
use test_support::{
    database::connect,
    documents::read,
    edit::Edit,
    harness::id,
    notify::Endpoint,
    poll::eventually,
    port::free_port,
    processes::send_signal,
    program::{Dev, bare, run},
    receiver::Receiver,
    server::program,
};
use tokio::io::{AsyncBufReadExt, BufReader};

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[tokio::test]
#[ignore = "slow"]
async fn dev_keeps_its_data_after_it_was_killed() {
    let mut first = Dev::start_fresh().await;
    let dir = first.dir.clone();
    let held = first.caller("workspace-server").await.require("w1", "delete_workspace").await;
    let unlisted = first.caller("workspace-server").await.require("w1", "restart_workspace").await;
    assert_eq!(unlisted.outcome(), Outcome::Pending, "it gates every action");
    let postgres = first.postgres();
    assert_eq!(first.signal_and_wait(Signal::SIGKILL).await, None, "killed");

    // The next one starts at once, whatever the killed one's server is doing.
    let mut second = Dev::start(&dir, &[]).await;
    assert_ne!(second.postgres(), postgres);
    let again = second.caller("workspace-server").await.require("w1", "delete_workspace").await;
    assert_eq!(id(&again), id(&held), "the tokens and the data are still there");

    assert_eq!(second.signal_and_wait(Signal::SIGINT).await, Some(0));
    assert!(!dir.join("postgres/data/postmaster.pid").exists(), "it stopped its server");

    let mut third = Dev::start(&dir, &[]).await;
    third.caller("alice").await.approve(&id(&held)).await;
    let through = third.caller("workspace-server").await.require("w1", "delete_workspace").await;
    assert_eq!(id(&through), id(&held));
    // The last one removes the directory.
    (first.remove, third.remove) = (false, true);
}

#[tokio::test]
#[ignore = "slow"]
async fn dev_never_deletes_a_database_that_it_cannot_upgrade() {
    let mut dev = Dev::start_fresh().await;
    dev.caller("workspace-server").await.require("w1", "delete_workspace").await;
    let socket = dev.dir.join("postgres/socket");
    let url = format!("host='{}' user=authority dbname=approvals", socket.display());
    let edit = "UPDATE approval_authority.schema_history SET checksum = '1' WHERE version = 1";
    connect(&url).await.batch_execute(edit).await.unwrap();
    assert_eq!(dev.signal_and_wait(Signal::SIGINT).await, Some(0));

    let mut again = program();
    again.args(["dev", "--listen", "127.0.0.1:0", "--data-dir"]).arg(&dev.dir);
    let refused = run(again).await;

    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.err.contains("a development build before 0.1.0"), "{refused:?}");
    assert!(refused.err.contains("--data-dir"), "{refused:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn only_its_user_can_use_dev() {
    let dev = Dev::start_fresh().await;
    for (file, expected) in [
        ("workspace-server.token", 0o600),
        ("alice.token", 0o600),
        ("tokens.toml", 0o600),
        ("policy.toml", 0o600),
        ("postgres", 0o700),
        ("postgres/socket", 0o700),
        ("postgres/data", 0o700),
    ] {
        assert_eq!(mode(&dev.dir.join(file)), expected, "{file}");
    }
    let tokens = std::fs::read_to_string(dev.dir.join("tokens.toml")).unwrap();
    let secret = std::fs::read_to_string(dev.dir.join("alice.token")).unwrap();
    assert!(!tokens.contains(secret.trim()), "the file of hashes holds no secret");
    let command = std::fs::read(format!("/proc/{}/cmdline", dev.postgres())).unwrap();
    let command = String::from_utf8_lossy(&command).into_owned();
    assert!(command.contains("listen_addresses=\0"), "no TCP: {command:?}");

    let mut another = program();
    another.args(["dev", "--listen", "127.0.0.1:0", "--data-dir"]).arg(&dev.dir);
    let refused = another.stderr(Stdio::piped()).output().await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("another dev"), "{refused:?}");
    let mut open = program();
    let refused = open.args(["dev", "--listen", "0.0.0.0:0"]).output().await.unwrap();
    assert_eq!(refused.status.code(), Some(1), "dev is for this machine");
}

#[tokio::test]
#[ignore = "slow"]
async fn dev_reads_its_policy_again_after_a_sighup() {
    let dev = Dev::start_fresh().await;
    let alice = dev.caller("alice").await;
    let digest = async || {
        let policy = alice.approvals.clone().get_policy(GetPolicyRequest {}).await;
        policy.unwrap().into_inner().digest
    };
    let before = digest().await;

    let file = dev.dir.join("policy.toml");
    let policy = std::fs::read_to_string(&file).unwrap();
    let action = r#"
        [actions.deploy]
"#;
    std::fs::write(&file, policy + action).unwrap();
    send_signal(&dev.child, Signal::SIGHUP);

    eventually("the policy is reloaded", async || digest().await != before).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn dev_exits_when_its_terminal_closes() {
    let dir = Dev::new_dir();
    let dev = format!(
        "exec {} dev --listen 127.0.0.1:0 --data-dir {}",
        test_support::program::server_path(),
        dir.display()
    );

    // `script` gives it a terminal, which ends with `script`.
    let mut terminal = tokio::process::Command::new("script");
    terminal.args(["-qefc", &dev, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(terminal.stdout.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().starts_with("Ctrl-C") {}

    let postgres = dir.join("postgres/data/postmaster.pid");
    assert!(postgres.exists());

    terminal.kill().await.unwrap();
    eventually("PostgreSQL has stopped", async || !postgres.exists()).await;
    std::fs::remove_dir_all(dir).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn explain_finds_the_policy_in_the_directory_of_dev() {
    let dev = Dev::start_fresh().await;
    let file = dev.dir.join("policy.toml");
    let restarts = r#"
[actions.restart]
[[actions.restart.cases]]
when = "workspace == 'w1'"
allow = true
budget = { name = "restarts", max_calls = 3, window = "1h" }
[[backends.api.routes]]
request = "POST /restart/{workspace_id}"
action = "restart"
"#;
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + restarts).unwrap();

    let mut command = bare(&["policy", "explain", "POST", "/restart/w1"]);
    let output = command.current_dir(&dev.dir).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();

    assert!(text.starts_with("allow: restart in w1, within a budget"), "{text}");
}

#[tokio::test]
async fn dev_on_a_busy_port_fails_with_one_error_that_names_the_remedy() {
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let mut command = program();
    command.args(["dev", "--listen", &address, "--data-dir"]).arg(dir.path());
    let ran = run(command).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert_eq!(ran.err.lines().count(), 1, "{ran:?}");
    assert!(ran.err.contains("pass --listen"), "{ran:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn commands_that_read_work_with_the_environment_of_dev() {
    let dev = Dev::start_fresh().await;
    let approval =
        dev.caller("workspace-server").await.require_pending_id("w1", "delete_workspace").await;
    let elsewhere = tempfile::tempdir().unwrap();

    let run_with_environment = async |command: &str| {
        let mut shell = tokio::process::Command::new("bash");
        shell.args(["-c", &format!("{}\n{command}", dev.environment())]).current_dir(&elsewhere);
        run(shell).await
    };

    // The receipt exists once the server has signed the request's event.
    eventually("`receipt` succeeds", async || {
        let ran = run_with_environment(&format!("approval-authority receipt {approval}")).await;
        assert!(ran.code == Some(0) || ran.err.contains("no signed events"), "{ran:?}");
        ran.code == Some(0)
    })
    .await;

    let ran =
        run_with_environment("approval-authority health && approval-authority passkeys list").await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// Starts `dev`, and returns its output and its log up to the end of its instructions.
async fn banner_in(dir: &Path) -> String {
    let mut shell = tokio::process::Command::new("bash");
    let script = r#"exec "$0" dev --listen 127.0.0.1:0 --data-dir "$1" 2>&1"#;
    shell
        .args(["-c", script, &test_support::program::server_path()])
        .arg(dir)
        .env_remove("RUST_LOG");
    let mut child = shell.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut banner = String::new();
    while !banner.contains("Ctrl-C") {
        let line = lines.next_line().await.unwrap();
        banner += &(line.unwrap_or_else(|| panic!("{banner}")) + "\n");
    }
    send_signal(&child, Signal::SIGINT);
    child.wait().await.unwrap();
    banner
}

#[tokio::test]
#[ignore = "slow"]
async fn banner_has_no_migration_log_and_suggests_commands_only_for_the_sample_policy() {
    let suggestion = "approvalctl approve w1";
    let dir = Dev::new_dir();
    let banner = banner_in(&dir).await;
    assert!(banner.contains(suggestion) && !banner.contains("migrat"), "{banner}");

    let file = dir.join("policy.toml");
    let policy = std::fs::read_to_string(&file).unwrap();
    let first_action = policy.lines().find(|line| line.starts_with("[actions."));
    assert_eq!(first_action, Some("[actions.delete_workspace]"));
    // Unlike the policy, the configuration does not keep edits.
    let config = std::fs::read_to_string(dir.join("dev.toml")).unwrap();
    assert!(config.contains("--extra-config"), "{config}");

    std::fs::write(&file, policy.must_replace("tokens:workspace-server", "tokens:shop")).unwrap();
    let banner = banner_in(&dir).await;
    assert!(!banner.contains(suggestion) && banner.contains("tokens:workspace-server"), "{banner}");
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn sample_policy_has_everything_in_the_policy_of_the_readme() {
    let readme = read("README.md");
    let shown = readme.split("```").find_map(|block| block.strip_prefix("toml\n")).unwrap();
    let shown: toml::Table = toml::from_str(shown).unwrap();
    let sample: toml::Table = toml::from_str(&read("server/src/commands/dev_policy.toml")).unwrap();

    for (name, action) in shown["actions"].as_table().unwrap() {
        assert_eq!(sample["actions"].get(name), Some(action), "{name}");
    }

    let shown_bindings = shown["bindings"].as_array().unwrap();
    let sample_bindings = sample["bindings"].as_array().unwrap();
    assert_eq!(shown_bindings.len(), sample_bindings.len());
    for (shown, sample) in shown_bindings.iter().zip(sample_bindings) {
        for (key, value) in shown.as_table().unwrap() {
            let is_included = match (value.as_array(), sample[key].as_array()) {
                (Some(names), Some(all)) => names.iter().all(|name| all.contains(name)),
                _ => *value == sample[key],
            };
            assert!(is_included, "{key} = {value} is missing from {sample}");
        }
    }
}

#[tokio::test]
async fn mistake_in_the_extra_configuration_names_that_file() {
    let dir = tempfile::tempdir().unwrap();
    let misspelt = r#"
        [auth.jwt.app]
        isuer = "me"
"#;

    for (extra, expected) in [
        ("\n[auth.jwt.app\n", "extra.toml: line 2: "),
        ("\n\n[server]\n", "extra.toml: line 3: "),
        (misspelt, "extra.toml: auth.jwt.app: unknown field `isuer`"),
    ] {
        std::fs::write(dir.path().join("extra.toml"), extra).unwrap();
        let mut command = program();
        command.args(["dev", "--listen", "127.0.0.1:0", "--data-dir", "data"]);
        command.args(["--extra-config", "extra.toml"]).current_dir(dir.path());

        let ran = run(command).await;
        assert!(ran.err.contains(expected) && !ran.err.contains("dev.toml"), "{ran:?}");
    }
}

#[tokio::test]
async fn inbox_of_the_extra_configuration_is_the_only_page() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let port = free_port();
    let url = format!("http://localhost:{port}");
    let inbox =
        format!("[inbox]\nlisten = '127.0.0.1:{port}'\npublic_url = '{url}'\nlogin = 'passkeys'\n");
    let dir = Dev::new_dir();
    let extra = dir.join("extra.toml");
    std::fs::write(&extra, inbox + &endpoint.config).unwrap();
    let arguments = ["--extra-config", extra.to_str().unwrap()];

    let mut with_two_pages = program();
    with_two_pages.args(["dev", "--listen", "127.0.0.1:0", "--inbox", "127.0.0.1:0"]);
    with_two_pages.args(arguments).arg("--data-dir").arg(&dir);
    let refused = run(with_two_pages).await;
    assert!(refused.err.contains("--inbox conflicts with [inbox]"), "{refused:?}");

    let dev = Dev::start_with(&dir, &arguments).await;
    let pages: Vec<&str> = dev.output.lines().filter(|line| line.starts_with("inbox ")).collect();
    assert_eq!(pages, [format!("inbox {url}/")]);

    let backend = dev.caller("workspace-server").await;
    let held = backend.require_pending_id("w1", "delete_workspace").await;
    let link = format!("{url}/approvals/{held}");
    let message = chat.next().await.json().to_string();
    assert!(message.contains(&link), "{message}");
    let browser = reqwest::Client::builder().no_proxy().build().unwrap();
    let page = browser.get(link).send().await.unwrap().text().await.unwrap();
    assert!(page.contains("passkey"), "{page}");
}

#[tokio::test]
async fn dev_starts_in_a_company_logins_home_and_explains_a_longer_path() {
    let parent = Dev::new_dir();
    let with_length = |bytes: usize| parent.join("d".repeat(bytes - parent.as_os_str().len() - 1));
    // The default in a home of 41 bytes. `/home/firstname.lastname@corp.example` has 37.
    let longest = 41 + "/.local/state/approval-authority/dev".len();
    let dev = Dev::start_in(&with_length(longest)).await;
    drop(dev);

    let too_long = with_length(longest + 1);
    let command =
        test_support::program::bare_server(&["dev", "--data-dir", too_long.to_str().unwrap()]);
    let refused = test_support::program::run(command).await;
    assert!(refused.err.contains("ARGS=\"--data-dir /var/tmp/"), "{refused:?}");
    std::fs::remove_dir_all(parent).unwrap();
}
