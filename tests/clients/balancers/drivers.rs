//! One interface to every client. Those in other languages run in a driver process.

use std::{
    collections::HashMap,
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use approval_client::{
    ApprovalError, Gate, Operation, User,
    subscribe::{Message, Subscription, WatchApprovalsRequest, WatchStart},
};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use test_support::{
    documents::root,
    hook::{HELD_MESSAGE, call},
    program::{bare, run},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{ChildStdin, Command},
    sync::oneshot,
};

/// The settings of a gate. A client keeps one gate for equal settings.
#[derive(Clone, PartialEq, Eq, Hash, Serialize)]
pub struct Settings {
    pub url: String,
    pub ca: PathBuf,
    #[serde(flatten)]
    pub credential: Credential,
    /// The deadline in seconds, as is `wait`.
    pub deadline: u64,
    pub wait: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize)]
#[serde(untagged)]
pub enum Credential {
    Token { token_file: PathBuf },
    Certificate { cert: PathBuf, key: PathBuf },
}

pub struct Client {
    pub name: &'static str,
    kind: Kind,
}

enum Kind {
    Rust(RustClient),
    Driver(Arc<Driver>),
    Approvalctl,
    Hook,
    McpWrapper,
}

impl Client {
    pub async fn all() -> Vec<Self> {
        let mut clients = Self::libraries().await;
        clients.extend([
            Self { name: "approvalctl", kind: Kind::Approvalctl },
            Self { name: "hook", kind: Kind::Hook },
            Self { name: "mcp", kind: Kind::McpWrapper },
        ]);
        clients
    }

    /// The clients that keep their connections between calls.
    pub async fn libraries() -> Vec<Self> {
        let (go, python, typescript) = tokio::join!(
            Driver::start("go/internal"),
            Driver::start("python/tests"),
            Driver::start("typescript/tests"),
        );
        vec![
            Self { name: "rust", kind: Kind::Rust(RustClient::default()) },
            Self { name: "go", kind: Kind::Driver(go) },
            Self { name: "python", kind: Kind::Driver(python.clone()) },
            Self { name: "python-asyncio", kind: Kind::Driver(python) },
            Self { name: "typescript", kind: Kind::Driver(typescript) },
        ]
    }

    /// The commands of `approvalctl` consume in a separate call, if their caller is still waiting.
    pub fn consumes_while_waiting(&self) -> bool {
        !matches!(self.kind, Kind::Approvalctl | Kind::Hook | Kind::McpWrapper)
    }

    /// Returns "permitted", "pending", or the message of another error.
    pub async fn require(&self, gate: &Settings, workspace: &str) -> String {
        match &self.kind {
            Kind::Rust(client) => client.require(gate, workspace).await,
            Kind::Driver(driver) => driver.call(self.name, "require", gate, workspace).await,
            Kind::Approvalctl => approvalctl_require(gate, workspace).await,
            Kind::Hook => hook(gate, workspace).await,
            Kind::McpWrapper => call_tool(gate, workspace).await,
        }
    }

    /// The number of the type of a workspace's next event, or the message of an error. The first
    /// call subscribes. `None` for `approvalctl`, whose `watch` is the Rust client's subscription.
    pub async fn next_event(&self, gate: &Settings, workspace: &str) -> Option<String> {
        match &self.kind {
            Kind::Rust(client) => Some(client.next_event(gate, workspace).await),
            Kind::Driver(driver) => {
                Some(driver.call(self.name, "next_event", gate, workspace).await)
            }
            Kind::Approvalctl | Kind::Hook | Kind::McpWrapper => None,
        }
    }
}

fn approvalctl(gate: &Settings, arguments: &[&str]) -> Command {
    let mut command = bare(arguments);
    command.args(["--server", &gate.url]);
    command.arg(format!("--wait={}s", gate.wait)).arg("--ca").arg(&gate.ca);
    match &gate.credential {
        Credential::Token { token_file } => command.arg("--token-file").arg(token_file),
        Credential::Certificate { cert, key } => {
            command.arg("--cert").arg(cert).arg("--key").arg(key)
        }
    };
    command
}

async fn approvalctl_require(gate: &Settings, workspace: &str) -> String {
    let output = run(approvalctl(gate, &["require", workspace, "delete_workspace"])).await;
    match output.code {
        Some(0) => "permitted".to_owned(),
        Some(3) => "pending".to_owned(),
        Some(7) => format!("the authority is unavailable: {}", output.err),
        _ => format!("{output:?}"),
    }
}

async fn hook(gate: &Settings, workspace: &str) -> String {
    let command = approvalctl(gate, &["hook", "--workspace", workspace]);
    let output = test_support::hook::hook(command, &call("terraform destroy", workspace)).await;
    match output.code {
        Some(0) => "permitted".to_owned(),
        _ if output.err.starts_with(HELD_MESSAGE) => "pending".to_owned(),
        _ => output.err.replace("cannot be reached", "is unavailable"),
    }
}

/// The wrapped server is `cat`, so a permitted call comes back unchanged.
async fn call_tool(gate: &Settings, workspace: &str) -> String {
    let mut command = approvalctl(gate, &["mcp", "--backend", "tools", "--user", "sam"]);
    command.args(["--", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut wrapper = command.stderr(Stdio::piped()).spawn().unwrap();
    let params = json!({ "name": "delete", "arguments": { "workspace": workspace } });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    wrapper.stdin.as_mut().unwrap().write_all(format!("{call}\n").as_bytes()).await.unwrap();
    let mut lines = BufReader::new(wrapper.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().unwrap();
    if serde_json::from_str::<Value>(&line).unwrap() == call {
        "permitted".to_owned()
    } else if line.contains("is pending") {
        "pending".to_owned()
    } else {
        // The balancer's answer is only in the log.
        let log = wrapper.wait_with_output().await.unwrap().stderr;
        format!("{line}\n{}", String::from_utf8_lossy(&log))
    }
}

#[derive(Default)]
struct RustClient {
    gates: tokio::sync::Mutex<HashMap<Settings, Gate>>,
    subscriptions: Mutex<HashMap<String, Subscription>>,
}

impl RustClient {
    async fn gate(&self, settings: &Settings) -> Gate {
        let mut gates = self.gates.lock().await;
        if !gates.contains_key(settings) {
            let builder = Gate::builder(&settings.url)
                .ca_file(&settings.ca)
                .deadline(Duration::from_secs(settings.deadline))
                .wait(Duration::from_secs(settings.wait));
            let builder = match &settings.credential {
                Credential::Token { token_file } => builder.token_file(token_file),
                Credential::Certificate { cert, key } => builder.identity_files(cert, key),
            };
            gates.insert(settings.clone(), builder.connect().await.unwrap());
        }
        gates[settings].clone()
    }

    async fn require(&self, settings: &Settings, workspace: &str) -> String {
        let operation = Operation::new(workspace, "delete_workspace", User::nobody());
        match self.gate(settings).await.require(operation).await {
            Ok(_) => "permitted".to_owned(),
            Err(ApprovalError::Pending(_)) => "pending".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    async fn next_event(&self, settings: &Settings, workspace: &str) -> String {
        let gate = self.gate(settings).await;
        let mut subscription = self.subscriptions.lock().remove(workspace).unwrap_or_else(|| {
            gate.subscribe(WatchApprovalsRequest {
                start: WatchStart::Oldest.into(),
                workspace_ids: vec![workspace.to_owned()],
                ..Default::default()
            })
        });
        loop {
            if let (Message::Event(event), _) = subscription.next().await.unwrap() {
                self.subscriptions.lock().insert(workspace.to_owned(), subscription);
                return event.r#type.to_string();
            }
        }
    }
}

/// A driver process. It exits when its input is closed.
struct Driver {
    input: tokio::sync::Mutex<ChildStdin>,
    last_id: AtomicU64,
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<String>>>>,
}

impl Driver {
    async fn start(directory: &str) -> Arc<Self> {
        let mut command = Command::new(root().join("clients").join(directory).join("driver/run"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        if lines.next_line().await.unwrap().as_deref() != Some("ready") {
            let status = child.wait().await.unwrap();
            panic!("the driver in clients/{directory} did not start: {status}");
        }
        let input = child.stdin.take().unwrap().into();
        let driver = Self { input, last_id: AtomicU64::new(0), waiting: Arc::default() };
        let waiting = driver.waiting.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let reply: Value = serde_json::from_str(&line).unwrap();
                let caller = waiting.lock().remove(&reply["id"].as_u64().unwrap()).unwrap();
                let _ = caller.send(reply["result"].as_str().unwrap().to_owned());
            }
            waiting.lock().clear();
        });
        Arc::new(driver)
    }

    async fn call(&self, client: &str, call: &str, gate: &Settings, workspace: &str) -> String {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let (sender, result) = oneshot::channel();
        self.waiting.lock().insert(id, sender);
        let command = json!({ "id": id, "client": client, "call": call, "gate": gate, "workspace": workspace });
        self.input.lock().await.write_all(format!("{command}\n").as_bytes()).await.unwrap();
        result.await.expect("the driver is running")
    }
}
