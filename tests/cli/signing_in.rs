//! `login`, with the real inbox page and an OpenID provider.

use std::{os::unix::fs::PermissionsExt, path::PathBuf, process::Stdio, sync::Arc, time::Duration};

use reqwest::{Client, Url, header, redirect};
use serde_json::json;
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use test_support::{
    database::Database,
    edit::Edit,
    issuer::encoded,
    port::{free_port, unused_host},
    program::{bare, run},
    provider::{Provider, SECRET},
    requests::{delete_workspace, for_person},
    server::{Process, ServerBuilder, policy_text},
};
use tokio::{process::Command, time::timeout};

/// A server with an inbox page, on which alice at the provider can decide. Deprovisioning needs a
/// fresh login.
async fn serve(database: &Database) -> (Process, String, Arc<Provider>) {
    let address = unused_host();
    let provider = Provider::start().await;
    let binding = r#"
        [[bindings]]
        role = "approver"
        principals = ["corp:alice"]
        workspaces = ["*"]
        actions = ["*"]
"#;
    let policy = policy_text().add_key("actions.deprovision_workspace.confirm", "login");
    let process = ServerBuilder::new(&database.url)
        .policy(&(policy + binding))
        .config(&provider.config(address))
        .spawn()
        .await;
    process.write("client-secret", SECRET);
    (process, format!("http://{address}"), provider)
}

/// Opens an address as alice's browser does, and follows the links that log her in. Returns the
/// pages.
async fn browse(address: &str) -> Vec<String> {
    let browser = Client::builder().redirect(redirect::Policy::none()).no_proxy().build();
    let browser = browser.unwrap();
    let mut url = Url::parse(address).unwrap();
    let mut cookie = String::new();
    let mut pages = Vec::new();
    loop {
        let request = browser.get(url.clone()).header(header::COOKIE, &cookie);
        let response = request.send().await.unwrap();
        let value = |name| response.headers().get(name).map(|value| value.to_str().unwrap());
        if let Some(set) = value(header::SET_COOKIE) {
            cookie = set.split(';').next().unwrap().to_owned();
        }
        if let Some(next) = value(header::LOCATION) {
            url = url.join(next).unwrap();
            continue;
        }
        let page = response.text().await.unwrap();
        let mut links = page.split("href=\"").filter_map(|part| part.split('"').next());
        let link = links.find(|link| link.ends_with("name=alice") || link.contains("/?code="));
        let next = link.map(|link| url.join(&link.replace("&#38;", "&").replace("&amp;", "&")));
        pages.push(page);
        match next {
            Some(next) => url = next.unwrap(),
            None => return pages,
        }
    }
}

async fn unchanged(address: &Url) -> String {
    address.to_string()
}

/// A user of the program, with a home for the login.
struct Home(TempDir);

/// A login that has ended.
struct LoggedIn {
    address: String,
    pages: Vec<String>,
    code: Option<i32>,
    out: String,
    err: String,
}

impl Home {
    /// The browser of this user only repeats the address that it is asked to open.
    fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        let script = format!("#!/bin/sh\nprintf %s \"$1\" >'{}'\n", home.file("opened").display());
        std::fs::write(home.file("xdg-open"), script).unwrap();
        let mode = PermissionsExt::from_mode(0o700);
        std::fs::set_permissions(home.file("xdg-open"), mode).unwrap();
        let made = std::process::Command::new("mkfifo").arg(home.file("opened")).status();
        assert!(made.unwrap().success());
        home
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn token(&self) -> PathBuf {
        self.file("approval-authority/token")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = bare(arguments);
        command.env("XDG_STATE_HOME", self.0.path());
        command
    }

    /// Runs `login`, and visits another address than the one that it opens, if `elsewhere` knows
    /// one.
    async fn logs_in(
        &self,
        arguments: &[&str],
        elsewhere: impl AsyncFnOnce(&Url) -> String,
    ) -> LoggedIn {
        let mut command = self.command(&[&["login"], arguments].concat());
        let path = std::env::var("PATH").unwrap();
        command.env("DISPLAY", ":0").env("PATH", format!("{}:{path}", self.0.path().display()));
        command.env("APPROVAL_AUTHORITY_TOKEN_FILE", "another");
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let opened = tokio::fs::read_to_string(self.file("opened")).await.unwrap();
        let pages = browse(&elsewhere(&Url::parse(&opened).unwrap()).await).await;
        let ran = child.unwrap().wait_with_output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let out = text(ran.stdout);
        let err = text(ran.stderr);
        LoggedIn { address: opened, pages, code: ran.status.code(), out, err }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_logs_in_through_the_browser_and_decides() {
    let database = Database::new().await;
    let (server, page, provider) = serve(&database).await;
    let backend = server.caller("backend").await;
    for action in ["delete_workspace", "deprovision_workspace"] {
        backend.require(action, action).await;
    }
    let home = Home::new();
    let server_address = server.address.to_string();
    let approve = async |workspace: &str| {
        let all = server.caller("viewer").await.list(Default::default()).await.unwrap();
        let mut all = all.approvals.into_iter();
        let hash = all.find(|one| one.workspace_id == workspace).unwrap().request_hash;
        let arguments =
            ["approve", workspace, "--request-hash", &hash, "--server", &server_address];
        run(home.command(&arguments)).await
    };
    let nobody = approve("delete_workspace").await;
    assert_eq!(nobody.code, Some(4), "{nobody:?}");
    assert!(nobody.err.contains("`approvalctl login URL`"), "{nobody:?}");

    let an_hour_ago = jiff::Timestamp::now().as_second() - 3600;
    *provider.forged.lock() = json!({"auth_time": an_hour_ago});
    let login = home.logs_in(&[&page], unchanged).await;
    let LoggedIn { address, pages, code, out, err } = login;
    assert_eq!(code, Some(0), "{out} {err}");
    assert!(out.contains(&format!("\n\n{address}\n\n")), "it can be copied: {out}");
    let (_, letters) = out.split_once("these letters: ").unwrap();
    let letters = format!("<strong>{}</strong>", letters.lines().next().unwrap());
    assert!(pages.iter().any(|page| page.contains(&letters)), "{letters} in {pages:#?}");
    assert!(pages.last().unwrap().contains("You can close this window"), "{pages:#?}");
    assert!(out.contains("\nYou are logged in until to"), "today or tomorrow: {out}");
    assert!(err.contains("APPROVAL_AUTHORITY_TOKEN_FILE is set"), "{err}");
    for (file, expected) in [(home.token(), 0o600), (home.file("approval-authority"), 0o700)] {
        let mode = std::fs::metadata(file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, expected);
    }
    let approved = approve("delete_workspace").await;
    assert_eq!(approved.code, Some(0), "{approved:?}");

    // The login is too old for some decisions. Another one, at the same page, is fresh.
    let stale = approve("deprovision_workspace").await;
    assert_eq!(stale.code, Some(4), "{stale:?}");
    assert!(stale.err.contains("`approvalctl login --again`"), "{stale:?}");
    *provider.forged.lock() = json!({});
    let again = home.logs_in(&["--again"], unchanged).await;
    assert!(again.address.starts_with(&page) && again.address.ends_with("&again=1"));
    let approved = approve("deprovision_workspace").await;
    assert_eq!(approved.code, Some(0), "{approved:?}");

    let status = run(home.command(&["status", "--server", &server_address])).await;
    assert!(
        status.out.contains("corp:alice") && status.out.contains("your login, until "),
        "{status:?}"
    );
    for message in ["You are logged out.\n", "You were not logged in.\n"] {
        let logout = run(home.command(&["logout"])).await;
        assert_eq!(logout.code, Some(0));
        assert_eq!(&*logout.out, message);
        assert_eq!(approve("delete_workspace").await.code, Some(4));
    }

    // The page is still known.
    let token = format!("e30.{}.", encoded(r#"{"exp": 1}"#));
    std::fs::write(home.token(), token).unwrap();
    let expired = approve("delete_workspace").await;
    assert_eq!(expired.code, Some(4), "{expired:?}");
    let advice = format!("your login has expired: run `approvalctl login {page}`");
    assert!(expired.err.contains(&advice), "{expired:?}");
}

/// Another website can lead the browser to the terminal with a code of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_rejects_a_login_that_it_did_not_start() {
    let database = Database::new().await;
    let (mut server, page, _provider) = serve(&database).await;
    let home = Home::new();
    let port = |url: &Url| {
        let (_, port) = url.query_pairs().find(|(name, _)| name == "port").unwrap();
        port.into_owned()
    };
    let foreign = encoded(Sha256::digest("the verifier of somebody else"));
    let with_foreign_code =
        async |url: &Url| format!("{page}/terminal?port={}&challenge={foreign}", port(url));
    let login = home.logs_in(&[&page], with_foreign_code).await;
    assert_eq!(login.code, Some(4), "{}", login.err);
    let why = "login failed: corp answered 400 Bad Request: invalid_grant";
    assert!(login.err.contains(why), "{}", login.err);

    let to_the_terminal = async |url: &Url| {
        server.child.kill().await.unwrap();
        format!("http://127.0.0.1:{}/?code=x", port(url))
    };
    let login = home.logs_in(&[&page], to_the_terminal).await;
    assert_eq!(login.code, Some(7), "{}", login.err);
    assert!(login.err.contains("cannot be reached: Connection refused"), "{}", login.err);
    assert!(!home.token().exists());
}

#[tokio::test]
async fn a_login_needs_a_page_with_tls() {
    let home = Home::new();
    for (arguments, words) in [
        (&["login"][..], "URL of the inbox page is required"),
        (&["login", "http://approvals.example.com"], "must be an https URL"),
        (&["login", "approvals.example.com"], "must be a URL"),
    ] {
        let refused = run(home.command(arguments)).await;
        assert_eq!(refused.code, Some(2), "{refused:?}");
        assert!(refused.err.contains(words), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn terminal_without_the_address_is_warned_and_cannot_approve_for_a_person() {
    let database = Database::new().await;
    let (server, page, provider) = serve(&database).await;
    let call = for_person("a.smith@corp.example", delete_workspace("w1"));
    let own = server.caller("backend").await.require_pending(call).await;
    *provider.forged.lock() = json!({ "email": null });
    *provider.userinfo.lock() = json!({ "sub": "alice", "email": "a.smith@corp.example" });
    let home = Home::new();
    let address = server.address.to_string();

    let login = home.logs_in(&[&page], unchanged).await;
    let status = run(home.command(&["status", "--server", &address])).await;
    let approve = ["approve", &own.id, "--request-hash", &own.request_hash, "--server", &address];
    let refused = run(home.command(&approve)).await;

    assert_eq!(login.code, Some(0));
    assert_eq!(refused.code, Some(5), "{refused:?}");
    for text in [login.err, status.out, refused.err] {
        assert!(text.contains("alias_claim") && text.contains("[[people]]"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_is_refused_to_an_approver_whose_token_has_a_name_but_not_their_address() {
    let database = Database::new().await;
    let (_server, page, provider) = serve(&database).await;
    let home = Home::new();
    *provider.userinfo.lock() = json!({ "sub": "alice", "email": "a.smith@corp.example" });

    *provider.forged.lock() = json!({ "email": null, "preferred_username": "e777" });
    let refused = home.logs_in(&[&page], unchanged).await;

    assert_eq!(refused.code, Some(4), "{}", refused.err);
    for words in ["the claim email", "[[people]]", "still decide and stop on the inbox page"] {
        assert!(refused.err.contains(words), "{}", refused.err);
    }
    assert!(!home.token().exists());

    // The claim is enough, and somebody who cannot approve needs none.
    *provider.forged.lock() = json!({ "email": "A.Smith@corp.example" });
    assert_eq!(home.logs_in(&[&page], unchanged).await.code, Some(0));
    *provider.forged.lock() = json!({ "sub": "viewer", "preferred_username": "e777" });
    *provider.userinfo.lock() = json!({ "sub": "viewer", "email": "a.smith@corp.example" });
    assert_eq!(home.logs_in(&[&page], unchanged).await.code, Some(0));
}

#[tokio::test]
async fn login_fails_at_once_if_no_browser_could_finish_it() {
    let port = free_port();
    let database = Database::new().await;
    let page = format!("http://localhost:{port}");
    let config =
        format!("[inbox]\nlisten = '127.0.0.1:{port}'\npublic_url = '{page}'\nlogin = 'passkeys'");
    let mut server = ServerBuilder::new(&database.url).config(&config).spawn().await;
    let admin = format!("http://{}", server.admin().await);
    let home = Home::new();
    let log_in = async |url: &str| {
        let login = run(home.command(&["login", url]));
        timeout(Duration::from_secs(60), login).await.expect("the login waits for a browser")
    };

    let with_passkeys = log_in(&page).await;
    let no_inbox = log_in(&admin).await;
    server.child.kill().await.unwrap();
    let unreachable = log_in(&page).await;

    let advice = format!("only in a browser; decide at {page}/ and stop an agent at {page}/stop");
    for (login, code, words) in [
        (with_passkeys, 4, advice.as_str()),
        (no_inbox, 4, "check that it is the URL of the inbox page"),
        (unreachable, 7, "cannot be reached"),
    ] {
        assert_eq!(login.code, Some(code), "{login:?}");
        assert!(login.err.contains(words) && login.out.is_empty(), "{login:?}");
    }
}
