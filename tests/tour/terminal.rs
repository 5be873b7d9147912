//! Runs the quick start and the tutorials that start from `make run`, verbatim, on a terminal.

use std::collections::HashMap;

use test_support::{
    documents::read,
    edit::Edit,
    harness::id,
    program::{Dev, Terminal},
    tool::tool,
};
use tokio::process::Command;

/// A page's `bash` blocks and the commands of its `console` blocks, with the output that it shows.
/// A leading `…` stands for text that varies, such as a time.
fn transcript(page: &str) -> (String, Vec<&str>) {
    let mut script = String::new();
    let mut output = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        if let Some(code) = block.strip_prefix("bash\n") {
            script += code;
        }
        for line in block.strip_prefix("console\n").unwrap_or_default().lines() {
            match line.strip_prefix("$ ") {
                Some(command) => script += &format!("{command}\n"),
                None if line.is_empty() => {}
                None => output.push(line.trim_start_matches('…')),
            }
        }
    }
    (script, output)
}

/// Starts a shell in which the reader has pasted the line that `dev` prints.
fn shell(dev: &Dev, script: &str) -> Terminal {
    let tools = ["grpcurl", "jq"].into_iter().filter(|name| script.contains(name));
    let path: String =
        tools.map(|name| format!("PATH=$PATH:$(dirname '{}')\n", tool(name))).collect();
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{}\n{path}\n{script}", dev.environment())]).kill_on_drop(true);
    Terminal::start(bash)
}

/// Numbers the ids by their first appearance, so that the pages' ids compare with real ones.
fn with_numbered_ids(text: &str) -> String {
    let mut ids = HashMap::new();
    let words = text.split(' ').map(|word| {
        let is_id = word.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let kind = match word.len() {
            8 if is_id => "short-id",
            36 if is_id => "id",
            _ => return word.to_owned(),
        };
        let next = ids.len();
        format!("{kind}-{}", ids.entry(&word[word.len() - 8..]).or_insert(next))
    });
    words.collect::<Vec<_>>().join(" ")
}

fn assert_shown_in_order(screen: &str, lines: &[&str]) {
    assert!(lines.len() >= 3, "the page shows no output: {lines:?}");
    let screen = with_numbered_ids(screen);
    let mut rest = screen.as_str();
    for line in with_numbered_ids(&lines.join("\n")).lines() {
        rest = rest.split_once(line).unwrap_or_else(|| panic!("no {line:?} in {screen}")).1;
    }
}

/// Answers the questions that a page's output shows.
async fn confirm(terminal: &mut Terminal, output: &[&str]) {
    for question in output.iter().filter_map(|line| line.strip_suffix("[y/N] y")) {
        terminal.shows(&format!("{question}[y/N] ")).await;
        terminal.types("y\n");
    }
}

/// The README's first code block that starts with `start`, such as its language.
fn readme_block(start: &str) -> String {
    let page = read("README.md");
    let block = page.split("```").find(|block| block.starts_with(start)).expect(start);
    block.split_once('\n').unwrap().1.to_owned()
}

async fn dev_with_readme_policy() -> Dev {
    let dir = Dev::new_dir();
    std::fs::write(dir.join("policy.toml"), readme_block("toml\n")).unwrap();
    Dev::start_in(&dir).await
}

#[tokio::test]
async fn quick_start_works_with_only_approvalctl() {
    follow_quick_start(&Dev::start_fresh().await).await;
}

#[tokio::test]
async fn quick_start_works_with_the_policy_of_the_readme() {
    follow_quick_start(&dev_with_readme_policy().await).await;
}

#[tokio::test]
#[ignore = "needs grpcurl"]
async fn grpcurl_command_of_the_readme_approves() {
    let dev = dev_with_readme_policy().await;
    let held = dev.caller("workspace-server").await.require("w1", "delete_workspace").await;
    let command = readme_block("sh\ngrpcurl").must_replace("ID", &id(&held));
    let (_, screen) = shell(&dev, &command).ends().await;
    assert!(screen.contains("APPROVAL_STATE_APPROVED"), "{screen}");
}

async fn follow_quick_start(dev: &Dev) {
    let page = read("README.md");
    let (script, output) = transcript(&page);
    let is_plain = |line: &str| line.starts_with("approvalctl ") && !line.contains(['|', '(']);
    assert!(script.lines().all(is_plain), "{script}");

    // The last command runs until it is interrupted. With `exec`, dropping the terminal kills it.
    let (steps, watch) = script.trim_end().rsplit_once('\n').unwrap();
    let mut terminal = shell(dev, &format!("export NO_COLOR=1\n{steps}\nexec {watch}"));
    confirm(&mut terminal, &output).await;
    terminal.shows("w1  to team").await;
    assert_shown_in_order(&terminal.screen, &output);
}

#[test]
fn readme_shows_the_tested_handler() {
    let tested = read("examples/gin/client_test.go").replace('\t', "");
    assert!(tested.contains(&readme_block("go\n").replace('\t', "")));
}

#[tokio::test]
#[ignore = "slow"]
async fn first_tutorial_works() {
    let page = read("docs/tutorials/try-it.md");
    let dev = Dev::start_fresh().await;
    let (script, output) = transcript(&page);
    let mut terminal = shell(&dev, &script);
    confirm(&mut terminal, &output).await;
    assert_shown_in_order(&terminal.ends().await.1, &output);
}

#[tokio::test]
#[ignore = "slow"]
async fn workspace_guide_works() {
    let page = read("docs/guides/workspaces.md");
    let dev = Dev::start_fresh().await;
    let (script, output) = transcript(&page);
    let mut terminal = shell(&dev, &script);
    terminal.shows("deleted: w1").await;
    assert_shown_in_order(&terminal.screen, &output);
    let backend = dev.caller("workspace-server").await;
    backend.put_workspace("w9", "").await.expect("the guide has the backend mirror its tree");
}

#[tokio::test]
#[ignore = "needs grpcurl and jq"]
async fn grpc_tutorial_works() {
    let page = read("docs/tutorials/gate-your-backend.md");
    let dev = Dev::start_fresh().await;
    let (script, output) = transcript(&page);
    let mut terminal = shell(&dev, &script);
    // The subscriber runs until the reader interrupts it.
    terminal.shows(output.last().unwrap()).await;
    assert_shown_in_order(&terminal.screen, &output);
}

#[tokio::test]
#[ignore = "needs grpcurl and jq"]
async fn grpc_tutorial_executes_nothing_with_the_wrong_token() {
    let page = read("docs/tutorials/gate-your-backend.md");
    let dev = Dev::start_fresh().await;
    let (script, _) = transcript(&page);
    let (functions, _) = script.split_once("\ndelete_workspace\n").expect("the first call");
    let script = format!(
        r#"{functions}
        BACKEND=unknown delete_workspace
        delete_workspace
        call "$BACKEND" Decide '{{"approval_id": "'$id'", "decision": "DECISION_APPROVE"}}'
        delete_workspace
        grpcurl -plaintext "$APPROVAL_AUTHORITY_SERVER" list"#
    );

    let (_, screen) = shell(&dev, &script).ends().await;

    let waiting = "waiting for an approver";
    let refusals = ["Unauthenticated", "not allowed", waiting, "PermissionDenied", waiting];
    assert_shown_in_order(&screen, &refusals);

    let services = ["approvals.v1.ApprovalService", "grpc.health.v1.Health", "grpc.reflection."];
    assert_shown_in_order(&screen, &services);
}
