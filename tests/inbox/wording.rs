//! Six scenes, as the page, the terminal, a chat, the export and a receipt describe them. One
//! snapshot has them all, so that a reviewer can compare the wordings.

use std::{fmt::Write, time::Duration};

use approval_client::proto::{Approval, ApprovalState};
use approval_engine::auth::tokens;
use approval_notify::Delays;
use jiff::Timestamp;
use nix::sys::signal::Signal;
use regex::Regex;
use tempfile::TempDir;
use test_support::{
    evidence::{config_with_key_in, new_key},
    export::rows,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    oidc_inbox::OidcInbox,
    page_reader::Reader,
    poll::until_some,
    program::{Person, bare, run},
    receiver::Receiver,
    server::{ServerBuilder, TestServer},
    snapshot::assert_snapshot,
};

const OTHER_ROLES: &str = "
[[bindings]]
role = 'requester'
principals = ['tokens:backend']
workspaces = ['*']

[[bindings]]
role = 'admin'
principals = ['tokens:admin', 'corp:reader']
workspaces = ['*']
";

const GROUPS: &str = "groups = ['tokens:finance', 'tokens:security']";

fn policy(rule: &str, approvers: &str) -> String {
    format!(
        "
        [actions.pay]
        {rule}
        {OTHER_ROLES}[[bindings]]
        role = 'approver'
        {approvers}
        workspaces = ['*']
        actions = ['*']
"
    )
}

/// Alice and Bob are in finance.
fn tokens_text() -> String {
    let subjects: [(&str, &[&str]); 4] =
        [("backend", &[]), ("admin", &[]), ("alice", &["finance"]), ("bob", &["finance"])];
    let entries = subjects.map(|(subject, groups)| {
        tokens::entry(subject, &format!("{subject}-token-for-tests"), groups).unwrap()
    });
    entries.join("\n")
}

/// One request, and what people have read about it so far.
struct Scene {
    site: OidcInbox,
    /// A second server, whose notifications have no delay.
    notifier: Option<TestServer>,
    chat: Receiver,
    public_key: String,
    id: String,
    transcript: String,
    dir: TempDir,
    _endpoint: Endpoint,
}

impl Scene {
    async fn start(title: &str, policy: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let public_key = new_key(dir.path()).await;
        let site = OidcInbox::with("", &config_with_key_in(dir.path())).await;
        let chat = Receiver::new().await;
        let events = "events = ['ESCALATED', 'REVIEWED', 'EXPIRED', 'CANCELLED']";
        let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/", chat.address), events);
        let delays = Delays { message_interval: Duration::ZERO, ..SHORT_DELAYS };
        let notifier = ServerBuilder::new(&site.database.url).notify(&endpoint.config, delays);
        let mut scene = Self {
            notifier: Some(notifier.start().await),
            site,
            chat,
            public_key,
            id: String::new(),
            transcript: format!("# {title}\n"),
            dir,
            _endpoint: endpoint,
        };
        scene.reload(policy).await;
        until_followed(&scene.site.database, "chat").await;
        scene.id = scene.site.request("w1", "pay").await;
        scene
    }

    async fn reload(&mut self, policy: &str) {
        self.notifier.as_ref().unwrap().reload(policy, &tokens_text()).await;
        self.site.process.write("policy.toml", policy);
        self.site.process.write("tokens.toml", &tokens_text());
        self.site.process.signal(Signal::SIGHUP);
        self.site.process.logs("reloaded the policy").await;
    }

    async fn approval(&self) -> Approval {
        self.site.backend.get(&self.id).await.unwrap()
    }

    async fn alice_approves(&self) {
        self.site.process.caller("alice").await.approve(&self.id).await;
    }

    /// The servers notice the expiry a month late, as if none had been running.
    async fn expire(&self) {
        self.site.database.set_clock_offset("30 days").await;
        self.site.backend.until_state(&self.id, ApprovalState::Expired).await;
    }

    fn record<'a>(&mut self, surface: &str, lines: impl IntoIterator<Item = &'a str>) {
        writeln!(self.transcript, "{surface}").unwrap();
        for line in lines {
            writeln!(self.transcript, "    {}", line.trim()).unwrap();
        }
    }

    async fn bob_runs(&self, arguments: &[&str]) -> String {
        let ran = Person::of("bob", self.site.process.address).runs(arguments).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.out
    }

    async fn read_page(&mut self) {
        let reader = Reader::new(&self.site, "reader", &[]).await;
        let page = reader.read(&format!("/approvals/{}", self.id)).await;
        let elements = [
            r#"<p class="status-.*?</p>"#,
            r#"<li class="(verdict|open-place).*?(class="quotation"[^>]*>|</li>)"#,
            r#"<div class="warning".*?</div>"#,
            "Can be approved.*?</p>",
        ];
        let element = Regex::new(&elements.join("|")).unwrap();
        let tag = Regex::new("<[^>]*>").unwrap();

        let lines: Vec<String> = element
            .find_iter(&page.replace('\n', " "))
            .map(|found| tag.replace_all(found.as_str(), "").into_owned())
            .map(|text| text.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        self.record("page", lines.iter().map(String::as_str));
    }

    async fn read_show(&mut self) {
        let shown = self.bob_runs(&["show", &self.id]).await;
        let labels = ["state", "warning", "note"];
        let is_wanted = |line: &&str| labels.iter().any(|label| line.starts_with(label));
        self.record("show", shown.lines().filter(is_wanted));
    }

    async fn read_pending(&mut self) {
        let listed = self.bob_runs(&["pending"]).await;
        self.record("pending", listed.lines());
    }

    /// Skips earlier messages, until one has this heading.
    async fn read_chat(&mut self, heading: &str) {
        loop {
            let message = self.chat.next().await.json();
            let text = message["text"].as_str().unwrap();
            if text.starts_with(&format!("`{heading}")) {
                return self.record("chat", text.lines());
            }
        }
    }

    /// Bob gets no prompt, and the command fails as the server would.
    async fn read_refused_approve(&mut self, exit_code: i32) {
        let before = self.approval().await.version;
        let bob = Person::of("bob", self.site.process.address);
        let terminal = bob.types(&["approve", "w1"]);
        let ended = tokio::time::timeout(Duration::from_secs(30), terminal.ends()).await;
        let (code, screen) = ended.unwrap();
        assert_eq!(code, Some(exit_code), "{screen}");
        assert_eq!(self.approval().await.version, before, "{screen}");
        self.record("approve", screen.lines());
    }

    async fn read_retry(&mut self) {
        let backend = Person::of("backend", self.site.process.address);
        let ran = backend.runs(&["require", "w1", "pay"]).await;
        self.record("require", ran.out.lines().take(1));
    }

    async fn read_export(&mut self) {
        let row = rows(&self.bob_runs(&["list", "--output", "csv"]).await).remove(0);
        let cells = ["outcome", "closed_utc", "closed_by", "cancellation"]
            .map(|column| format!("{column}: {}", row[column]));
        self.record("export", cells.iter().map(String::as_str));
    }

    async fn read_watch(&mut self) {
        let bob = Person::of("bob", self.site.process.address);
        let mut terminal = bob.types(&["watch", "--from", "oldest"]);
        terminal.shows("expired  ").await;
        let colour = Regex::new("\x1b\\[[0-9;]*m").unwrap();
        let screen = colour.replace_all(&terminal.screen, "");
        let (time, _) = screen.lines().find_map(|line| line.split_once("  expired  ")).unwrap();
        self.record("watch", [&*format!("{time}  expired")]);
    }

    /// Records the receipt's last event, once that is signed.
    async fn read_receipt(&mut self, last_event: &str) {
        let reader = Reader::new(&self.site, "reader", &[]).await;
        let url = self.site.url(&format!("/approvals/{}/receipt", self.id));
        let file = self.dir.path().join("receipt.json");
        let line = until_some("the last event is signed", async || {
            std::fs::write(&file, reader.send(reader.client.get(&url)).await.1).unwrap();
            let ran = run(bare(&["verify", file.to_str()?, "--key", &self.public_key])).await;
            ran.out.lines().find(|line| line.contains(last_event)).map(str::to_owned)
        })
        .await;
        self.record("receipt", [line.as_str()]);
    }

    /// The transcript, in which the request's `expire_time` differs from every other time.
    async fn finish(self) -> String {
        let expiry = Timestamp::from_second(self.approval().await.expire_time.unwrap().seconds);
        let mut text = self.transcript;
        for format in [
            "%FT%TZ",
            "%F %T UTC",
            "%F %T",
            "%-d %b %Y, %H:%M UTC",
            "%-d %b %Y %H:%M",
            "%-d %b %H:%M",
            "tomorrow %H:%M",
        ] {
            let shown = expiry.as_ref().unwrap().strftime(format).to_string();
            text = text.replace(&shown, "EXPIRE-TIME");
        }
        let age = Regex::new(r"after 6\d min").unwrap();
        let text = age.replace_all(&text, "after AGE");
        let other_time = r"\d{4}-\d\d-\d\d[ T][\d:]+(Z| UTC)?|\d+ \w+ \d{4}, \d\d:\d\d UTC";
        Regex::new(other_time).unwrap().replace_all(&text, "TIME").into_owned()
    }
}

async fn security_is_missing() -> String {
    let rule = r#"
        approvals_required = 2
        approvers_from = ['tokens:finance', 'tokens:security']
"#;
    let title = "Finance has approved, and security is missing";
    let mut scene = Scene::start(title, &policy(rule, GROUPS)).await;
    scene.alice_approves().await;
    scene.read_page().await;
    scene.read_show().await;
    scene.read_pending().await;
    scene.read_chat("Partly approved").await;
    scene.read_refused_approve(5).await;
    scene.read_retry().await;
    scene.finish().await
}

async fn policy_became_stricter() -> String {
    let title = "A reload has made the request impossible to approve";
    let mut scene = Scene::start(title, &policy("approvals_required = 2", GROUPS)).await;
    scene.reload(&policy("approvals_required = 3", GROUPS)).await;
    scene.read_page().await;
    scene.read_show().await;
    scene.read_pending().await;
    scene.read_refused_approve(6).await;
    scene.site.database.set_clock_offset("61 minutes").await;
    scene.read_chat("").await;
    scene.finish().await
}

async fn quorum_was_lowered() -> String {
    let title = "The quorum was lowered because an approver left";
    let both = "principals = ['tokens:alice', 'tokens:bob']";
    let mut scene = Scene::start(title, &policy("approvals_required = 2", both)).await;
    scene.reload(&policy("", "principals = ['tokens:bob']")).await;
    scene.read_page().await;
    scene.read_show().await;
    scene.read_pending().await;
    scene.read_retry().await;
    scene.site.database.set_clock_offset("61 minutes").await;
    scene.read_chat("").await;

    // The advice works.
    let hash = scene.approval().await.request_hash;
    scene.bob_runs(&["deny", "w1", "--allow-retry", "-r", "again", "--request-hash", &hash]).await;
    let next = scene.site.request("w1", "pay").await;
    let approved = scene.site.process.caller("bob").await.approve(&next).await;
    assert_eq!(approved.state(), ApprovalState::Approved);
    scene.finish().await
}

async fn expires_after_one_approval() -> String {
    let title = "It expires after one of two approvals";
    let mut scene = Scene::start(title, &policy("approvals_required = 2", GROUPS)).await;
    scene.alice_approves().await;
    scene.expire().await;
    scene.read_page().await;
    scene.read_show().await;
    scene.read_chat("Expired").await;
    scene.finish().await
}

async fn expiry_is_noticed_late() -> String {
    let mut scene = Scene::start("It expires while no server runs", &policy("", GROUPS)).await;
    // This server has no `[evidence]`. If it noticed the expiry first, that event would have no
    // leaf, and never appear in the receipt.
    scene.notifier.take().unwrap().drain().await;
    scene.expire().await;
    let Approval { close_time, expire_time, .. } = scene.approval().await;
    assert!(close_time.unwrap().seconds > expire_time.unwrap().seconds + 86_400);
    scene.read_page().await;
    scene.read_show().await;
    scene.read_export().await;
    scene.read_watch().await;
    scene.read_receipt("the approval expired").await;
    scene.finish().await
}

async fn workspace_is_deleted() -> String {
    let mut scene = Scene::start("An admin deletes its workspace", &policy("", GROUPS)).await;
    scene.site.process.caller("admin").await.delete_workspace("w1", false).await.unwrap();
    scene.read_page().await;
    scene.read_show().await;
    scene.read_chat("Cancelled").await;
    scene.read_export().await;
    scene.read_receipt("was deleted").await;
    scene.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_surface_gives_the_same_account_of_a_request() {
    let scenes = [
        security_is_missing().await,
        policy_became_stricter().await,
        quorum_was_lowered().await,
        expires_after_one_approval().await,
        expiry_is_noticed_late().await,
        workspace_is_deleted().await,
    ];
    assert_snapshot!("six_scenes", scenes.join("\n"));
}
