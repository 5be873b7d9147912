//! A strict stand-in for Slack's Web API, written from <https://docs.slack.dev>.
//!
//! It responds to a wrong call as Slack would. It also records the call as a *violation*, which
//! fails the test, so that a fallback cannot hide the mistake.

use std::{
    collections::{HashMap, VecDeque},
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
};

pub use self::{
    chat::Message,
    sdk::check_with_sdk,
    socket_mode::{APP_TOKEN, TICKET},
    views::Dialog,
};

mod blocks;
mod chat;
mod sdk;
mod socket_mode;
mod users;
mod views;

pub const BOT_TOKEN: &str = "xoxb-fake-bot-token";
pub const TEAM: &str = "T0123ABCD";

/// The only channel that the app was invited to.
pub const CHANNEL: &str = "C0123ABCD";

/// The fields of a call's form.
pub type Arguments = HashMap<String, String>;

/// A method's response without `ok`, or the code of its error.
type Outcome = Result<Value, &'static str>;

#[derive(Clone, Debug)]
pub struct Call {
    pub method: String,
    pub arguments: Arguments,
    /// The code of the error, if it failed.
    pub error: Option<&'static str>,
    pub time: Instant,
}

/// What happens to a call instead of the usual response.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// `ok: false`, with this code.
    Error(&'static str),
    /// 429, with `Retry-After` in seconds.
    RateLimit(u64),
    /// The call has no effect, and gets no response.
    Hang,
    /// The call has its effect, but gets no response.
    HangAfterEffect,
    /// The call has its effect, but gets a 500.
    FailAfterEffect,
    /// The call stays on its way until [`Slack::release`].
    Hold,
}

/// Everything that Slack knows.
#[derive(Default)]
pub struct Workspace {
    /// User objects (`reference/objects/user-object`).
    pub users: Vec<Value>,
    /// The messages of all channels, oldest first.
    pub messages: Vec<Message>,
    pub calls: Vec<Call>,
    /// For each method, the faults of its next calls.
    next_faults: HashMap<String, VecDeque<Fault>>,
    /// For each method, the fault of all later calls.
    lasting_faults: HashMap<String, Fault>,
    /// Releases the call that is held.
    held: Option<oneshot::Sender<()>>,
    violations: Vec<String>,
    socket_mode: socket_mode::SocketMode,
    views: views::Views,
    /// The length of a second, for the rate limits.
    second: Duration,
}

type Shared = Arc<Mutex<Workspace>>;

/// It has its own runtime, so that a test may block while it runs a command.
pub struct Slack {
    address: SocketAddr,
    workspace: Shared,
    files: TempDir,
    runtime: Option<Runtime>,
}

impl Slack {
    /// Its rate limits count 10 ms as a second, to suit servers with short delays.
    pub fn start() -> Self {
        Self::with_second(Duration::from_millis(10))
    }

    pub fn with_second(second: Duration) -> Self {
        let files = tempfile::tempdir().unwrap();
        fs::write(files.path().join("slack-bot"), format!("{BOT_TOKEN}\n")).unwrap();

        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();

        let workspace = Arc::new(Mutex::new(Workspace { second, ..Workspace::default() }));
        let router =
            Router::new().route("/api/{method}", post(handle)).with_state(workspace.clone());
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        runtime.spawn(async move {
            axum::serve(tokio::net::TcpListener::from_std(listener).unwrap(), router).await
        });
        Self { address, workspace, files, runtime: Some(runtime) }
    }

    /// The lines `api_url` and `token_file` of a section in the configuration.
    pub fn config_keys(&self) -> String {
        let token_file = toml::Value::from(self.token_file().to_str().unwrap());
        format!("api_url = \"http://{}/api\"\ntoken_file = {token_file}\n", self.address)
    }

    pub fn token_file(&self) -> PathBuf {
        self.files.path().join("slack-bot")
    }

    /// Don't hold it across an `await`.
    pub fn workspace(&self) -> MutexGuard<'_, Workspace> {
        self.workspace.lock()
    }

    /// The calls of a method so far, including those that failed.
    pub fn calls(&self, method: &str) -> Vec<Call> {
        self.workspace().calls.iter().filter(|call| call.method == method).cloned().collect()
    }

    /// Queues a fault for one call of a method.
    pub fn fail_once(&self, method: &str, fault: Fault) {
        self.workspace().next_faults.entry(method.to_owned()).or_default().push_back(fault);
    }

    /// Fails every call of a method, until [`Self::recover`].
    pub fn fail(&self, method: &str, fault: Fault) {
        self.workspace().lasting_faults.insert(method.to_owned(), fault);
    }

    pub fn is_holding(&self) -> bool {
        self.workspace().held.is_some()
    }

    pub fn release(&self) {
        self.workspace().held.take().unwrap().send(()).unwrap();
    }

    pub fn recover(&self) {
        self.workspace().lasting_faults.clear();
    }
}

impl Drop for Slack {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        if !thread::panicking() {
            let violations = self.workspace().violations.join("\n");
            assert!(violations.is_empty(), "Slack's rules were broken:\n{violations}");
        }
    }
}

impl Workspace {
    fn run(&mut self, method: &str, token: &str, arguments: &Arguments) -> Outcome {
        if method == "apps.connections.open" {
            return self.open_connection(token);
        }
        if token != BOT_TOKEN {
            return Err("invalid_auth");
        }
        match method {
            "auth.test" => Ok(json!({"team_id": TEAM, "user_id": "U0BOT", "bot_id": "B0BOT"})),
            "chat.postMessage" => self.post_message(arguments),
            "chat.update" => self.update_message(arguments),
            "users.info" => self.user_info(arguments),
            "users.lookupByEmail" => self.look_up_by_email(arguments),
            "views.open" => self.open_view(arguments),
            "views.update" => self.update_view(arguments),
            _ => Err(self.violation("unknown_method", method)),
        }
    }

    /// Records a mistake of the caller, and returns `code`.
    fn violation(&mut self, code: &'static str, why: &str) -> &'static str {
        self.violations.push(format!("{code}: {why}"));
        code
    }

    /// Ends when the call may continue, if its fault is [`Fault::Hold`].
    fn hold(&mut self, method: &str) -> Option<oneshot::Receiver<()>> {
        self.next_faults.get_mut(method)?.pop_front_if(|fault| matches!(fault, Fault::Hold))?;
        let (sender, released) = oneshot::channel();
        self.held = Some(sender);
        Some(released)
    }

    fn fault(&mut self, method: &str, arguments: &Arguments) -> Option<Fault> {
        let next = self.next_faults.get_mut(method).and_then(VecDeque::pop_front);
        next.or(self.lasting_faults.get(method).copied())
            .or_else(|| self.rate_limit(method, arguments))
    }

    /// Posts are limited for each channel, and other methods for the workspace
    /// (`apis/web-api/rate-limits`).
    fn rate_limit(&self, method: &str, arguments: &Arguments) -> Option<Fault> {
        let (limit, window) = match method {
            "chat.postMessage" => (1, self.second),
            "chat.update" | "users.lookupByEmail" => (50, 60 * self.second),
            _ => (100, 60 * self.second),
        };
        let recent = self.calls.iter().rev().take_while(|call| call.time.elapsed() < window);
        let counted = recent.filter(|call| {
            let is_same_channel = call.arguments.get("channel") == arguments.get("channel");
            call.method == method
                && call.error.is_none()
                && (method != "chat.postMessage" || is_same_channel)
        });
        (counted.count() >= limit).then_some(Fault::RateLimit(window.as_secs().max(1)))
    }

    /// Runs and records a call. `None` if it gets no response.
    fn respond(&mut self, method: &str, headers: &HeaderMap, body: &[u8]) -> Option<Response> {
        let content_type = headers.get(header::CONTENT_TYPE);
        if content_type.is_none_or(|value| value != "application/x-www-form-urlencoded") {
            self.violation("invalid_form_data", "only a form works with every method");
        }
        let arguments: Arguments = form_urlencoded::parse(body).into_owned().collect();
        let authorization = headers.get(header::AUTHORIZATION).and_then(|one| one.to_str().ok());
        let token = authorization.and_then(|one| one.strip_prefix("Bearer ")).unwrap_or_default();

        let fault = self.fault(method, &arguments);
        let outcome = match fault {
            Some(Fault::Error(code)) => Err(code),
            Some(Fault::RateLimit(_)) => Err("ratelimited"),
            Some(Fault::Hang) => Err("request_timeout"),
            Some(Fault::HangAfterEffect | Fault::FailAfterEffect | Fault::Hold) | None => {
                self.run(method, token, &arguments)
            }
        };
        let error = outcome.as_ref().err().copied();
        self.calls.push(Call { method: method.to_owned(), arguments, error, time: Instant::now() });

        let mut body = outcome.unwrap_or_else(|code| json!({"error": code}));
        body["ok"] = json!(error.is_none());
        match fault {
            Some(Fault::Hang | Fault::HangAfterEffect) => None,
            Some(Fault::FailAfterEffect) => Some(StatusCode::INTERNAL_SERVER_ERROR.into_response()),
            Some(Fault::RateLimit(seconds)) => {
                let retry_after = [(header::RETRY_AFTER, seconds.to_string())];
                Some((StatusCode::TOO_MANY_REQUESTS, retry_after, body.to_string()).into_response())
            }
            Some(Fault::Error(_) | Fault::Hold) | None => Some(body.to_string().into_response()),
        }
    }
}

async fn handle(
    State(workspace): State<Shared>,
    Path(method): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let held = workspace.lock().hold(&method);
    if let Some(released) = held {
        let _ = released.await;
    }

    let response = workspace.lock().respond(&method, &headers, &body);
    match response {
        Some(response) => response,
        None => std::future::pending().await,
    }
}
