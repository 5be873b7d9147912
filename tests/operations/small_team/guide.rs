//! Runs the commands of `docs/tutorials/small-team.md` with a real Caddy, ntfy and browser.
//!
//! The server's name is `localhost`, so Caddy uses its internal CA. Beyond that, only the ports
//! differ from the guide, and `connect` gets the token on stdin.

use std::{fs, path::Path, process::Stdio, time::Duration};

use approval_store::postgres::{Cluster, Keep};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    browser::{Browser, PHONE},
    database::{cluster_dir, connect, installation},
    documents::read,
    edit::Edit,
    harness::request,
    port::{free_port, unused_address, unused_host},
    program::Dev,
    tool::{listening, tool},
};
use tokio::process::Command;

use super::{URL, private_home, shell::Shell};

const SERVE: &str = "approval-authority serve &";
const UNTIL_READY: &str = "until approval-authority health 2>/dev/null; do sleep 0.1; done";

/// The command that the agent wants to run, in the laptop's temporary home.
const COMMAND: &str = "rm -r drafts";

/// The shell blocks below a heading of the guide.
fn blocks(heading: &str) -> Vec<String> {
    let page = read("docs/tutorials/small-team.md");
    let (_, below) = page.split_once(&format!("\n## {heading}\n")).expect(heading);
    let section = below.split("\n## ").next().unwrap();
    let blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.map(|block| block.trim_end().to_owned()).collect()
}

/// The first word of an output that starts with a prefix.
fn word<'a>(output: &'a str, prefix: &str) -> &'a str {
    let found = output.split_whitespace().find(|word| word.starts_with(prefix));
    found.unwrap_or_else(|| panic!("no {prefix} in {output}"))
}

/// The programs that the guide installs, and a `PATH` with them.
fn programs() -> (TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    for (name, path) in [
        ("approval-authority", test_support::program::server_path().into()),
        ("approvalctl", test_support::program::ctl()),
        ("caddy", tool("caddy").into()),
        ("grpcurl", tool("grpcurl").into()),
    ] {
        std::os::unix::fs::symlink(path, dir.path().join(name)).unwrap();
    }
    let path = std::env::var("PATH").unwrap();
    let path = format!("{}:{}:{path}", dir.path().display(), installation().bin().display());
    (dir, path)
}

/// Moves an installation to ports of its own, and keeps Caddy's CA out of the system's trust store.
fn isolate(dir: &Path) {
    let files = ["approval-authority.toml", "Caddyfile"].map(|file| dir.join(file));
    let mut texts = files.clone().map(|file| fs::read_to_string(file).expect("written by init"));
    let config: toml::Table = texts[0].parse().unwrap();
    for section in ["server", "admin", "inbox"] {
        let old = config[section]["listen"].as_str().unwrap();
        let new = unused_address();
        texts = texts.map(|text| text.replace(old, &new.to_string()));
    }
    let options = format!("admin off\n\tskip_install_trust\n\thttp_port {}", free_port());
    for (file, text) in files.iter().zip(texts) {
        fs::write(file, text.replace("admin off", &options)).unwrap();
    }
}

/// Waits for a notification whose title contains a text, and returns its link.
async fn notification_link(topic: &str, title: &str) -> String {
    let phone = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(90)).build();
    let stream = phone.unwrap().get(format!("{topic}/json?since=all")).send().await;
    let mut stream = stream.unwrap();
    let mut read = Vec::new();
    loop {
        read.extend(stream.chunk().await.unwrap().unwrap());
        let mut events = serde_json::Deserializer::from_slice(&read).into_iter::<Value>().flatten();
        let has_title = |event: &Value| event["title"].as_str().is_some_and(|t| t.contains(title));
        if let Some(message) = events.find(has_title) {
            return message["click"].as_str().unwrap().to_owned();
        }
    }
}

async fn approve(phone: &mut Browser) {
    phone.press("button", "Approve once").await;
    phone.run("await page.getByRole('button', { name: 'Approve once' }).waitFor({ state: 'detached' })").await;
}

/// Returns a command that calls the installed hook as Claude Code does.
fn installed_hook(home: &Path) -> String {
    let settings = fs::read_to_string(home.join(".claude/settings.json")).unwrap();
    let settings: Value = serde_json::from_str(&settings).unwrap();
    let hook = settings["hooks"]["PreToolUse"][0]["hooks"][0]["command"].as_str().unwrap();
    let call = json!({
        "hook_event_name": "PreToolUse", "session_id": "s1", "tool_use_id": "t1", "cwd": home,
        "tool_name": "Bash", "tool_input": {"command": COMMAND},
    });
    fs::write(home.join("call.json"), call.to_string()).unwrap();
    fs::write(home.join("hook"), format!("exec {hook}")).unwrap();
    "sh hook <call.json".to_owned()
}

#[tokio::test]
#[ignore = "needs Chromium, Caddy and ntfy"]
async fn small_team_guide_works() {
    let ntfy = tool("ntfy");
    let mut phone = Browser::with(PHONE, json!({"ignoreHTTPSErrors": true})).await;
    phone.add_authenticator().await;
    let mut ntfy = Command::new(ntfy);
    let ntfy_address = unused_host();
    ntfy.args(["serve", "--listen-http", &ntfy_address.to_string()]).stderr(Stdio::null());
    let _ntfy = listening(&mut ntfy, ntfy_address).await;
    let ntfy_url = format!("http://{ntfy_address}");
    let host = format!("localhost:{}", free_port());
    let url = format!("https://{host}");
    let (_programs, path) = programs();
    let home = private_home();
    let laptop_home = private_home();
    let dir = home.path().join("approvals");
    let pg_bin = installation().bin().display().to_string();
    let mut server = Shell::start(home.path(), &[("PATH", &path), ("PG_BIN", &pg_bin)]);

    // Five commands. The three after `init` are pasted together.
    let start = blocks("Start the server").concat();
    let start = start.must_replace(URL, &url).must_replace("https://ntfy.sh", &ntfy_url);
    let (init, rest) = start.split_at(start.find(SERVE).unwrap());
    let printed = server.run(init).await;
    isolate(&dir);
    let invited = server.run(rest).await;
    let ca = home.path().join(".local/share/caddy/pki/authorities/local/root.crt");
    let ca = ca.display().to_string();
    let grpcurl = format!("grpcurl -cacert {ca}");
    let health = format!("{grpcurl} {host} grpc.health.v1.Health/Check");
    server
        .run(&format!("serve=$!; until {health} 2>&1 | grep -q '\"SERVING'; do sleep 0.1; done"))
        .await;
    phone.register_passkey(word(&invited, &format!("{url}/invit"))).await;
    let variables = [("PATH", path.as_str()), ("APPROVAL_AUTHORITY_CA", &ca)];
    let mut laptop = Shell::start(laptop_home.path(), &variables);
    let line = blocks("Connect an agent").concat().must_replace(URL, &url);
    assert!(printed.contains(&line), "the guide shows what `init` prints: {printed}");
    let token = dir.join("alice-agent.token");
    let topic = word(&printed, &ntfy_url);
    laptop.run(&format!("mkdir .claude; {line} --yes <{} >connected &", token.display())).await;
    phone.sign_in_with_passkey(&notification_link(topic, "A shell command").await).await;
    approve(&mut phone).await;
    laptop.run("wait $!; grep 'was approved' connected").await;
    let hook = installed_hook(laptop_home.path());

    // Every service is behind the one name.
    let services = server.run(&format!("{grpcurl} {host} list")).await;
    let services =
        services.lines().filter(|line| line.starts_with(['a', 'e']) && !line.contains(' '));
    let methods = services.map(|service| format!("{grpcurl} {host} list {service} | head -n 1"));
    let methods: Vec<String> = methods.collect();
    assert_eq!(methods.len(), 6, "{methods:?}");
    for method in methods {
        let refused = server.run(&format!("{grpcurl} -d {{}} {host} $({method}) || true")).await;
        assert!(refused.contains("Unauthenticated"), "{method}: {refused}");
    }

    // The command is held until Alice approves. On a slow machine, the first attempt times out.
    let attempt = format!("{hook} && {COMMAND}");
    laptop.run(&format!("mkdir drafts; {attempt} &")).await;
    let link = notification_link(topic, "Deletes files: rm").await;
    phone.sign_in_with_passkey(&link).await;
    laptop.run("test -d drafts").await;
    approve(&mut phone).await;
    laptop.run(&format!("wait $! || {{ {attempt}; }}; test ! -e drafts")).await;

    // It ran once: the next attempt is a new request.
    laptop.run(&format!("{hook} &")).await;
    let pending = "approvalctl pending --output json --token-file viewer.token";
    let pending = format!("APPROVAL_AUTHORITY_CA={ca} {pending} --server {url}");
    let second = format!("until {pending} | grep '\"id\"' >second; do sleep 0.1; done");
    server.run(&second).await;
    let second = fs::read_to_string(dir.join("second")).unwrap();
    let second = second.split_once("\"id\"").and_then(|(_, rest)| rest.split('"').nth(1));
    let second = format!("{url}/approvals/{}", second.unwrap());
    assert_ne!(second, link);
    laptop.run("kill $! || true; wait").await;
    server.run(&blocks("Back it up").concat()).await;

    // Carol approves a request, but leaves before it runs.
    let [add, remove] = &blocks("Add and remove people")[..] else { panic!("2 blocks") };
    let added = server.run(add).await;
    let mut carol = Browser::with(PHONE, json!({"ignoreHTTPSErrors": true})).await;
    carol.add_authenticator().await;
    carol.register_passkey(word(&added, &format!("{url}/invit"))).await;
    let third = format!("APPROVAL_AUTHORITY_CA={ca} approvalctl require w1 deploy --server {url}");
    let third = format!("{third} --token-file backend.token --output json >third || true");
    server.run(&third).await;
    let held: Value = serde_json::from_slice(&fs::read(dir.join("third")).unwrap()).unwrap();
    carol.open(held["url"].as_str().unwrap()).await;
    approve(&mut carol).await;
    drop(carol);
    let removed = server.run(remove).await;
    assert!(removed.contains("approval revoked"), "{removed}");

    let serve = format!("{SERVE}\nserve=$!; {UNTIL_READY}");
    server.run(&format!("kill -KILL $serve; wait $serve || true\n{serve}")).await;
    phone.sign_in_with_passkey(&second).await;
    approve(&mut phone).await;
    laptop.run(&hook).await;

    // The backup has that request as pending. No restore lets it be used again.
    let stop = "kill $serve; wait $serve";
    let [new_server, set_aside, restore, resume] = &blocks("Restore a backup")[..] else {
        panic!("4 blocks")
    };
    let lose_the_server = "cd; mv approvals lost";
    for before in [set_aside.clone(), format!("{lose_the_server}\n{new_server}")] {
        let restored = server.run(&format!("{stop}\n{before}\n{restore}\n{serve}")).await;
        assert!(restored.contains("open approvals cancelled: 1"), "{restored}");
        let resumed = server.run(resume).await;
        assert!(resumed.contains("No stops are active"), "{resumed}");
        phone.sign_in_with_passkey(&link).await;
        phone.see(COMMAND).await;
    }

    let external = Cluster::start(&installation(), &cluster_dir(), &[], Keep::Nothing).await;
    let external = external.unwrap();
    let admin = connect(&external.url("postgres")).await;
    admin.batch_execute("CREATE ROLE approvals_owner LOGIN CREATEROLE").await.unwrap();
    admin.batch_execute("CREATE DATABASE approvals OWNER approvals_owner").await.unwrap();
    let socket = external.url("approvals");
    let steps = blocks("Move to an external database").join("\n");
    let steps = steps.must_replace("db.example.com", socket.split('\'').nth(1).unwrap());
    server.run(&format!("{stop}\n{steps}\nrm -r postgres\n{serve}")).await;
    phone.sign_in_with_passkey(&link).await;
    phone.see(COMMAND).await;
    server.run(&blocks("Back it up").concat()).await;
    server
        .run(&format!("approval-authority passkeys invite bob; test ! -e postgres; {stop}"))
        .await;
}

#[tokio::test]
#[ignore = "needs Chromium, Caddy and ntfy"]
async fn dev_with_a_public_url_prints_an_invitation() {
    let mut phone = Browser::new(PHONE).await;
    phone.add_authenticator().await;
    let inbox = unused_address();
    let url = format!("http://localhost:{}", inbox.port());
    let arguments = ["--public-url", &url, "--inbox", &inbox.to_string()];
    let dev = Dev::start_with(&Dev::new_dir(), &arguments).await;
    assert!(!dev.output.contains("/open?key="), "{}", dev.output);
    phone.register_passkey(word(&dev.output, &format!("{url}/invit"))).await;
    let backend = dev.caller("workspace-server").await;
    let request_id = backend.require_pending_id("w1", "delete_workspace").await;
    phone.open(&format!("{url}/approvals/{request_id}")).await;
    approve(&mut phone).await;
    assert_eq!(backend.require_approved(request("w1", "delete_workspace")).await.id, request_id);
}
