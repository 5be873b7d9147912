//! `examples/platform`, started with its own script and used in a browser.

use std::{net::SocketAddr, os::unix::process::ExitStatusExt, process::Output};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    browser::{Browser, DESKTOP},
    documents::{root, section},
    edit::Edit,
    poll::until_some,
    port::free_port,
    tool::{listening, tool},
};
use tokio::process::{Child, Command};

use crate::script::{Script, run_command};

mod clicks;
mod jobs;
mod outage;
mod page;

const DATABASE: &str = "-h $PLATFORM_DATA/postgres/socket -U authority -d approvals";

struct Example {
    address: SocketAddr,
    _script: Script,
    python: String,
    /// The script creates its data directory in here.
    dir: TempDir,
}

impl Example {
    async fn start() -> Self {
        let python = tool("python-platform");
        let dir = tempfile::tempdir().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut run = run_command("platform", address, dir.path());
        run.env("UVICORN_LOG_LEVEL", "warning");
        Self { address, _script: Script(listening(&mut run, address).await), python, dir }
    }

    /// A shell with the environment that the script offers for a second terminal.
    fn command(&self, command: &str) -> Command {
        let command = command.replace("127.0.0.1:8000", &self.address.to_string());
        let mut shell = Command::new("bash");
        shell.arg("-ec").arg(format!(". ./*/platform.env\n{command}")).current_dir(self.dir.path());
        shell.env("PYTHONDONTWRITEBYTECODE", "1").kill_on_drop(true);
        shell
    }

    async fn output(&self, command: &str) -> Output {
        self.command(command).output().await.unwrap()
    }

    async fn shell(&self, command: &str) -> String {
        let output = self.output(command).await;
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    async fn advance_clock(&self, minutes: u32) {
        let statement = format!(
            "CREATE OR REPLACE FUNCTION approval_authority.clock() RETURNS timestamptz \
             LANGUAGE sql AS 'SELECT clock_timestamp() + make_interval(mins => {minutes})'"
        );
        self.shell(&format!("$PG_BIN/psql -XAt {DATABASE} -c \"{statement}\"")).await;
    }

    fn worker(&self, script: &str) -> Child {
        let root = root().display();
        let python = &self.python;
        let command =
            format!("PYTHONPATH+=:'{root}/examples/platform'; exec '{python}' '{root}/{script}'");
        self.command(&command).spawn().unwrap()
    }

    /// Waits until a worker has consumed an approval, and was killed before its commit.
    async fn kill_worker_after_consume(&self) {
        let status =
            self.worker("tests/examples/platform/product/killed_worker.py").wait().await.unwrap();
        assert_eq!(status.signal(), Some(9), "{status}");
    }

    /// `route` is a method and a path.
    async fn call(&self, credentials: &str, route: &str, body: Value) -> Value {
        let route = route.replace(" /", " http://127.0.0.1:8000/");
        let headers = format!(
            "{credentials} -H 'Content-Type: application/json' -H 'X-Reason: Replaced by the new billing service'"
        );
        let response = self.shell(&format!("curl {headers} -d '{body}' -X {route}")).await;
        serde_json::from_str(&response).expect(&response)
    }

    async fn agent(&self, login: &str, route: &str, body: Value) -> Value {
        self.call(&format!("-H 'X-Agent-Key: {login}'"), route, body).await
    }

    /// Calls as the user's page does.
    async fn person(&self, login: &str, route: &str, body: Value) -> Value {
        self.call(&format!("-b 'session={login}' -H 'X-Page-Login: {login}'"), route, body).await
    }

    /// Sam's agent asks to write this many secrets.
    async fn queue_writes(&self, count: u32) {
        self.shell(&format!(
            "curl -sf --fail-early -X PUT -H 'X-Agent-Key: acme.sam' --json '{{\"value\": \"A\"}}' \
             'http://127.0.0.1:8000/workspaces/w2/secrets/KEY_[1-{count}]'"
        ))
        .await;
    }

    async fn approve(&self, login: &str, id: &str) {
        let page = self.person(login, "GET /approvals?pending=true", json!({})).await;
        let shown = page["approvals"].as_array().unwrap().iter().find(|one| one["id"] == id);
        let verdict = json!({"decision": "approve", "request_hash": shown.unwrap()["requestHash"]});
        let response = self.person(login, &format!("POST /approvals/{id}"), verdict).await;
        assert!(response.is_null(), "{response}");
    }

    /// Runs Python with the example's modules.
    async fn script(&self, code: &str) -> String {
        let modules = root().join("examples/platform");
        let command = format!("cd '{}'; '{}' <<'END'\n{code}\nEND", modules.display(), self.python);
        self.shell(&command).await.trim().to_owned()
    }

    /// Starts a web server on the data that the first one has written.
    async fn another_web_server(&self) -> (Child, SocketAddr) {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut command = self.command(&format!(
            "cd '{}'; exec '{}' -m uvicorn app:app --log-level warning --port {}",
            root().join("examples/platform").display(),
            self.python,
            address.port()
        ));
        (listening(&mut command, address).await, address)
    }

    /// Returns the id of the pending approval.
    async fn ask(&self, login: &str, route: &str, body: Value) -> String {
        let response = self.agent(login, route, body).await;
        assert_eq!(response["status"], "queued", "{response}");
        response["approval_id"].as_str().unwrap().to_owned()
    }

    /// Waits until a job has ended, and returns what its agent reads.
    async fn finished_job(&self, login: &str, id: &str) -> Value {
        until_some("the job has finished", async || {
            let job = self.agent(login, &format!("GET /jobs/{id}"), json!({})).await;
            (job["status"] != "queued").then_some(job)
        })
        .await
    }

    async fn sign_in(&self, login: &str) -> Browser {
        let mut browser = Browser::new(DESKTOP).await;
        browser.open(&format!("http://{}", self.address)).await;
        browser.run(&format!("await Promise.all([page.waitForEvent('load'), page.selectOption('#login', '{login}')])")).await;
        browser.see("Approval settings").await;
        browser.run("await page.getByText(/^(Live|Offline)$/).waitFor()").await;
        browser
    }
}

/// Waits for a row of the history. `title` is a regular expression.
async fn see_history(browser: &mut Browser, title: &str, status: &str) {
    browser.run(&format!("await page.locator('#history li', {{ hasText: /{title}.*{status}$/ }}).first().waitFor()")).await;
}

/// Waits until a card says that its request has changed, and shows the change.
async fn show_update(browser: &mut Browser, id: &str) {
    browser
        .run(&format!("await page.locator('[id=\"{id}\"]').getByText('has changed').waitFor()"))
        .await;
    browser.press("button", "Show updates").await;
}

/// Presses a member's Remove, and confirms.
async fn remove_member(browser: &mut Browser, name: &str) {
    browser.run("page.once('dialog', (dialog) => dialog.accept())").await;
    browser.press("button", &format!("Remove {name}")).await;
}

fn guide_command(heading: &str, program: &str) -> String {
    section(heading).lines().find(|line| line.starts_with(program)).expect(program).to_owned()
}

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn tenant_signs_up_grows_and_is_erased() {
    let mut fiona = Browser::new(DESKTOP).await;
    let example = Example::start().await;
    let others = example.ask("globex.sam", "DELETE /workspaces/w1", json!({})).await;

    // A single user confirms her own agent's request, and it runs without another call.
    fiona.open(&format!("http://{}", example.address)).await;
    fiona.run("await page.fill('#sign-up [name=tenant]', 'initech'); await page.fill('#sign-up [name=name]', 'fiona')").await;
    fiona.press("button", "Sign up").await;
    fiona.see("You confirm your own agent's requests").await;
    let write = "PUT /workspaces/w2/secrets/WAREHOUSE_KEY";
    example.ask("initech.fiona", write, json!({"value": "hunter2"})).await;
    fiona.see("0 of 1 approved").await;
    fiona.press("button", "Approve").await;
    see_history(&mut fiona, "Write a secret", "succeeded").await;

    // Two colleagues join, and the quorum rises.
    let delete = "DELETE /workspaces/w1";
    let mut deletion = example.ask("initech.fiona", delete, json!({})).await;
    fiona.see("0 of 1 approved").await;
    for (name, quorum) in [("gustav", 1), ("hana", 2)] {
        fiona.run(&format!("await page.getByLabel('New owner').fill('{name}')")).await;
        fiona.press("button", "Add owner").await;
        fiona.see(&format!("{name} owner")).await;
        see_history(&mut fiona, "Delete workspace w1", "cancelled").await;
        assert_eq!(example.finished_job("initech.fiona", &deletion).await["status"], "failed");
        deletion = example.ask("initech.fiona", delete, json!({})).await;
        fiona.see("You cannot approve your own agent's request").await;
        fiona.see(&format!("0 of {quorum} approved")).await;
    }
    let tenant = async || example.person("initech.fiona", "GET /tenant", json!({})).await;
    let before = tenant().await;

    // They approve, the worker dies, and the deletion still happens once.
    example.shell("kill -KILL $WORKER_PID").await;
    let mut gustav = example.sign_in("initech.gustav").await;
    let mut hana = example.sign_in("initech.hana").await;
    gustav.press("button", "Approve").await;
    hana.see("1 of 2 approved").await;
    hana.see("The agent says: Replaced by").await;
    hana.run("await page.setViewportSize({ width: 1100, height: 660 })").await;
    hana.picture("platform").await;
    hana.check().await;
    hana.press("button", "Approve").await;
    example.kill_worker_after_consume().await;
    see_history(&mut fiona, "Delete workspace w1", "running").await;
    assert_eq!(tenant().await["workspaces"], before["workspaces"]);
    let _workers = ["examples/platform/worker.py"; 2].map(|script| example.worker(script));
    see_history(&mut fiona, "Delete workspace w1", "succeeded").await;
    assert!(!tenant().await.to_string().contains("Payments"));
    // A second run would have failed the job, because the workspace is gone.
    assert_eq!(example.finished_job("initech.fiona", &deletion).await["result"], "deleted");

    // A colleague leaves.
    example.ask("initech.gustav", "DELETE /workspaces/w2", json!({})).await;
    remove_member(&mut fiona, "gustav").await;
    gustav.see("Your access has ended").await;
    see_history(&mut fiona, "Delete workspace w2", "withdrawn").await;
    assert_eq!(tenant().await.get("tag"), Some(&Value::Null), "the terms stay strict");

    // The tenant leaves, with a denial in its cooldown and an open request.
    example.ask("initech.hana", "POST /workspaces/w2/deprovision", json!({})).await;
    fiona
        .run("await page.getByRole('textbox', { name: 'Reason' }).fill('Finance still needs it')")
        .await;
    fiona.press("button", "Deny").await;
    see_history(&mut fiona, "Deprovision", "denied").await;
    example.ask("initech.hana", "POST /tokens", json!({"scopes": ["read-ledger"]})).await;
    let mut private = vec![
        "Payments",
        "Checkout",
        "new billing",
        "Finance still",
        "WAREHOUSE_KEY",
        "read-ledger",
    ];
    private.extend(
        before["members"].as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap()),
    );
    export_and_erase(&example, "initech", &private).await;

    let receipt = format!("approval-authority receipt {others} --namespace globex --output r.json");
    example.shell(&receipt).await;
    let verified = example
        .shell("approvalctl verify r.json --key \"$(cat $PLATFORM_DATA/evidence.pub)\"")
        .await;
    assert!(verified.contains("new billing"), "{verified}");
    for (namespace, code) in [("globex", 0), ("initech", 3)] {
        let audit =
            example.output(&format!("approval-authority audit --namespace {namespace}")).await;
        assert_eq!(audit.status.code(), Some(code), "{audit:?}");
    }
}

/// Follows the guide, and checks that the strings in `private` disappear from the database.
async fn export_and_erase(example: &Example, tenant: &str, private: &[&str]) {
    let guide = section("When a tenant leaves").must_replace("acme", tenant);
    let (_, block) = guide.split_once("```sh\n").unwrap();
    let script = format!("echo {tenant} | {{ {} }}", block.split("```").next().unwrap());

    // The sample tenants have the same display names and reasons.
    let dump = format!("$PG_BIN/pg_dump --data-only {DATABASE} | grep -Ev '^(acme|globex)\\s'");
    let before = example.shell(&dump).await;
    let failed_export = format!("BACKEND_TOKEN_FILE=/dev/null; {script} || rm {tenant}.csv");
    example.shell(&failed_export).await;
    example.shell(&script).await;
    assert!(!example.output(&script).await.status.success(), "the export exists");
    let export = example.shell(&format!("cat {tenant}.csv")).await;
    assert!(export.contains("WAREHOUSE_KEY") && export.contains("Finance still"), "{export}");
    let after = example.shell(&dump).await;
    assert!(after.contains(tenant) && !before.contains("hunter2"));
    for text in private {
        assert!(before.contains(*text), "{text} was never stored");
        assert_eq!(after.lines().find(|line| line.contains(*text)), None);
    }
}

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn sample_tenant_runs_each_action_or_says_why_not() {
    let example = Example::start().await;
    let mut lena = example.sign_in("acme.lena").await;
    let mut olivia = example.sign_in("acme.olivia").await;

    // The page keeps letters, and shows markup and a right-to-left override as text.
    let write = "PUT /workspaces/w1/secrets/%3Cb%3EZo%C3%AB%E2%80%AE";
    let first = example.ask("acme.sam", write, json!({"value": "first-value"})).await;
    lena.see("<b>Zoë\\u{202e}").await;
    assert!(!lena.text().await.contains("first-value"));
    lena.press("button", "Approve").await;
    see_history(&mut lena, "Write a secret", "succeeded").await;
    assert_eq!(example.finished_job("acme.sam", &first).await["result"], "written");

    let delete = guide_command("Try the example", "curl");
    let queued: Value = serde_json::from_str(&example.shell(&delete).await).unwrap();
    lena.press("button", "Approve").await;
    olivia.see("1 of 2 approved").await;
    olivia.press("button", "Approve").await;
    see_history(&mut olivia, "Delete workspace w1", "succeeded").await;
    let read_job = format!("GET {}", queued["url"].as_str().unwrap());
    assert_eq!(example.agent("acme.sam", &read_job, json!({})).await["result"], "deleted");
    assert!(example.shell(&delete).await.contains("no such workspace"));
    assert!(!example.sign_in("globex.lena").await.text().await.contains("Delete workspace"));

    let scopes = json!({"scopes": ["read"]});
    example.ask("acme.lena", "POST /tokens", scopes.clone()).await;
    let mut omar = example.sign_in("acme.omar").await;
    omar.press("button", "Approve").await;
    olivia.press("button", "Approve").await;
    see_history(&mut olivia, "Mint", "succeeded").await;
    let own = example.sign_in("acme.sam").await.text().await;
    assert!(own.contains("Delete workspace w1") && !own.contains("Mint"), "{own}");
    let minted = example.person("acme.sam", "POST /tokens", scopes).await;
    assert_eq!(minted["status"], "done", "people are not gated");
    let refused =
        example.agent("acme.olivia", "PUT /tenant/single-user", json!({"enabled": true})).await;
    assert_eq!(refused["detail"], "Sign in first.");

    // The worker stays away for longer than its key lasts.
    example.shell("kill -KILL $WORKER_PID").await;
    let late = example.ask("acme.sam", "POST /workspaces/w2/deprovision", json!({})).await;
    olivia.press("button", "Approve").await;
    example.kill_worker_after_consume().await;
    example.advance_clock(11).await;
    let _worker = example.worker("examples/platform/worker.py");
    see_history(&mut olivia, "Deprovision.*may have run.*KEY_SPENT", "unknown").await;
    assert_eq!(example.finished_job("acme.sam", &late).await["status"], "unknown");
    assert!(!olivia.text().await.contains("deprovisioned"));
}
