//! `--github-oidc`, against a stand-in for the token endpoint of GitHub Actions.

use std::{collections::HashMap, env, fs, sync::Arc};

use approval_client::proto::{Decision, OperationResult};
use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    routing::get,
};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;
use test_support::{
    documents::{recipe, section},
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, request},
    issuer::{JwksServer, Key},
    poll::eventually,
    program::{self, isolated, run},
    server::{Process, policy_text},
};
use tokio::{net::TcpListener, process::Command};
use tonic::Code;

use super::{GATED, WAITING, job, launch};

const WORKFLOW: &str = "acme/shop/.github/workflows/deploy.yml@refs/heads/main";
const SECRET: &str = "secret-of-the-job";
const OIDC: &[&str] = &["--github-oidc", "approval-authority"];

/// The server accepts a token for this long after its `exp`.
const LEEWAY_SECONDS: i64 = 30;

struct GitHub {
    key: Key,
    lifetime_seconds: i64,
    /// The number of requests that still fail.
    failures: Mutex<u32>,
    issued: Mutex<Vec<String>>,
}

async fn issue(
    State(github): State<Arc<GitHub>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<String, StatusCode> {
    if headers["authorization"] != format!("Bearer {SECRET}").as_str() {
        return Err(StatusCode::UNAUTHORIZED);
    }
    let mut failures = github.failures.lock();
    if *failures > 0 {
        *failures -= 1;
        return Err(StatusCode::BAD_GATEWAY);
    }

    let query: HashMap<_, _> = form_urlencoded::parse(uri.query().unwrap().as_bytes()).collect();
    assert_eq!(query["api-version"], "2.0");
    // Backdated, so that the server rejects the token soon after its lifetime.
    let issued = Timestamp::now().as_second() - LEEWAY_SECONDS + 3;
    let claims = json!({
        "iss": "https://token.actions.githubusercontent.com", "aud": query["audience"],
        "sub": "repo:acme/shop:ref:refs/heads/main", "workflow_ref": WORKFLOW,
        "iat": issued, "exp": issued + github.lifetime_seconds,
    });
    let token = github.key.token("k", &claims);
    github.issued.lock().push(token.clone());
    Ok(json!({ "value": token }).to_string())
}

/// GitHub, and a server with the guide's configuration.
struct Actions {
    github: Arc<GitHub>,
    url: String,
    server: Process,
    alice: Caller,
}

impl Actions {
    async fn start(lifetime_seconds: i64) -> Self {
        let key = Key::ec();
        let keys = JwksServer::new(&[key.jwk("k")]).await;
        let github = Arc::new(GitHub {
            key,
            lifetime_seconds,
            failures: Mutex::default(),
            issued: Mutex::default(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token?api-version=2.0", listener.local_addr().unwrap());
        let app = Router::new().route("/token", get(issue)).with_state(github.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });

        let jwks = "https://token.actions.githubusercontent.com/.well-known/jwks";
        let issuer = recipe("GitHub Actions").unset("database").unset("policy");
        let config = issuer.must_replace(jwks, &keys.url);
        let policy = format!(
            "{}\n[[bindings]]\nrole = 'requester'\nprincipals = ['github:{WORKFLOW}']\nworkspaces = ['*']",
            policy_text()
        );
        let Fixture { server, alice, .. } =
            Fixture::spawn_with(|server| server.policy(&policy).config(&config)).await;
        Self { github, url, server, alice }
    }

    fn step(&self, mut command: Command) -> Command {
        command.env("ACTIONS_ID_TOKEN_REQUEST_URL", &self.url);
        command.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", SECRET);
        command
    }

    /// Waits until the server rejects all tokens that have been issued so far.
    async fn until_tokens_expire(&self) {
        let newest = self.github.issued.lock().last().cloned().unwrap();
        let caller = Caller::with_token(self.server.address, &newest).await;
        eventually("the token has expired", async || {
            let asked = caller.ask(request("w1", "list_secrets")).await;
            asked.is_err_and(|status| status.code() == Code::Unauthenticated)
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn job_outlives_its_tokens_while_it_waits_and_while_it_runs() {
    let actions = Actions::start(3).await;
    let dir = TempDir::new().unwrap();
    let script = "touch started; until [ -e finish ]; do kill -0 $PPID || exit; sleep 0.05; done";
    let mut deploy = job(actions.server.address, &[OIDC, WAITING].concat(), &["sh", "-c", script]);
    deploy.current_dir(dir.path());

    let (ran, id) = tokio::join!(run(actions.step(deploy)), async {
        eventually("the job has asked", async || !actions.alice.listed().await.is_empty()).await;
        actions.until_tokens_expire().await;
        let approval = actions.alice.approve(&actions.alice.newest().await.id).await;

        eventually("the command runs", async || dir.path().join("started").exists()).await;
        actions.until_tokens_expire().await;
        fs::write(dir.path().join("finish"), "").unwrap();
        approval.id
    });

    assert_eq!(ran.code, Some(0), "{ran:?}");
    let approval = actions.alice.get(&id).await.unwrap();
    assert_eq!(approval.requested_by, format!("github:{WORKFLOW}"));
    assert_eq!(approval.result(), OperationResult::Succeeded);
}

#[tokio::test]
async fn whoever_started_the_guides_job_cannot_approve_it() {
    let actions = Actions::start(300).await;
    let guide = section("GitHub Actions");
    let line = guide.lines().find_map(|line| line.strip_prefix("  - run: ")).unwrap();
    let line = line.must_replace(" --wait 30m", "");
    let line = line.must_replace("prod deploy -- ./deploy prod", "w1 delete_workspace -- true");
    let path = format!("{}:{}", program::directory().display(), env::var("PATH").unwrap());
    let mut step = actions.step(isolated(Command::new("bash"), &["-c", &line]));
    step.env("PATH", path).env("APPROVAL_AUTHORITY_SERVER", actions.server.address.to_string());
    step.env("GITHUB_ACTOR", "alice").env("GITHUB_SHA", "4f8a21c").current_dir("/");

    let ran = run(step).await;

    assert_eq!(ran.code, Some(3), "{ran:?}");
    let id = actions.alice.newest().await.id;
    let verdict = actions.alice.decide(&id, Decision::Approve).await;
    assert_error(verdict, Code::PermissionDenied, "SELF_APPROVAL");
    actions.server.caller("bob").await.approve(&id).await;
}

#[tokio::test]
async fn require_survives_an_outage_of_github_and_explains_a_missing_permission() {
    let actions = Actions::start(300).await;
    let require = |options: &[&str]| {
        let arguments = [&["require"][..], OIDC, options].concat();
        actions.step(launch(&["setsid"], actions.server.address, &arguments))
    };

    *actions.github.failures.lock() = 2;
    let (ran, ()) = tokio::join!(run(require(WAITING)), async {
        eventually("the job has asked", async || !actions.alice.listed().await.is_empty()).await;
        actions.alice.approve(&actions.alice.newest().await.id).await;
    });
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(actions.github.issued.lock().len(), 1, "all calls share a token");

    for (variable, value, why) in [
        ("ACTIONS_ID_TOKEN_REQUEST_URL", "", "`id-token: write`"),
        ("ACTIONS_ID_TOKEN_REQUEST_URL", "ftp://127.0.0.1/token", "not an https URL"),
        ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "secret-of-another-job", "401"),
    ] {
        let mut command = require(GATED);
        command.env(variable, value);
        let ran = run(command).await;
        assert_eq!(ran.code, Some(4), "{ran:?}");
        assert!(ran.err.contains(why) && !ran.err.contains("secret-of"), "{ran:?}");
    }
}
