//! `tea`, `git`, boto3 and rclone work with a real Gitea and a real S3 server, behind each proxy
//! and one authority, configured as in `examples/backends`. The calls are in `session.toml`.

use std::{net::SocketAddr, path::Path, process::Stdio};

use approval_client::proto::{Approval, ApprovalState, ListApprovalsRequest};
use serde::Deserialize;
use tempfile::TempDir;
use test_support::{
    database::Database,
    documents::read,
    edit::Edit,
    envoy::{Envoy, Front},
    gitea::Gitea,
    harness::Caller,
    port::unused_address,
    reverse_proxy::ReverseProxy,
    server::ServerBuilder,
    tool::tool,
};
use tokio::process::Command;

use self::seaweed::Seaweed;
use super::with_each_front;

mod seaweed;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Session {
    prelude: String,
    ordinary: Vec<String>,
    gated: Vec<GatedCall>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GatedCall {
    action: String,
    #[serde(default)]
    prepare: String,
    run: String,
    /// A part of the client's output while the call is held.
    #[serde(default)]
    prints: String,
    undone: String,
}

/// Runs commands in a home directory of their own.
struct Shell {
    prelude: String,
    variables: Vec<(&'static str, String)>,
    home: TempDir,
}

impl Shell {
    fn new(prelude: String, gitea: SocketAddr, token: &str, s3: SocketAddr) -> Self {
        let [tea, rclone] = ["tea", "rclone"]
            .map(|name| Path::new(&tool(name)).parent().unwrap().display().to_string());
        let variables = [
            ("PATH", format!("{tea}:{rclone}:{}", std::env::var("PATH").unwrap())),
            ("PYTHON", tool("python-tests")),
            ("GITEA_URL", format!("http://{gitea}")),
            ("GITEA_TOKEN", token.to_owned()),
            ("S3_URL", format!("http://{s3}")),
        ];
        Self { prelude, variables: variables.into(), home: tempfile::tempdir().unwrap() }
    }

    /// Returns the output. Panics unless the command succeeds or fails as expected.
    async fn run(&self, script: &str, should_succeed: bool) -> String {
        let mut command = Command::new("bash");
        command.arg("-c").arg(format!("{}{script}", self.prelude)).stdin(Stdio::null());
        command.env_clear().envs(self.variables.clone()).envs(seaweed::CREDENTIALS);
        command.env("HOME", self.home.path()).current_dir(self.home.path());
        let output = command.kill_on_drop(true).output().await.unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.success(), should_succeed, "{script}\n{text}");
        text
    }
}

/// The newest first.
async fn approvals(approver: &Caller) -> Vec<Approval> {
    let all = ListApprovalsRequest { page_size: 100, ..Default::default() };
    approver.list(all).await.unwrap().approvals
}

async fn ordinary_calls_pass_and_gated_ones_run_once_after_an_approval(front: Front) {
    let session = read("tests/proxy/envoy/real_clients/session.toml");
    let Session { prelude, ordinary, gated } = toml::from_str(&session).unwrap();
    let [gitea_proxy, s3_proxy] = [unused_address(), unused_address()];
    let (database, gitea, s3) =
        tokio::join!(Database::new(), Gitea::start(gitea_proxy), Seaweed::start());

    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let config = format!(
        r#"
        [proxy]
        on_behalf_of = "nobody"
        redaction_key_file = {:?}
"#,
        key.path()
    );
    let policy = read("examples/backends/policy.toml").must_replace("workspace-server", "backend");
    // Only Envoy can tell the `POST`s of a multipart upload from others, by their query.
    let post = "backends.s3.routes.5";
    let policy = match front {
        Front::Envoy => policy,
        Front::Builtin => {
            policy.unset(&format!("{post}.action")).add_key(&format!("{post}.allow"), true)
        }
    };
    let server = ServerBuilder::new(&database.url).policy(&policy).config(&config).spawn().await;
    let alice = server.caller("alice").await;
    let ports = [
        (10001, gitea_proxy),
        (10002, s3_proxy),
        (3000, gitea.address),
        (8333, s3.address),
        (50051, server.address),
    ];
    let envoy = ports.iter().fold(read("examples/backends/envoy.yaml"), |text, (port, address)| {
        text.must_replace(&format!(": {port} }}"), &format!(": {} }}", address.port()))
    });
    let builtin = async |name: &str, listen: SocketAddr, backend: SocketAddr| {
        let to = format!("http://{backend}");
        let listen = listen.to_string();
        let arguments = ["--backend", name, "--to", &to, "--listen", &listen, "--user", "agent"];
        // The signature of an S3 request covers its host.
        let arguments = [&arguments[..], &["--keep-host", &listen]].concat();
        ReverseProxy::with(server.address, &arguments).await
    };
    let _proxies = match front {
        Front::Envoy => (Some(Envoy::with_config(&envoy).await), None),
        Front::Builtin => {
            let gitea = builtin("gitea", gitea_proxy, gitea.address).await;
            (None, Some((gitea, builtin("s3", s3_proxy, s3.address).await)))
        }
    };
    let shell = Shell::new(prelude, gitea_proxy, &gitea.token, s3_proxy);

    assert!(ordinary.len() >= 60);
    for script in &ordinary {
        shell.run(script, true).await;
        assert_eq!(approvals(&alice).await, [], "{script}");
    }

    for GatedCall { action, prepare, run, prints, undone } in &gated {
        // Clients repeat a refused call, and all attempts must join one request.
        let hold = async || {
            let before = approvals(&alice).await.len();
            shell.run(prepare, true).await;
            let output = shell.run(run, false).await;
            let after = approvals(&alice).await;
            assert!(after.len() == before + 1 && output.contains(prints), "{run}\n{output}");
            assert_eq!(&after[0].action, action);
            assert_eq!(after[0].state(), ApprovalState::Pending);
            after[0].id.clone()
        };
        let id = hold().await;
        shell.run(undone, true).await;
        alice.approve(&id).await;
        shell.run(run, true).await;
        shell.run(undone, false).await;
        assert_eq!(alice.state(&id).await, ApprovalState::Consumed, "{run}");
        hold().await;
    }

    // Writes that the example does not list wait for a person, too.
    let s3 = matches!(front, Front::Envoy).then_some("$S3_URL/media/a.txt?uploads&other");
    for url in ["$GITEA_URL/agent/shop/settings"].into_iter().chain(s3) {
        let body = shell.run(&format!("curl -sS -X POST \"{url}\" -d a=1"), true).await;
        assert!(body.contains(r#""action":"other_write""#), "{body}");
    }
}

with_each_front!(
    #[ignore = "needs real servers and their clients"]
    ordinary_calls_pass_and_gated_ones_run_once_after_an_approval
);
