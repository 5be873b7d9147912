//! A database, servers as processes of their own, and callers.

#![allow(clippy::unwrap_used)]
// Each bench uses only some of these modules.
#![allow(dead_code)]

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use approval_api::digest::Context;
use approval_client::proto::{
    DecideRequest, Decision, GetPolicyRequest, ListApprovalsRequest, RequireApprovalRequest,
    RequireApprovalResponse, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart,
    approval_service_client::ApprovalServiceClient, context::object,
};
use approval_engine::auth::tokens;
use approval_evidence::note::PrivateKey;
use approval_store::{
    postgres::{Cluster, Installation, Keep, postgres_search_paths},
    schema::role::ROLE,
};
use futures_util::TryStreamExt;
use place::Operation;
use prost_types::{Struct, Value, value::Kind};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};
use tokio_postgres::NoTls;
use tonic::{
    Request, Status, Streaming,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

/// The start of a policy: it gates the four actions of the tests, and allows all others.
const ACTIONS: &str =
    concat!("unlisted_actions = \"allow\"\n", include_str!("../../tests/support/src/actions.toml"));

/// The build under test.
pub const CURRENT_BINARY: &str = env!("CARGO_BIN_EXE_approval-authority");

/// The build that `SERVER_BINARY` names, or else the build under test.
pub fn server_binary() -> PathBuf {
    path_from_env("SERVER_BINARY").unwrap_or_else(|| PathBuf::from(CURRENT_BINARY))
}

/// The path of a tool, which is fetched if it is missing.
pub async fn tool(name: &str) -> String {
    let script = Path::new(env!("CARGO_WORKSPACE_DIR")).join("scripts/tool");
    let output = Command::new(script).arg(name).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

/// The build that `BASELINE` names, if it is set, and the build under test.
pub fn builds() -> Vec<(&'static str, PathBuf)> {
    let baseline = path_from_env("BASELINE").map(|path| ("baseline", path));
    baseline.into_iter().chain([("current", CURRENT_BINARY.into())]).collect()
}

/// The `approvalctl` next to a build of the server.
pub fn approvalctl(server: &Path) -> PathBuf {
    let path = server.with_file_name("approvalctl");
    assert!(path.exists(), "{} is missing: build it with the server", path.display());
    path
}

const BINDINGS: &str = r#"
[[bindings]]
role = "requester"
principals = ["tokens:backend", "tokens:flood"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:alice", "tokens:bob"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "viewer"
principals = ["tokens:viewer"]
namespaces = ["*"]
workspaces = ["*"]

"#;

/// The routes for the service that proxies ask.
const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "PUT /uploads/{name}"
allow = true

[[backends.api.routes]]
request = "POST /grpc.health.v1.Health/Check"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true
"#;

/// The parts of a server's files that a bench can choose.
pub struct Deployment {
    /// Stands between [`ACTIONS`] and the callers' bindings.
    pub policy: String,
    /// Further sections of the configuration, with `[proxy]`.
    pub config: String,
    /// Other files, by name.
    pub files: Vec<(&'static str, String)>,
}

impl Default for Deployment {
    fn default() -> Self {
        // The default retention may differ between the builds that a bench compares.
        let config =
            "[retention]\nevents = \"90d\"\n[proxy]\non_behalf_of = \"nobody\"\n".to_owned();
        Self { policy: ROUTES.to_owned(), config, files: Vec::new() }
    }
}

pub mod calls;
pub mod contexts;
pub mod inbox;
pub mod measure;
pub mod place;
pub mod relay;
pub mod resources;
pub mod simple;
pub mod table;

/// Whether a part was asked for: `make bench ARGS="-- catch-up"` runs that alone; without a name
/// all are run.
pub fn is_selected(part: &str) -> bool {
    all_selected() || named().any(|name| name == part)
}

/// Whether no part was asked for by name.
pub fn all_selected() -> bool {
    named().next().is_none()
}

fn named() -> impl Iterator<Item = String> {
    std::env::args().skip(1).filter(|argument| !argument.starts_with('-'))
}

/// All that a bench needs.
pub struct Bench {
    pub url: String,
    pub servers: Vec<Server>,
    pub config: PathBuf,
    cluster: Cluster,
    pub program: PathBuf,
    _dir: TempDir,
}

/// A server on the database.
pub struct Server {
    pub address: String,
    process: Child,
}

impl Server {
    async fn start(program: &Path, config: &Path) -> Self {
        let mut process = Command::new(program)
            .arg("serve")
            .arg("--config")
            .arg(config)
            .env("RUST_LOG", "warn")
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let line = lines.next_line().await.unwrap().unwrap();
        let address = line.strip_prefix("listening on ").unwrap().to_owned();
        Self { address, process }
    }
}

impl Bench {
    /// Uses a temporary database.
    pub async fn start() -> Self {
        Self::start_build(Path::new(CURRENT_BINARY)).await
    }

    /// The same for another build of the program, with its own schema.
    pub async fn start_build(program: &Path) -> Self {
        Self::deploy(program, &Deployment::default()).await
    }

    /// The same with other files.
    pub async fn deploy(program: &Path, files: &Deployment) -> Self {
        let postgres = tempfile::Builder::new().prefix("aa-bench-").tempdir().unwrap();
        Self::start_with(program, &postgres.keep(), Keep::Nothing, files).await
    }

    /// Starts on the database in a directory, and creates the database if it is missing.
    pub async fn start_in(postgres: &Path, keep: Keep) -> Self {
        Self::start_with(Path::new(CURRENT_BINARY), postgres, keep, &Deployment::default()).await
    }

    async fn start_with(program: &Path, postgres: &Path, keep: Keep, files: &Deployment) -> Self {
        let (pg_bin, path) = postgres_search_paths();
        let installation =
            Installation::find(pg_bin, &path).expect("a PostgreSQL: see scripts/tool");
        let is_new = !postgres.join("data").exists();
        let settings = &["max_connections=100", "shared_buffers=512MB", "max_wal_size=4GB"];
        let cluster = Cluster::start(&installation, postgres, settings, keep).await;
        let cluster = cluster.unwrap();
        // The owner makes the schema, as `migrate` does; the servers work as in a deployment.
        let url = cluster.url("bench");
        if is_new {
            cluster.create_database("bench").await.unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let config = files.write(dir.path(), &cluster.url_as("service", "bench"));
        let mut migrate = Command::new(program);
        migrate.arg("migrate").arg("--config").arg(&config);
        migrate
            .env("APPROVAL_AUTHORITY_DATABASE__URL", &url)
            .env("RUST_LOG", "warn")
            .stdout(Stdio::null());
        assert!(migrate.status().await.unwrap().success());
        if is_new {
            cluster.add_login("service", ROLE).await.unwrap();
        }
        let server = Server::start(program, &config).await;
        let program = program.to_owned();
        Self { url, servers: vec![server], config, cluster, program, _dir: dir }
    }

    /// Starts another server on the same database.
    pub async fn add_server(&mut self) {
        self.servers.push(Server::start(&self.program, &self.config).await);
    }

    /// Replaces the first server, which then reads the database as at any start.
    pub async fn restart_server(&mut self) {
        self.servers[0].process.kill().await.unwrap();
        self.servers[0] = Server::start(&self.program, &self.config).await;
    }

    /// Starts another one that proves events.
    pub async fn add_server_with_evidence(&mut self, key: &str) {
        let text = std::fs::read_to_string(&self.config).unwrap();
        let [config, key_file] =
            ["evidence.toml", "evidence.key"].map(|name| self.config.with_file_name(name));
        std::fs::write(key_file, key).unwrap();
        std::fs::write(&config, text + "[evidence]\nkey_file = \"evidence.key\"\n").unwrap();
        self.servers.push(Server::start(&self.program, &config).await);
    }

    /// A caller with a token, on its own connection.
    pub async fn caller(&self, subject: &str) -> Caller {
        self.caller_of(&self.servers[0], subject).await
    }

    /// The same, at a server.
    pub async fn caller_of(&self, server: &Server, subject: &str) -> Caller {
        Caller(ApprovalServiceClient::new(self.channel_of(server, subject).await))
    }

    /// A new connection, for a client of any service.
    pub async fn channel_of(
        &self,
        server: &Server,
        subject: &str,
    ) -> InterceptedService<Channel, Credential> {
        let address = format!("http://{}", server.address);
        let endpoint = Endpoint::from_shared(address).unwrap();
        // As the documentation tells subscribers to.
        let endpoint = endpoint
            .initial_stream_window_size(64 * 1024)
            .initial_connection_window_size(16 * 1024 * 1024);
        let channel = endpoint.connect().await.unwrap();
        let token = format!("Bearer {subject}-token-for-benches").parse().unwrap();
        InterceptedService::new(channel, Credential(token))
    }

    /// Writes a log of so many events, two for each approval, as the service does.
    pub async fn fill_log(&self, namespace: &str, events: usize) {
        let fill =
            format!(include_str!("fill_log.sql"), namespace = namespace, approvals = events / 2);
        self.connect().await.batch_execute(&fill).await.unwrap();
    }

    /// Reads a subscriber's events with COPY; returns how many bytes it was.
    pub async fn copy_log(&self, namespace: &str) -> usize {
        let copy = format!(
            "COPY (SELECT e.revision, e.type, e.workspace_id, e.actor, e.note, e.event_time, e.batch_id, e.state,
                e.version, e.verdicts, e.expire_time, e.decide_time, e.consume_time, e.consumed_by,
                a.id, a.workspace_id, a.action, a.context, a.request_hash, a.requested_by, a.on_behalf_of, a.reason,
                a.approvals_required, a.policy_digest, a.create_time
            FROM approval_authority.events AS e
            JOIN approval_authority.approvals AS a ON a.namespace = e.namespace AND a.id = e.approval_id
            WHERE e.namespace = '{namespace}' ORDER BY e.revision) TO STDOUT"
        );
        let rows = self.connect().await.copy_out(&copy).await.unwrap();
        rows.try_fold(0, async |bytes, row| Ok(bytes + row.len())).await.unwrap()
    }

    pub async fn connect(&self) -> tokio_postgres::Client {
        let (client, driver) = tokio_postgres::connect(&self.url, NoTls).await.unwrap();
        tokio::spawn(driver);
        client
    }
}

impl Deployment {
    /// The default files, with proofs as `init` configures them.
    pub fn with_proofs() -> Self {
        let (_, key) = PrivateKey::new("bench", &[7; 32]).unwrap();
        let mut deployment = Self::default();
        deployment.config += "[evidence]\nkey_file = \"evidence.key\"\n";
        deployment.files.push(("evidence.key", key));
        deployment
    }

    /// Returns the path of the configuration.
    pub fn write(&self, dir: &Path, url: &str) -> PathBuf {
        let entries = ["backend", "alice", "flood", "viewer", "lead", "team"].map(|subject| {
            tokens::entry(subject, &format!("{subject}-token-for-benches"), &[]).unwrap()
        });
        let url = toml::Value::from(url);
        let config = format!(
            "[server]\nlisten = \"127.0.0.1:0\"\n[admin]\nlisten = \"127.0.0.1:0\"\n[database]\nurl = {url}\n\
             [auth.tokens]\nfile = \"tokens.toml\"\n[policy]\nfile = \"policy.toml\"\n\
             {}[limits]\ncalls_per_principal = 10000\n",
            self.config
        );
        let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
        write("tokens.toml", &entries.join("\n"));
        write("policy.toml", &format!("{ACTIONS}{}{BINDINGS}", self.policy));
        write("approval-authority.toml", &config);
        self.files.iter().for_each(|(name, text)| write(name, text));
        dir.join("approval-authority.toml")
    }
}

/// Adds a caller's credential to each call.
#[derive(Clone)]
pub struct Credential(MetadataValue<Ascii>);

impl Interceptor for Credential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// An authenticated client.
#[derive(Clone)]
pub struct Caller(pub ApprovalServiceClient<InterceptedService<Channel, Credential>>);

impl Caller {
    pub async fn require(&self, namespace: &str, workspace: &str) {
        self.ask(namespace, workspace).await.unwrap();
    }

    /// The same, and it may be refused.
    pub async fn ask(&self, namespace: &str, workspace: &str) -> Result<(), Status> {
        let request = RequireApprovalRequest {
            namespace: namespace.to_owned(),
            workspace_id: workspace.to_owned(),
            action: "delete_workspace".to_owned(),
            reason: "nobody has used it since May".to_owned(),
            ..Default::default()
        };
        self.0.clone().require_approval(request).await.map(|_| ())
    }

    /// Requests an operation in the workspace `w1`, and returns the id of its approval.
    pub async fn require_pending(
        &self,
        namespace: &str,
        action: &str,
        context: &serde_json::Value,
    ) -> String {
        let context = Context::new(context.as_object().unwrap().clone()).unwrap();
        let request = RequireApprovalRequest {
            namespace: namespace.to_owned(),
            workspace_id: "w1".to_owned(),
            action: action.to_owned(),
            context: Some(object(&context).unwrap()),
            ..Default::default()
        };
        self.0.clone().require_approval(request).await.unwrap().into_inner().approval.unwrap().id
    }

    pub async fn ask_about(&self, operation: &Operation) -> RequireApprovalResponse {
        self.ask_for("delete_workspace", operation).await
    }

    pub async fn ask_for(&self, action: &str, operation: &Operation) -> RequireApprovalResponse {
        let number = Value { kind: Some(Kind::NumberValue(operation.number as f64)) };
        let fields = [("n".to_owned(), number)].into_iter().collect();
        let request = RequireApprovalRequest {
            namespace: operation.namespace.clone(),
            workspace_id: operation.workspace.clone(),
            action: action.to_owned(),
            reason: "nobody has used it since May".to_owned(),
            context: Some(Struct { fields }.into()),
            ..Default::default()
        };
        self.0.clone().require_approval(request).await.unwrap().into_inner()
    }

    /// Approves what an answer says is pending.
    pub async fn approve(&self, asked: &RequireApprovalResponse) {
        let approval = asked.approval.as_ref().unwrap();
        let request = DecideRequest {
            namespace: approval.namespace.clone(),
            approval_id: approval.id.clone(),
            decision: Decision::Approve.into(),
            ..Default::default()
        };
        self.0.clone().decide(request).await.unwrap();
    }

    pub async fn policy(&self) {
        self.0.clone().get_policy(GetPolicyRequest {}).await.unwrap();
    }

    /// Reads the first page of a list.
    pub async fn list(&self, request: ListApprovalsRequest) {
        self.0.clone().list_approvals(request).await.unwrap();
    }

    pub async fn watch(
        &self,
        namespace: &str,
        start: WatchStart,
    ) -> Streaming<WatchApprovalsResponse> {
        let request = WatchApprovalsRequest {
            namespace: namespace.to_owned(),
            start: start.into(),
            ..Default::default()
        };
        self.0.clone().watch_approvals(request).await.unwrap().into_inner()
    }
}

/// A percentile.
pub fn percentile(values: &mut [Duration], percent: usize) -> Duration {
    values.sort_unstable();
    values[(values.len() * percent / 100).min(values.len() - 1)]
}

/// A relative path starts in the top directory, although cargo runs benchmarks in `server`.
pub fn path_from_env(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(|path| Path::new(env!("CARGO_WORKSPACE_DIR")).join(path))
}
