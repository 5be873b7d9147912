//! Follows `docs/tutorials/gate-an-api.md` with a real Gitea, `tea` and `git`. Only the ports
//! differ.

use std::{fs, path::Path, thread, vec};

use approval_client::proto::ApprovalState;
use test_support::{
    database::installation,
    documents::read,
    edit::Edit,
    gitea::Gitea,
    harness::{Caller, request},
    port::unused_address,
    program::Terminal,
    requests::for_person,
    tool::tool,
};
use tokio::process::Command;

use super::{private_home, shell::Shell};

/// Stands for the parts of an output that vary or are left out.
const ELLIPSIS: &str = "…";

/// The shell's output, in its home directory.
const SCREEN: &str = "screen";

/// A code block of the guide.
#[derive(Debug, PartialEq)]
struct Block {
    /// The heading of its section.
    heading: String,
    language: String,
    text: String,
}

fn blocks(guide: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut heading = "";
    let mut parts = guide.split("```");
    while let (Some(prose), Some(block)) = (parts.next(), parts.next()) {
        heading = prose.lines().rev().find_map(|line| line.strip_prefix("## ")).unwrap_or(heading);
        let (language, text) = block.split_once('\n').unwrap();
        blocks.push(Block {
            heading: heading.to_owned(),
            language: language.to_owned(),
            text: text.to_owned(),
        });
    }
    blocks
}

/// A reader who follows the guide, block by block.
struct Reader<'a> {
    shell: Shell,
    home: &'a Path,
    /// The remaining blocks.
    blocks: vec::IntoIter<Block>,
    /// The heading above the block that was begun last.
    heading: String,
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the guide failed at \"{}\"", self.heading);
        }
    }
}

impl Reader<'_> {
    /// Follows all blocks before a heading.
    async fn follow_until(&mut self, heading: &str) {
        let count = self.blocks.as_slice().iter().position(|block| block.heading == heading);
        self.follow(count.unwrap_or_else(|| panic!("no later block is under \"{heading}\""))).await;
    }

    /// Follows the blocks up to and including the next one that has a command.
    async fn follow_through(&mut self, command: &str) {
        let index = self.blocks.as_slice().iter().position(|block| block.text.contains(command));
        self.follow(index.unwrap_or_else(|| panic!("no later block has `{command}`")) + 1).await;
    }

    /// Each command in an `sh` block must succeed.
    async fn follow(&mut self, count: usize) {
        for _ in 0..count {
            let Block { heading, language, text } = self.blocks.next().unwrap();
            self.heading = heading;
            match language.as_str() {
                "sh" => drop(self.shell.run(&text).await),
                "console" => self.compare_output(&text).await,
                "diff" => self.edit_policy(&text),
                "toml" => assert!(self.policy().contains(&text), "the policy lacks {text}"),
                other => panic!("cannot follow a block of {other}: {text}"),
            }
        }
    }

    async fn compare_output(&mut self, block: &str) {
        let (command, shown) = block.split_once('\n').unwrap();
        let command = command.strip_prefix("$ ").unwrap();
        let printed = if shown.ends_with("[y/N] y\n") {
            self.confirm(command).await
        } else {
            self.shell.run(&format!("{command} || true")).await
        };
        let parts = shown.lines().flat_map(|line| line.split(ELLIPSIS));
        let rest = parts
            .map(str::trim)
            .try_fold(&*printed, |rest, part| rest.find(part).map(|at| &rest[at + part.len()..]));
        assert!(rest.is_some(), "{command} printed:\n{printed}");
    }

    /// Runs a command on a terminal, and answers its question with yes.
    async fn confirm(&self, command: &str) -> String {
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!(". gate/env; {command}")]).current_dir(self.home);
        bash.env("NO_COLOR", "1").kill_on_drop(true);
        let mut terminal = Terminal::start(bash);
        terminal.shows("[y/N] ").await;
        terminal.types("y\n");
        terminal.ends().await.1
    }

    fn edit_policy(&self, diff: &str) {
        let lines = |mark| diff.lines().filter_map(move |line| line.strip_prefix(mark));
        let [old, new] =
            ['-', '+'].map(|mark| lines(mark).map(|line| format!("{line}\n")).collect::<String>());
        let policy = self.policy();
        assert_eq!(policy.matches(&old).count(), 1, "{old}");
        fs::write(self.home.join("gate/policy.toml"), policy.must_replace(&old, &new)).unwrap();
    }

    fn policy(&self) -> String {
        fs::read_to_string(self.home.join("gate/policy.toml")).expect("written by dev")
    }

    async fn wait_until(&mut self, condition: &str) {
        self.shell.run(&format!("until {condition}; do sleep 0.2; done")).await;
    }
}

async fn states(approver: &Caller) -> Vec<ApprovalState> {
    let all = approver.listed().await;
    all.iter().map(|approval| approval.state()).collect()
}

#[tokio::test]
#[ignore = "needs Gitea"]
async fn gate_an_api_guide_works() {
    let [authority, inbox, proxy] = [(); 3].map(|()| unused_address());
    let gitea = Gitea::start(proxy).await;
    let home = private_home();
    let guide = read("docs/tutorials/gate-an-api.md")
        .must_replace("127.0.0.1:3000", &gitea.address.to_string())
        .must_replace("127.0.0.1:8081", &proxy.to_string())
        .must_replace(" dev --", &format!(" dev --listen {authority} --inbox {inbox} --"));

    let programs = [test_support::program::ctl().display().to_string(), tool("tea")];
    let dirs = programs.map(|path| Path::new(&path).parent().unwrap().display().to_string());
    let path = format!("{}:{}", dirs.join(":"), std::env::var("PATH").unwrap());
    let pg_bin = installation().bin().display().to_string();
    let variables = [
        ("PATH", path.as_str()),
        ("PG_BIN", &pg_bin),
        ("GITEA_TOKEN", &gitea.token),
        ("GIT_AUTHOR_NAME", "Agent"),
        ("GIT_COMMITTER_NAME", "Agent"),
        ("EMAIL", "agent@example.com"),
    ];
    let shell = Shell::start(home.path(), &variables);
    let mut reader = Reader {
        shell,
        home: home.path(),
        blocks: blocks(&guide).into_iter(),
        heading: String::new(),
    };
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let repository = format!("http://{}/api/v1/repos/agent/demo", gitea.address);
    let status = async || client.get(&repository).send().await.unwrap().status();

    reader.follow_through("approval-authority dev").await;
    reader.wait_until(&format!("grep -q ^Ctrl-C {SCREEN}")).await;
    let token = fs::read_to_string(home.path().join("gate/alice.token")).expect("written by dev");
    let alice = Caller::with_token(authority, token.trim()).await;
    reader.follow_through("approvalctl proxy").await;
    reader.wait_until(&format!("grep -q 'listening on {proxy}' {SCREEN}")).await;

    // While the backend is observed, no call fails and nobody is asked.
    reader.follow_until("4. See what would have happened").await;
    assert_eq!(states(&alice).await, []);
    reader.wait_until("approvalctl observed | grep -q '/issues: 1 request'").await;
    reader.follow_until("5. Switch the gate on").await;
    reader.follow_through("git -C demo pull").await;
    assert_eq!(states(&alice).await, []);

    reader.follow_through("tea repo delete").await;
    assert_eq!(states(&alice).await, [ApprovalState::Pending]);
    reader.follow_through("approvalctl approve").await;
    assert_eq!(status().await, 200);
    reader.follow_until("6. Take the token away from the agent").await;
    assert_eq!(status().await, 404);
    reader.shell.run("tea repo delete --owner agent --name demo --force || true").await;
    assert_eq!(states(&alice).await, [ApprovalState::Pending, ApprovalState::Consumed]);

    reader.follow_through("approvalctl proxy").await;
    reader.wait_until(&format!("[ $(grep -c 'listening on {proxy}' {SCREEN}) = 2 ]")).await;
    reader.follow_through("tea login add --name direct").await;
    assert_eq!(reader.blocks.next(), None);
    let token = fs::read_to_string(home.path().join("agent.token")).unwrap();
    let create = async |token: &str| {
        let url = format!("http://{}/api/v1/user/repos", gitea.address);
        let request =
            client.post(url).bearer_auth(token).header("content-type", "application/json");
        request.body(r#"{"name":"secret","private":true}"#).send().await.unwrap().status()
    };
    assert_eq!(create(token.trim()).await, 401);
    assert_eq!(create(&gitea.token).await, 201);
    let clone =
        |address| format!("git clone http://agent:$(cat agent.token)@{address}/agent/secret");
    reader.shell.run(&format!("if {}; then false; fi", clone(gitea.address))).await;
    reader.shell.run(&clone(proxy)).await;
    reader.shell.run("kill $SERVER_PID; wait $SERVER_PID").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn owner_approves_a_drafted_request_of_the_agent_from_init() {
    let installation = super::Installation::new(&[]).await;
    let mut policy = installation.read("policy.toml");
    // Alice approves with a passkey, for which a token stands in here.
    policy += r#"
        [[bindings]]
        role = "approver"
        principals = ["tokens:viewer"]
        workspaces = ["*"]
        actions = ["*"]
"#;
    policy = policy.must_replace("[\"passkeys:alice\"]", "[\"passkeys:alice\", \"tokens:viewer\"]");
    let draft = ["policy", "draft", "--backend", "shop", "--workspace", "alice", "--self-approval"];
    policy += &installation.ctl(&draft).await.out;
    policy += &installation.ctl(&["policy", "draft", "--backend", "billing"]).await.out;
    fs::write(installation.dir.join("policy.toml"), policy).unwrap();
    let checked =
        installation.ctl(&["policy", "check", "--config", "approval-authority.toml"]).await;
    assert!(checked.code == Some(0) && !checked.out.contains("nobody may"), "{checked:?}");

    let (_server, address) = installation.serve().await;
    let deletion = for_person("alice", request("alice", "shop_delete"));
    let agent = installation.caller(address, "alice-agent").await;
    let held = agent.require_pending(deletion).await;
    let approved = installation.caller(address, "viewer").await.approve(&held.id).await;
    assert_eq!(approved.state(), ApprovalState::Approved);
}
