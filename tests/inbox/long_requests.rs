//! A long request is shown in full, and its length buries neither a change nor a warning.

use approval_client::proto::RequireApprovalRequest;
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, PHONE},
    documents::recipe,
    harness::request_with,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::{Person, bare, run},
    samples::series::execute,
};

use super::{
    earlier::views,
    parameters::{DIFFS, show},
};

fn migrate(sql: impl Into<Value>) -> RequireApprovalRequest {
    request_with("prod", "migrate", json!({ "sql": sql.into() }))
}

fn apply(before: Value, after: Value) -> RequireApprovalRequest {
    request_with("prod", "apply_manifest", json!({ "before": before, "after": after }))
}

/// 300 lines, with 24 harmless highlights before two dangerous ones.
fn long_migration() -> RequireApprovalRequest {
    let lines = (1..=300).map(|number| match number {
        10..34 => format!("ALTER TABLE visits ALTER note_{number} DROP NOT NULL;\n"),
        170 => "DROP TABLE consents;\n".to_owned(),
        240 => "DELETE FROM visits\n".to_owned(),
        241 => "  WHERE created < now();\n".to_owned(),
        _ => format!("ALTER TABLE visits ADD c{number} text;\n"),
    });
    migrate(lines.collect::<String>())
}

/// Twenty accounts of six lines. `person-7` has this balance.
fn accounts(balance: u32) -> Value {
    (1..=20)
        .map(|number| {
            let balance = if number == 7 { balance } else { 100 };
            let owner = format!("person-{number}");
            json!({"balance": balance, "bank": "b", "city": "c", "fee": 1, "limit": 9, "owner": owner})
        })
        .collect()
}

fn settings(workers: u32) -> Value {
    let options: Vec<String> = (1..=60).map(|number| format!("option{number} = on")).collect();
    let section = format!("{}\nworkers = {workers}", options.join("\n"));
    json!(format!("[staging]\n{section}\n[production]\n{section}\n"))
}

/// Nine statements, of which the fifth denies these actions and eight others.
fn statements(denied: &[&str]) -> Value {
    let mut all = vec![json!({"Action": vec!["s3:GetObject"; 10], "Effect": "Allow"}); 9];
    let actions = [denied, &["s3:PutObject"; 8]].concat();
    all[4] = json!({"Action": actions, "Effect": "Deny"});
    all.into()
}

#[tokio::test]
async fn long_diff_shows_what_each_change_belongs_to() {
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;

    for (before, after, shown) in [
        (accounts(100), accounts(0), ["person-6", "balance: ", "person-7"]),
        (settings(8), settings(0), ["[staging]", "[production]", "workers = "]),
        (
            statements(&["s3:DeleteObject"]),
            statements(&[]),
            ["Allow", "DeleteObject", "Effect: Deny"],
        ),
    ] {
        for view in views(&site, &site.backend.require_pending(apply(before, after)).await.id).await
        {
            check(&view, &shown, &["unchanged lines"]);
        }
    }
}

#[tokio::test]
async fn terminal_prints_the_changes_after_the_reader_quits_the_pager() {
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    let held = site.backend.require_pending(apply(settings(8), settings(0))).await.id;
    check(&show(&site, &[&held]).await, &["   63 | [production]", "+ 124 | workers = 0"], &[]);

    let alice = Person::of("alice", site.process.address);
    for command in ["show", "approve"] {
        let mut terminal = alice.types_within(24, &[command, &held]);
        terminal.shows("q skips them -- ").await;
        terminal.types("q\n");
        if command == "approve" {
            terminal.shows("[y/N]").await;
            terminal.types("n\n");
        }

        let summary = [
            "lines skipped",
            "requester's claim",
            "- line 62: workers = 8",
            "+ line 124: workers = 0",
        ];
        check(&terminal.ends().await.1, &summary, &["option60"]);
    }
}

#[tokio::test]
async fn summary_of_a_diff_says_that_the_old_value_is_a_claim() {
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    let request = site.backend.require_pending(apply(settings(8), settings(0))).await;

    let [page, _terminal] = views(&site, &request.id).await;

    let (_, from_summary) = page.split_once("change-summary").unwrap();
    let (summary, _) = from_summary.split_once("</div>").unwrap();
    assert!(summary.contains("is not verified"), "{summary}");
}

#[tokio::test]
async fn unrelated_migration_is_shown_only_on_demand() {
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    execute(&site.backend, &site.process.caller("bob").await, long_migration()).await;
    let held = site.backend.require_pending(migrate("ANALYZE visits;")).await.id;
    let [page, terminal] = views(&site, &held).await;
    let collapsed = ["<details class=\"comparison\"", "Differs in sql", "</summary>", "consents"];
    check(&page, &collapsed, &["lines removed"]);
    check(&terminal, &["Differs in sql", "show --full"], &["consents"]);
    check(&show(&site, &[&held, "--full"]).await, &["Differs in sql", "consents"], &[]);
}

#[tokio::test]
async fn policy_check_notes_a_diff_without_a_series() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let policy = "
        [actions.a]
        diff = ['x', 'y']
        [actions.b]
        diff = ['x', 'y']
        series_key = []
";
    std::fs::write(&file, policy).unwrap();
    let checked = run(bare(&["policy", "check", file.path().to_str().unwrap()])).await;
    check(&checked.out, &["note: a has a diff but no series_key"], &["note: b"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn migration_of_300_lines_can_be_read_on_a_phone() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(&recipe(DIFFS)).await;
    execute(&site.backend, &site.process.caller("bob").await, long_migration()).await;
    let held = site.backend.require_pending(long_migration()).await.id;
    site.log_in(&mut phone, "alice", &format!("/approvals/{held}")).await;
    assert_eq!(phone.run("return await page.locator('.code-line:visible').count()").await, 300);
    let counts = ["\"DELETE FROM\" in 1 line", "\"DROP TABLE\" in 1 line", "\"DROP\" in 25 lines"];
    check(&phone.text_on_screen().await, &counts, &[]);

    check(&phone.text_on_screen().await, &["DROP TABLE consents;"], &[]);
    phone.press("link", "sql, line 170").await;
    check(&phone.text_on_screen().await, &["c169", "DROP TABLE consents;", "c171"], &[]);
    phone.run("await page.locator('button.yes').scrollIntoViewIfNeeded()").await;
    check(&phone.text_on_screen().await, &["25 matches", "already ran", "Approve once"], &[]);
    phone.picture("long-migration").await;
    phone.check().await;

    phone.open(&site.ask(apply(accounts(100), accounts(0))).await.url).await;
    phone.press("link", "line 39, added").await;
    check(&phone.text_on_screen().await, &["balance: 0", "person-7"], &[]);
    phone.picture("long-diff").await;
    phone.open(&site.ask(migrate("ANALYZE visits;")).await.url).await;
    phone.picture("long-comparison").await;
    phone.check().await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn largest_contexts_leave_the_pages_usable() {
    let mut phone = Browser::new(PHONE).await;
    let rules = r#"
        [actions.migrate]
        highlight = ['DROP ']
        max_pending = 20
"#;
    let site = OidcInbox::with_policy(rules).await;
    let mut ids = Vec::new();
    for number in 0..20 {
        let sql = match number % 4 {
            0 => json!("DROP a; b ".repeat(6_400 - number)),
            1 => (number..4_000).map(|field| (format!("f{field}"), "DROP")).collect(),
            2 => json!(vec![1; 32_000 - number]),
            _ => json!("DROP\n".repeat(10_500 - number)),
        };
        ids.push(site.backend.require_pending(migrate(sql)).await.id);
    }
    let review = format!("/review?approval={}", ids.join("&approval="));
    site.log_in(&mut phone, "alice", &review).await;
    let counts = "return await page.evaluate(() => {
        const all = (selector) => [...document.querySelectorAll(selector)];
        const ids = new Set(all('[id]').map((element) => element.id));
        return {
            shown: all('.operation').length,
            decided: all('input[name=approval]').length,
            leftOut: all('.plain li').filter((row) => row.textContent.includes('Too long')).length,
            repeatedIds: all('[id]').length - ids.size,
            brokenLinks: all('a[href^=\"#\"]').filter((link) => !ids.has(link.hash.slice(1))).length,
        };
    })";
    let expected =
        json!({"shown": 2, "decided": 2, "leftOut": 1, "repeatedIds": 0, "brokenLinks": 0});
    assert_eq!(phone.run(counts).await, expected);
    check(&phone.text().await, &["Review the remaining 17"], &[]);

    // A debug build needs seconds to list these beside the request.
    for id in &ids[3..] {
        site.backend.withdraw(id).await.unwrap();
    }
    phone.open(&site.url(&format!("/approvals/{}", ids[2]))).await;
    let lines = "return await page.evaluate(() => document.querySelectorAll('.code-line').length)";
    assert_eq!(phone.run(lines).await, 31_998);
    let reaches_buttons = "return await page.evaluate(() => {
        document.querySelector('a[href^=\"#end\"]').click();
        return document.querySelector('.deny').getBoundingClientRect().bottom <= innerHeight;
    })";
    assert_eq!(phone.run(reaches_buttons).await, true);

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let twice = alice.read(&format!("/review?approval={0}&approval={0}", ids[0])).await;
    assert_eq!(twice.matches("<article").count(), 1);
}
