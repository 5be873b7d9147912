//! Passkeys, with Chromium's virtual authenticator.

mod confirmations;
mod invitations;
mod removal;
mod roleless;
mod signatures;
mod signing_in;

use std::process::Output;

use approval_client::proto::ApprovalState;
use reqwest::{StatusCode, header, redirect::Policy};
use serde_json::Value;
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    harness::Caller,
    port::free_port,
    server::{Process, ServerBuilder, policy_text, program},
};

const POLICY: &str = r#"
[[bindings]]
role = "approver"
principals = ["passkeys:maria", "passkeys:noor"]
workspaces = ["*"]
actions = ["*"]

[actions.drop_database]
confirm = "login"

[actions.drop_cluster]
confirm = "login"
approvals_required = 2
"#;

type Fields = Vec<(&'static str, String)>;

/// A server whose page has passkeys.
struct PasskeyInbox {
    port: u16,
    process: Process,
    backend: Caller,
    database: Database,
}

/// A response of the page.
struct Reply {
    status: StatusCode,
    text: String,
    /// The cookie that it sets, as a request would send it.
    cookie: Option<String>,
}

impl Reply {
    #[track_caller]
    fn assert_refused(&self, why: &str) {
        assert!(self.status.is_client_error() && self.text.contains(why), "{why}: {}", self.text);
        assert_eq!(self.cookie, None);
    }
}

impl PasskeyInbox {
    async fn new() -> Self {
        Self::start(Database::new().await, "").await
    }

    /// `more` is added to the configuration.
    async fn start(database: Database, more: &str) -> Self {
        let port = free_port();
        let config = format!(
            "
            [inbox]
            listen = '127.0.0.1:{port}'
            public_url = 'http://localhost:{port}'
            login = 'passkeys'
            {more}
"
        );
        let process = ServerBuilder::new(&database.url)
            .policy(&(policy_text() + POLICY))
            .config(&config)
            .spawn()
            .await;
        Self { port, backend: process.caller("backend").await, process, database }
    }

    /// Another server on the same database. Its page has another origin.
    async fn second_server(&self) -> Self {
        let Database { url, owner_url, name } = &self.database;
        let same = Database { url: url.clone(), owner_url: owner_url.clone(), name: name.clone() };
        Self::start(same, "").await
    }

    fn url(&self, path: &str) -> String {
        format!("http://localhost:{}{path}", self.port)
    }

    async fn run_as(&self, database_url: &str, arguments: &[&str]) -> Output {
        let mut command = program();
        command.env("APPROVAL_AUTHORITY_DATABASE__URL", database_url).args(arguments);
        command.arg("--config").arg(self.process.file("approval-authority.toml"));
        command.output().await.unwrap()
    }

    /// Runs a command as the schema's owner, and returns its output.
    async fn run(&self, arguments: &[&str]) -> String {
        let output = self.run_as(&self.database.owner_url, arguments).await;
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// The link of a new invitation.
    async fn invite(&self, name: &str) -> String {
        self.run(&["passkeys", "invite", name]).await.lines().last().unwrap().to_owned()
    }

    /// A phone that has a new passkey and is signed in.
    async fn phone_of(&self, name: &str) -> Browser {
        let mut phone = new_phone().await;
        phone.register_passkey(&self.invite(name).await).await;
        phone
    }

    async fn request(&self, workspace: &str, action: &str) -> String {
        self.backend.require_pending_id(workspace, action).await
    }

    async fn state(&self, id: &str) -> ApprovalState {
        self.backend.state(id).await
    }

    /// The form that decides an approval.
    async fn decision(&self, id: &str, decision: &str) -> Fields {
        let hash = self.backend.get(id).await.unwrap().request_hash;
        let approval = format!("{id} {hash}");
        let reason = "checked".to_owned();
        let field = match decision {
            "approve" => "note",
            "retry" => "question",
            _ => "reason",
        };
        vec![("approval", approval), ("decision", decision.to_owned()), (field, reason)]
    }

    async fn count(&self, rows: &str) -> i64 {
        self.database.count(&format!("SELECT count(*) FROM approval_authority.{rows}")).await
    }

    /// The name that the pages of a session put into their forms.
    async fn principal_of(&self, cookie: &str) -> Option<String> {
        let key = cookie.strip_prefix("session=")?;
        let query = "SELECT principal FROM approval_authority.sessions
            WHERE key_hash = sha256(convert_to($1, 'UTF8'))";
        let row = self.database.connect().await.query_opt(query, &[&key]).await.unwrap();
        row.map(|row| row.get(0))
    }

    async fn post(&self, path: &str, cookie: &str, fields: &Fields) -> Reply {
        let name = self.principal_of(cookie).await.map(|principal| ("signed_in_as", principal));
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .extend_pairs(name)
            .finish();
        let client = reqwest::Client::builder().redirect(Policy::none()).no_proxy().build();
        let request = client.unwrap().post(self.url(path)).body(body);
        let response = request.header(header::COOKIE, cookie).send().await.unwrap();
        let cookie = response.headers().get(header::SET_COOKIE);
        let cookie = cookie.and_then(|cookie| cookie.to_str().ok()?.split(';').next());
        let status = response.status();
        let cookie = cookie.map(str::to_owned);
        Reply { status, cookie, text: response.text().await.unwrap() }
    }

    /// The challenge and the options for a form.
    async fn prompt(&self, path: &str, cookie: &str, fields: &Fields) -> Value {
        let reply = self.post(&format!("/challenge{path}"), cookie, fields).await;
        serde_json::from_str(&reply.text).expect(&reply.text)
    }
}

async fn new_phone() -> Browser {
    let mut phone = Browser::new(PHONE).await;
    phone.add_authenticator().await;
    phone
}

/// Answers a prompt on the browser's current page, and returns the fields that a form would get.
async fn answer(browser: &mut Browser, prompt: &Value) -> Fields {
    let script = format!(
        "return await page.evaluate(async (options) => JSON.stringify(options.user
            ? await navigator.credentials.create({{ publicKey: PublicKeyCredential.parseCreationOptionsFromJSON(options) }})
            : await navigator.credentials.get({{ publicKey: PublicKeyCredential.parseRequestOptionsFromJSON(options) }})), {})",
        prompt["options"]
    );
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    vec![
        ("challenge", text(&prompt["challenge"])),
        ("credential", text(&browser.run(&script).await)),
    ]
}

async fn session_cookie(browser: &mut Browser) -> String {
    let cookie = browser.run("return (await context.cookies())[0].value").await;
    format!("session={}", cookie.as_str().unwrap())
}
