//! `examples/company`, started with its own script.

use std::{net::SocketAddr, process::Stdio};

use test_support::{
    browser::{Browser, DESKTOP},
    documents::read,
    port::free_port,
    tool::tool,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::script::{Script, run_command};

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn one_command_starts_the_company_and_its_people_sign_in() {
    tool("python-platform");
    let dir = tempfile::tempdir().unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let mut run = run_command("company", address, dir.path());
    let mut script = Script(run.stdout(Stdio::piped()).spawn().unwrap());
    let mut output = BufReader::new(script.0.stdout.as_mut().unwrap()).lines();
    let url = loop {
        let line = output.next_line().await.unwrap().expect("the script prints its URL");
        if let Some(url) = line.strip_prefix("Sign in at ") {
            break url.to_owned();
        }
    };

    let mut browser = Browser::new(DESKTOP).await;
    browser.open(&url).await;
    browser.press("link", "payments-1").await;
    browser.see("A-1042").await;
    assert!(!browser.text().await.contains("Deploy api"), "that is another team's request");
    browser.press("link", "A-1042").await;
    browser.press("button", "Approve").await;
    browser.see("Revoke").await;

    let readme = read("examples/company/README.md");
    let as_lead = readme.lines().find(|line| line.contains("$TOKENS/")).unwrap();
    let commands = format!(". ./*/env\napprovalctl list --output csv\n{as_lead}");
    let mut shell = Command::new("bash");
    let output = shell.arg("-ec").arg(commands).current_dir(dir.path()).output().await.unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    for text in ["payments-1@acme.example", "Deploy api"] {
        assert!(printed.contains(text), "{text}: {output:?}");
    }
    assert!(output.stderr.is_empty(), "{output:?}");

    for (person, verb, answer) in [("on-call", "stop ", "stopped"), ("admin", "resume", "resumed")]
    {
        let start = format!("approvalctl {verb}");
        let command = readme.split('`').find(|code| code.starts_with(&start)).unwrap();
        let commands =
            format!(". ./*/env\nAPPROVAL_AUTHORITY_TOKEN_FILE=$TOKENS/{person}.token {command}");
        let mut shell = Command::new("bash");
        let output = shell.arg("-ec").arg(commands).current_dir(dir.path()).output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).starts_with(answer), "{output:?}");
    }
}
