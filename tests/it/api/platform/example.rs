//! `examples/platform`, started with its own script and used in a browser.

use std::net::SocketAddr;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::process::{Child, Command};

use crate::{
    inbox::browser::{Browser, DESKTOP},
    operations::documents::{root, section},
    port::free_port,
    program,
    tool::{listening, tool},
};

struct Example {
    address: SocketAddr,
    script: Child,
}

impl Example {
    async fn start() -> Self {
        tool("python-platform");
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let path = format!("{}:{}", program::directory().display(), std::env::var("PATH").unwrap());
        let mut run = Command::new(root().join("examples/platform/run"));
        run.arg(address.port().to_string()).env("PATH", path);
        Self { address, script: listening(&mut run, address).await }
    }

    async fn shell(&self, command: &str) -> String {
        let command = command.replace("127.0.0.1:8000", &self.address.to_string());
        let output = Command::new("sh").args(["-c", &command]).output().await.unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    async fn sign_in(&self, browser: &mut Browser, login: &str) {
        browser.open(&format!("http://{}", self.address)).await;
        browser.run(&format!("await Promise.all([page.waitForEvent('load'), page.selectOption('#login', '{login}')])")).await;
        browser.see("connected").await;
    }
}

impl Drop for Example {
    /// SIGKILL would leave the script's servers running.
    fn drop(&mut self) {
        let script = &mut self.script;
        kill(Pid::from_raw(script.id().unwrap().cast_signed()), Signal::SIGTERM).unwrap();
        while script.try_wait().unwrap().is_none() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn lead_of_a_new_tenant_approves_on_the_products_own_page() {
    let Some(mut browser) = Browser::new(DESKTOP).await else { return };
    let example = Example::start().await;
    example.shell("curl -X PUT http://127.0.0.1:8000/tenants/org_2NxY7").await;
    example.sign_in(&mut browser, "org_2NxY7.lena").await;

    let guide = section("Try the example");
    let delete = guide.lines().find(|line| line.starts_with("curl")).unwrap();
    let delete = delete.replace("acme", "org_2NxY7");
    assert!(example.shell(&delete).await.contains("pending_approval"));
    browser.see("requested: Delete workspace w1").await;
    browser.see("escalated: Delete workspace w1").await;
    browser.picture("platform").await;
    browser.press("button", "Approve").await;
    browser.see("approved: Delete workspace w1").await;
    assert_eq!(example.shell(&delete).await, "\"deleted\"");
    assert!(example.shell(&delete).await.contains("no such workspace"));
    browser.run("await page.reload()").await;
    browser.see("Delete workspace w1 (Payments): consumed").await;

    example.sign_in(&mut browser, "acme.lena").await;
    assert!(!browser.text().await.contains("Delete workspace"));
    let call = async |who: &str, method: &str, path: &str, body: &str| {
        let headers = format!("-H '{who}' -H 'Content-Type: application/json'");
        example
            .shell(&format!("curl -X {method} {headers} -d '{body}' http://127.0.0.1:8000{path}"))
            .await
    };

    // She may confirm this request of her own agent.
    let deprovision =
        async || call("X-Agent-Key: acme.lena", "POST", "/workspaces/w1/deprovision", "").await;
    assert!(deprovision().await.contains("pending_approval"));
    browser.press("button", "Approve").await;
    browser.see("Deprovision workspace w1 (Payments): approved").await;
    assert_eq!(deprovision().await, "\"deprovisioned\"");

    let write = async |value| {
        let body = format!(r#"{{"value": "{value}"}}"#);
        call("X-Agent-Key: acme.sam", "PUT", "/workspaces/w1/secrets/%3Cb%3EPIN", &body).await
    };
    write("first-value").await;
    browser.see("<b>PIN").await;
    assert!(!browser.text().await.contains("first-value"));
    browser.press("button", "Approve").await;
    browser.see("approved: Write a secret").await;
    assert!(write("second-value").await.contains("pending_approval"));
    assert_eq!(write("first-value").await, "\"written\"");

    let mint = async |who| call(who, "POST", "/tokens", r#"{"scopes": ["read"]}"#).await;
    assert!(mint("X-Agent-Key: acme.sam").await.contains("pending_approval"));
    assert!(mint("Cookie: session=acme.sam").await.starts_with('"'), "people are not gated");
}
