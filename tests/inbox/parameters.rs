//! Diffs, highlights and money, with the examples of the docs: on the page, in the terminal and in
//! messages.

use approval_client::proto::{Outcome, RequireApprovalRequest};
use serde_json::{Value, json};
use test_support::{
    backend::Backend,
    browser::{Browser, DESKTOP, PHONE},
    documents::recipe,
    edit::Edit,
    envoy::Envoy,
    harness::request_with,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::{Person, bare, run},
    samples::series::{HEADING, deploy, execute},
};

use super::recipes::with_chat;

pub(super) const DIFFS: &str = "Diffs and highlights";

/// Long enough for a summary.
fn manifest() -> String {
    let arguments = (1..=60).map(|number| format!("            - --option-{number}\n"));
    let arguments = arguments.collect::<Vec<_>>().concat();
    format!("{}          args:\n{arguments}", include_str!("fixtures/deployment.yaml"))
}

fn migration() -> RequireApprovalRequest {
    let step = |number| match number {
        1 => "BEGIN;".to_owned(),
        37 => "drop table customers;".to_owned(),
        60 => "COMMIT;".to_owned(),
        number => format!("ALTER TABLE orders ADD COLUMN note_{number} text;"),
    };
    let sql: Vec<String> = (1..=60).map(step).collect();
    request_with("prod", "migrate", json!({ "database": "orders", "sql": sql.join("\n") }))
}

fn terraform_plan() -> RequireApprovalRequest {
    let plan: Value = serde_json::from_str(include_str!("fixtures/plan.json")).unwrap();
    request_with("prod", "terraform_apply", json!({ "changes": plan["resource_changes"] }))
}

fn scale_to(replicas: u32) -> RequireApprovalRequest {
    let after = manifest().must_replace("replicas: 12", &format!("replicas: {replicas}"));
    request_with("prod", "apply_manifest", json!({ "before": manifest(), "after": after }))
}

pub(super) async fn show(site: &OidcInbox, arguments: &[&str]) -> String {
    let alice = Person::of("alice", site.process.address);
    let shown = alice.runs(&[&["show"][..], arguments].concat()).await;
    assert_eq!(shown.code, Some(0), "{shown:?}");
    shown.out
}

/// The lines of values that a reader can scroll to without a tap, and by how much the page
/// overflows.
const VISIBLE_LINES: &str = r"return await page.evaluate(async () => {
    const lines = [];
    for (const line of document.querySelectorAll('.code-line')) {
        if (!line.checkVisibility()) continue;
        while (!line.checkVisibility({ contentVisibilityAuto: true })) {
            line.scrollIntoView();
            await new Promise(requestAnimationFrame);
        }
        lines.push(line.innerText.replace(/\s+/g, ' ').trim());
    }
    scrollTo(0, 0);
    return [lines, document.documentElement.scrollWidth - innerWidth];
})";

const COLLAPSED_INDENTS: &str = "return await page.locator('.indent').evaluateAll((all) =>
    all.filter((indent) => indent.checkVisibility() && indent.offsetWidth === 0).length)";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn dangerous_line_is_visible_without_a_tap() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    site.log_in(&mut browser, "alice", "/").await;

    // The manifest is also compared with this one.
    execute(&site.backend, &site.process.caller("bob").await, scale_to(14)).await;
    let database = "address: terraform_data.orders_database[0]";

    for (name, asked, dangerous) in [
        ("migration", migration(), ["! drop table customers;", "COMMIT;"]),
        ("plan", terraform_plan(), ["! • delete", database]),
        ("manifest", scale_to(0), ["− replicas: 12", "+ replicas: 0"]),
    ] {
        browser.open(&site.ask(asked).await.url).await;
        for ((width, height), scheme) in
            [(PHONE, "light"), (PHONE, "dark"), (DESKTOP, "light"), (DESKTOP, "dark")]
        {
            let screen = format!(
                "await page.setViewportSize({{ width: {width}, height: {height} }});
                await page.emulateMedia({{ colorScheme: '{scheme}' }})"
            );
            browser.run(&screen).await;
            browser.picture(&format!("{name}-{width}-{scheme}")).await;
            let (lines, overflow): (Vec<String>, i64) =
                serde_json::from_value(browser.run(VISIBLE_LINES).await).unwrap();
            assert!(dangerous.iter().all(|line| lines.contains(&line.to_string())), "{lines:#?}");
            assert_eq!(overflow, 0, "{name}");
            browser.check().await;
        }
        assert_eq!(browser.run(COLLAPSED_INDENTS).await, json!(0), "{name}");
    }

    browser.see("example.com/owner").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn highlights_are_counted_on_the_page_in_the_terminal_and_in_messages() {
    let (site, mut chat, _endpoint) = with_chat(&recipe(DIFFS), "REQUESTED").await;
    let held = site.backend.require_pending(migration()).await.id;
    let message = chat.next().await.json();
    let warning = "Contains \"DROP TABLE\": 1 match; \"DROP\": 1 match";
    check(message["text"].as_str().unwrap(), &[warning, "Requested by"], &["customers"]);

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let count = ": 1 match;";
    let line = "<mark>drop table</mark> customers;";
    let page = alice.read(&format!("/approvals/{held}")).await;
    check(
        &page,
        &[count, "sql, line 37", line, "BEGIN;", line, "COMMIT;", count, "value=\"approve\""],
        &[],
    );

    let marked = "\n            !| drop table customers;\n";
    check(&show(&site, &[&held]).await, &[warning, "  | BEGIN;", marked], &[]);
    let plan = site.backend.require_pending(terraform_plan()).await.id;
    check(&show(&site, &[&plan]).await, &["app[\"web\"]", " !      • delete"], &["@@"]);
}

#[tokio::test]
async fn diff_is_only_a_view_of_both_values() {
    let mut site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    let held = site.backend.require_pending(scale_to(0)).await;
    let changes = ["requester's claim", "|   replicas: 12", "|   replicas: 0", "readinessProbe"];
    check(&show(&site, &[&held.id]).await, &changes, &[]);

    site.process.caller("bob").await.approve(&held.id).await;
    let after = manifest().must_replace("replicas: 12", "replicas: 0");
    let other_claim = json!({ "before": after, "after": after });
    let other_claim = site.ask(request_with("prod", "apply_manifest", other_claim)).await;
    assert_eq!(other_claim.outcome(), Outcome::Pending);

    let policy = std::fs::read_to_string(site.process.file("policy.toml")).unwrap();
    site.process.write("policy.toml", &policy.must_replace("diff = ", "# diff = "));
    site.process.signal(nix::sys::signal::Signal::SIGHUP);
    site.process.logs("reloaded the policy").await;
    check(&show(&site, &[&held.id]).await, &["after:", "before:"], &["claim"]);
    let used = site.ask(scale_to(0)).await;
    assert_eq!(used.outcome(), Outcome::Approved);
    assert_eq!(used.approval.unwrap().request_hash, held.request_hash);
}

#[tokio::test]
#[ignore = "slow"]
async fn request_is_compared_with_its_last_run_or_the_last_approved_request() {
    let run = "
        [actions.run]
        title = 'Run {command} on {workspace}'
        fields.command = 'string'
";
    let site = OidcInbox::with_policy(&(recipe(HEADING) + run)).await;
    let bob = site.process.caller("bob").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let views = async |asked| {
        let held = site.backend.require_pending(asked).await.id;
        [alice.read(&format!("/approvals/{held}")).await, show(&site, &[&held]).await]
    };
    execute(&site.backend, &bob, deploy("api", 41)).await;
    execute(&site.backend, &bob, deploy("billing", 7)).await;
    let [page, terminal] = views(deploy("api", 42)).await;
    let heading = "Compared with the last run";
    let changes =
        [heading, "<del>version: <mark>41</mark></del>", "<ins>version: <mark>42</mark></ins>"];
    check(&page, &changes, &["service: billing"]);
    check(&terminal, &[heading, "- version: 41", "+ version: 42"], &["billing"]);

    let command =
        |command, dir| request_with("w1", "run", json!({ "command": command, "dir": dir }));
    execute(&site.backend, &bob, command("ls", "/a")).await;
    for view in views(deploy("web", 1)).await {
        check(&view, &[], &["Compared with"]);
    }
    for view in views(command("id", "/a")).await {
        check(
            &view,
            &["Compared with the last approved request", "Differs in command"],
            &["Run ls"],
        );
    }
    for view in views(command("ls", "/b")).await {
        check(&view, &["Compared with the last approved request", "1 line removed, 1 added"], &[]);
    }
}

#[tokio::test]
async fn terminal_compares_with_the_last_approved_request_but_in_a_series_only_with_a_run() {
    let rules = r#"
        [actions.run]
        [actions.resize]
        series_key = []
"#;
    let site = OidcInbox::with_policy(rules).await;
    let bob = site.process.caller("bob").await;

    for (action, expected) in [("run", [true, true]), ("resize", [false, false])] {
        let hold = async |size: u32| {
            site.backend
                .require_pending(request_with("w1", action, json!({ "size": size })))
                .await
                .id
        };

        let earlier = hold(1).await;
        check(&show(&site, &[&earlier]).await, &["size: 1"], &["Compared with"]);

        bob.approve(&hold(2).await).await;
        let later = hold(3).await;
        let shown = [show(&site, &[&earlier]).await, show(&site, &[&later]).await];
        assert_eq!(shown.map(|text| text.contains("Compared with")), expected, "{action}");
    }
}

#[tokio::test]
async fn gate_response_omits_highlights() {
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    let held = site.backend.require_pending(migration()).await;
    assert_eq!(held.highlights(), []);
    assert_eq!(site.backend.get(&held.id).await.unwrap().highlights().len(), 2);
}

#[tokio::test]
async fn highlight_in_a_diff_is_counted_on_each_side() {
    let rules = r#"
        [actions.role]
        diff = ['before', 'after']
        highlight = ['delete']
"#;
    let site = OidcInbox::with_policy(rules).await;

    for (after, note, warning) in [
        (4, "", "\"delete\": 3 before, 4 after"),
        (3, "", "\"delete\": 3 before, 3 after"),
        (0, "delete", "\"delete\": 3 before, 0 after, 1 elsewhere"),
    ] {
        let role =
            json!({ "before": vec!["delete"; 3], "after": vec!["delete"; after], "note": note });
        let held = site.backend.require_pending(request_with("w1", "role", role)).await.id;
        check(&show(&site, &[&held]).await, &["warning", warning], &[]);
    }
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn hidden_value_is_neither_shown_in_a_diff_nor_counted() {
    const ROUTE: &str = r#"
[actions.configure]
diff = ["request.body.before", "request.body.after"]
highlight = ["hunter"]

[[backends.api.routes]]
request = "PUT /configs/{workspace_id}"
action = "configure"
redact = ["body:/before/password", "body:/after/password"]
"#;
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let config = format!(
        r#"
        [proxy]
        on_behalf_of = "nobody"
        redaction_key_file = {:?}
"#,
        key.path()
    );
    let site = OidcInbox::with(ROUTE, &config).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(site.process.address, backend.address).await;
    let body = json!({ "before": { "password": "hunter1" }, "after": { "password": "hunter2" } });
    let json = [("content-type", "application/json")];
    let held = envoy.send("PUT /configs/w1", &json, &body.to_string()).await.id();

    assert_eq!(site.backend.get(&held).await.unwrap().highlights(), []);
    let page =
        Reader::new(&site, "alice", &["approvers"]).await.read(&format!("/approvals/{held}")).await;
    for view in [page, show(&site, &[&held]).await] {
        check(&view, &["1 line removed, 1 added", "password: ", "password: "], &["hunter"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn money_has_the_declared_scale_everywhere() {
    let (site, mut chat, _endpoint) = with_chat(&recipe("Money"), "REQUESTED").await;
    let refund = |amount: u32, currency: &str| {
        request_with("shop", "refund", json!({ "amount": amount, "currency": currency }))
    };
    for _ in 0..3 {
        assert_eq!(site.ask(refund(1_600, "EUR")).await.outcome(), Outcome::NotRequired);
    }
    let held = site.backend.require_pending(refund(1_499, "EUR")).await.id;
    let title = "Refund 14.99 EUR in ";
    let over = "Over budget: 14.99 EUR requested, 2.00 of 50.00 left.";
    let message = chat.next().await.json().to_string();
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    for view in [alice.read(&format!("/approvals/{held}")).await, show(&site, &[&held]).await] {
        check(&view, &[title, over, "14.99 EUR (sent as 1499)", "small refunds"], &[]);
    }
    check(&message, &[title, over], &[]);
    for (currency, title) in [("jpy", "1499 JPY"), ("ISK", "1499 minor units of ISK")] {
        let held = site.backend.require_pending(refund(1_499, currency)).await;
        assert_eq!(held.title, format!("Refund {title} in shop"));
    }

    let mut explain = bare(&["policy", "explain", "--action", "refund", "--workspace", "shop"]);
    explain.args(["--context", r#"{"amount": 1499, "currency": "EUR"}"#]);
    explain.arg("--config").arg(site.process.file("approval-authority.toml"));
    check(&run(explain).await.out, &["a total of 50.00 EUR", "amount is shown as 14.99 EUR"], &[]);
}
