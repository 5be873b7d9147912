//! A log that cannot be written, and the last line of one that can.

use std::{fs::File, io, net::SocketAddr, os::fd::OwnedFd, time::Duration};

use nix::sys::signal::Signal;
use serde_json::Value;
use test_support::{
    database::Database,
    harness::Caller,
    metrics::{get, numbers},
    poll::eventually,
    port::unused_address,
    processes::send_signal,
    program::approvalctl,
    server::{ServerBuilder, policy_text, program, write_deployment},
    tool::listening,
};
use tokio::{process::Command, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a server on a full disk, and on a pipe that nobody reads. It must answer `call`, count the
/// lines that it drops, and exit when it is told to.
async fn check_broken_outputs(
    mut command: Command,
    listen: SocketAddr,
    admin: SocketAddr,
    call: impl AsyncFn(),
) {
    let full_disk = File::options().write(true).open("/dev/full").unwrap();
    let (_reader, stalled_pipe) = io::pipe().unwrap();
    for output in [OwnedFd::from(full_disk), stalled_pipe.into()] {
        command.env("RUST_LOG", "trace").stdout(output.try_clone().unwrap()).stderr(output);
        let checks = async {
            let mut child = listening(&mut command, listen).await;
            call().await;
            while numbers(admin).await["approval_authority_log_lines_dropped_total"] == 0.0 {
                call().await;
            }
            call().await;
            eventually("the server is ready", async || get(admin, "/readyz").await.0 == 200).await;
            assert_eq!(get(admin, "/livez").await.0, 200);
            send_signal(&child, Signal::SIGTERM);
            assert_eq!(child.wait().await.unwrap().code(), Some(0));
        };
        timeout(TIMEOUT, checks).await.expect("the log blocks the server");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn server_works_while_its_log_cannot_be_written() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, "");
    let listen = unused_address();
    let admin = unused_address();
    let mut command = program();
    command.arg("serve").current_dir(dir.path());
    command.env("APPROVAL_AUTHORITY_SERVER__LISTEN", listen.to_string());
    command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", admin.to_string());
    check_broken_outputs(command, listen, admin, async || {
        Caller::new(listen, "backend").await.require("w1", "delete_workspace").await;
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn proxy_works_while_its_log_cannot_be_written() {
    let database = Database::new().await;
    let route = "
        [[backends.api.routes]]
        request = 'GET /{workspace_id}'
        action = 'delete_workspace'
";
    let server = ServerBuilder::new(&database.url).policy(&(policy_text() + route)).spawn().await;
    server.write("token", "backend-token-for-tests");

    let listen = unused_address();
    let admin = unused_address();
    let mut command = approvalctl();
    command.args(["proxy", "--backend", "api", "--to", "http://127.0.0.1:1", "--user", "agent"]);
    command.arg("--token-file").arg(server.file("token"));
    for (flag, address) in
        [("--server", server.address), ("--listen", listen), ("--admin-listen", admin)]
    {
        command.args([flag, &address.to_string()]);
    }

    check_broken_outputs(command, listen, admin, async || {
        let (_, body) = get(listen, "/w1").await;
        assert!(body.contains("pending_approval"), "{body}");
    })
    .await;
}

#[tokio::test]
async fn error_that_ends_the_server_is_the_last_line_of_a_json_log() {
    let json = r#"
        [log]
        format = 'json'
"#;
    let no_calls = r#"
        [limits]
        calls = 0
"#;

    for (more, why) in [("", "policy.toml: line 1"), (no_calls, "limits.calls")] {
        let dir = tempfile::tempdir().unwrap();
        write_deployment(dir.path(), "postgres://u@127.0.0.1:1/d", &format!("{json}{more}"));
        std::fs::write(dir.path().join("policy.toml"), "misspelt = 1\n").unwrap();
        for level in ["info", "off"] {
            let mut command = program();
            command.arg("serve").current_dir(dir.path()).env("RUST_LOG", level);
            let output = command.output().await.unwrap();
            assert_eq!(output.status.code(), Some(1));

            let log = String::from_utf8(output.stderr).unwrap();
            let lines: Vec<Value> =
                log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
            let last = lines.last().unwrap();
            assert_eq!(last["level"], "ERROR");
            assert!(last["message"].as_str().unwrap().contains(why), "{last}");
        }
    }
}
