//! The history, its exports, the terminal and Insights agree on a generated history.

use std::collections::{BTreeMap, BTreeSet};

use approval_client::proto::{ApprovalState, OperationResult, RequireApprovalRequest};
use fastrand::Rng;
use jiff::{Timestamp, ToSpan, civil::Date, tz::Offset};
use regex::Regex;
use serde_json::{Value, json};
use test_support::{
    export::{csv_ids, json_ids, rows, workbook_ids},
    harness::{Caller, request_with},
    oidc_inbox::OidcInbox,
    page_reader::Reader,
    program::Person,
    rng::seeded_rng,
    samples::orders::{REFUNDS, refund},
};

const POLICY: &str = r#"
[actions.migrate]
approvals_required = 2
pending_ttl = "3d"
approved_ttl = "3d"

[[bindings]]
role = "viewer"
principals = ["corp:noor"]
workspaces = ["tree"]
"#;

/// When requests are made. None of them expires within hours of the test.
const HOURS_AGO: [i32; 6] = [100, 77, 50, 30, 5, 0];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// By the whole quorum.
    Approve,
    ApproveOnce,
    Deny,
    Withdraw,
    Revoke,
    Stop,
    Use,
    UseLater,
    Report(OperationResult),
}

/// A request that is left open stays so, or expires.
const FATES: [&[Step]; 15] = {
    use OperationResult::{Failed, Succeeded, Unknown};
    use Step::{Approve, ApproveOnce, Deny, Report, Revoke, Stop, Use, UseLater, Withdraw};
    [
        &[Stop],
        &[Approve, Stop],
        &[],
        &[ApproveOnce],
        &[Deny],
        &[Withdraw],
        &[Revoke],
        &[Approve],
        &[Approve, Withdraw],
        &[Approve, Revoke],
        &[Approve, Use],
        &[Approve, UseLater],
        &[Approve, Use, Report(Succeeded)],
        &[Approve, Use, Report(Failed)],
        &[Approve, Use, Report(Unknown)],
    ]
};

type CsvRow = BTreeMap<String, String>;

/// A figure's name in `list --counted-as`, in the history's filter and in the JSON of `stats`.
const FIGURES: [(&str, &str, &str); 14] = [
    ("requests", "REQUESTS", "requests"),
    ("approved", "EVER_APPROVED", "approved"),
    ("denied", "DENIED", "denied"),
    ("expired-undecided", "EXPIRED_UNDECIDED", "expired"),
    ("withdrawn-undecided", "WITHDRAWN_UNDECIDED", "withdrawn"),
    ("cancelled-undecided", "CANCELLED_UNDECIDED", "cancelled"),
    ("pending", "PENDING", "pending"),
    ("used", "CONSUMED", "used"),
    ("never-used", "NEVER_USED", "unused"),
    ("succeeded", "SUCCEEDED", "succeeded"),
    ("unreported", "RESULT_UNREPORTED", "unreported"),
    ("failed", "FAILED", "failed"),
    ("unknown", "RESULT_UNKNOWN", "unknown"),
    ("allowed", "BUDGET_USED", "budgetUses"),
];

/// The meaning of the filter "Result", without the product's own definitions.
fn has_result(row: &CsvRow, result: &str) -> bool {
    let state = row["outcome"].as_str();
    let is_decided = !row["decided_utc"].is_empty();
    match result {
        "" => state != "pending",
        "ALL" => true,
        "REQUESTS" => state != "allowed",
        "BUDGET_USED" => state == "allowed",
        "DECIDED" => is_decided,
        "EVER_APPROVED" => is_decided && state != "denied",
        "NEVER_USED" => is_decided && !["denied", "approved", "consumed"].contains(&state),
        "EXPIRED_UNDECIDED" => !is_decided && state == "expired",
        "WITHDRAWN_UNDECIDED" => !is_decided && state == "withdrawn",
        "CANCELLED_UNDECIDED" => !is_decided && ["revoked", "cancelled"].contains(&state),
        "SUCCEEDED" => row["result"] == "succeeded",
        "RESULT_UNREPORTED" => state == "consumed" && row["result"].is_empty(),
        "FAILED" => row["result"] == "failed",
        "RESULT_UNKNOWN" => row["result"] == "unknown",
        name => state.eq_ignore_ascii_case(name),
    }
}

/// The ids of the rows that a query of the history must list.
fn expected_ids(all: &[CsvRow], query: &str) -> Vec<String> {
    let fields: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).collect();
    let field = |name: &str| fields.get(name).map_or("", |value| value.as_ref());
    let is_in_period = |time: &str| {
        time.get(..10).is_some_and(|day| field("since") <= day && day <= field("until"))
    };

    let selected = all.iter().filter(|row| {
        has_result(row, field("state"))
            && (is_in_period(&row["requested_utc"])
                || field("requested").is_empty() && is_in_period(&row["ran_utc"]))
            && ["", row["action"].as_str()].contains(&field("action"))
            && ["", row["request_hash"].as_str()].contains(&field("topic"))
            && row["approvers"].contains(field("words"))
    });
    selected.map(|row| row["id"].clone()).collect()
}

struct Generator<'a> {
    site: &'a OidcInbox,
    approvers: [Caller; 2],
    to_use_later: Vec<RequireApprovalRequest>,
}

impl Generator<'_> {
    /// Operations repeat and stops cancel their neighbours, so any step may be refused.
    async fn play(&mut self, call: RequireApprovalRequest, fate: &[Step]) {
        let backend = &self.site.backend;
        let [bob, carol] = &self.approvers;
        let Some(request) = backend.ask(call.clone()).await.unwrap().approval else { return };
        if request.state() != ApprovalState::Pending {
            return;
        }

        let id = &request.id;
        let approve = approval_client::proto::Decision::Approve;
        for step in fate {
            match step {
                Step::Approve => {
                    bob.decide(id, approve).await.ok();
                    carol.decide(id, approve).await.ok();
                }
                Step::ApproveOnce => drop(carol.decide(id, approve).await),
                Step::Deny => drop(bob.deny(id).await),
                Step::Withdraw => drop(backend.withdraw(id).await),
                Step::Revoke => drop(bob.revoke(id, "a mistake").await),
                Step::Use => drop(backend.ask(call.clone()).await),
                Step::UseLater => self.to_use_later.push(call.clone()),
                Step::Report(result) => drop(backend.report(id, *result, "").await),
                Step::Stop => {
                    let stop = bob.stop(&call.workspace_id, "").await.unwrap();
                    self.site.database.until_swept().await;
                    bob.resume(&stop).await.unwrap();
                }
            }
        }
    }

    /// Moves the clock, and waits until everything that is due has expired.
    async fn travel(&self, hours_ago: i32) {
        let due = "SELECT count(*) FROM approval_authority.approvals WHERE namespace <> '*'
            AND state IN ('PENDING', 'APPROVED') AND expire_time <= approval_authority.clock()";
        self.site.database.set_clock_offset(&format!("-{hours_ago} hours")).await;
        self.site.database.until_none(due).await;
    }
}

async fn generate(site: &OidcInbox, rng: &mut Rng) {
    let approvers = [site.process.caller("bob").await, site.process.caller("carol").await];
    let mut generator = Generator { site, approvers, to_use_later: Vec::new() };
    let admin = site.process.caller("admin").await;
    generator.travel(HOURS_AGO[0]).await;
    admin.put_tree(&[("tree", ""), ("w1", "tree"), ("w2", "")]).await;

    for hours_ago in HOURS_AGO {
        generator.travel(hours_ago).await;
        for call in generator.to_use_later.drain(..) {
            site.ask(call).await;
        }
        if hours_ago == 30 {
            admin.put_workspace("w2", "tree").await.unwrap();
        }

        // Every fate occurs before it can expire, and long enough ago that it does.
        if [100, 0].contains(&hours_ago) {
            for (number, fate) in FATES.iter().enumerate() {
                let context = json!({ "number": number, "hours": hours_ago });
                generator.play(request_with("tree", "migrate", context), fate).await;
            }
        }
        for _ in 0..6 {
            let workspace = ["w1", "w2", "elsewhere"][rng.usize(..3)];
            let action = ["migrate", "secret_write"][rng.usize(..2)];
            let call = request_with(workspace, action, json!({ "number": rng.u8(..2) }));
            generator.play(call, FATES[rng.usize(..FATES.len())]).await;
        }
        let workspace = if hours_ago == 0 || rng.bool() { "w1" } else { "elsewhere" };
        site.ask(refund(workspace, &format!("A-{hours_ago}"), 1)).await;
    }
    site.backend.in_namespace("acme").require("w1", "migrate").await;
}

/// One person on the page and in the terminal, who looks at some days.
struct Audit<'a> {
    page: Reader<'a>,
    terminal: Person,
    first: Date,
    last: Date,
    /// Every row that they may see.
    all: Vec<CsvRow>,
}

impl<'a> Audit<'a> {
    async fn new(page: Reader<'a>, terminal: Person, first: Date, last: Date) -> Self {
        let all = rows(&terminal.runs(&["list", "--output", "csv"]).await.out);
        Self { page, terminal, first, last, all }
    }

    /// The ids on all pages of the history.
    async fn listed(&self, query: &str) -> Vec<String> {
        let row_id = Regex::new(r#"(?:href="/approvals/|<code>)([0-9a-f-]{36})["<]"#).unwrap();
        let older = Regex::new(r#"href="(/history[^"]*before=[^"]*)""#).unwrap();
        let mut ids = Vec::new();
        let mut path = format!("/history?{query}");
        loop {
            let page = self.page.read(&path).await;
            ids.extend(row_id.captures_iter(&page).map(|found| found[1].to_owned()));
            let Some(link) = older.captures(&page) else { return ids };
            path = unescaped(&link[1]);
        }
    }

    async fn run(&self, arguments: &[&str]) -> String {
        let since = self.first.to_string();
        let until = (self.last + 1.day()).to_string();
        let output = self
            .terminal
            .runs(&[arguments, &["--since", &since, "--until", &until]].concat())
            .await;
        assert_eq!(output.code, Some(0), "{output:?}");
        output.out
    }

    fn query(&self, result: &str, more: &str) -> String {
        format!("state={result}&since={}&until={}{more}", self.first, self.last)
    }

    async fn check_page_and_exports(&self, query: &str) {
        let expected = expected_ids(&self.all, query);
        let export = async |format| self.page.download(&format!("/history.{format}?{query}")).await;

        assert_eq!(self.listed(query).await, expected, "{query}");
        assert_eq!(csv_ids(export("csv").await), expected, "{query}");
        assert_eq!(json_ids(export("json").await), expected, "{query}");
        assert_eq!(workbook_ids(&export("xlsx").await), expected, "{query}");
    }

    /// Returns the results by which the links filter.
    async fn check_links_of_insights(&self) -> BTreeSet<String> {
        let page = self.page.read(&format!("/insights?from={}&to={}", self.first, self.last)).await;
        let figure = Regex::new(r#"<a href="/history\?(state=(\w+)[^"]*)">([0-9]+)</a>"#).unwrap();
        let links: BTreeSet<_> = figure.captures_iter(&page).map(|link| link.extract().1).collect();

        for [query, _, count] in &links {
            let query = unescaped(query);
            let listed = self.listed(&query).await;
            assert_eq!(listed.len().to_string(), *count, "{query}");
            assert_eq!(listed, expected_ids(&self.all, &query), "{query}");
        }
        links.iter().map(|[_, result, _]| (*result).to_owned()).collect()
    }

    async fn check_terminal(&self) {
        let everything = expected_ids(&self.all, &self.query("ALL", ""));
        assert_eq!(csv_ids(self.run(&["list", "-o", "csv"]).await), everything);

        let stats: Value = serde_json::from_str(&self.run(&["stats", "-o", "json"]).await).unwrap();
        for (name, result, field) in FIGURES {
            let expected = expected_ids(&self.all, &self.query(result, "&requested=yes"));
            let listed = self.run(&["list", "--counted-as", name, "-o", "csv"]).await;
            assert_eq!(csv_ids(listed), expected, "{name}");
            assert_eq!(
                stats["total"][field].as_u64().unwrap_or(0),
                expected.len() as u64,
                "{name}"
            );
        }
    }
}

fn unescaped(attribute: &str) -> String {
    attribute.replace("&amp;", "&").replace("&#38;", "&")
}

#[tokio::test]
#[ignore = "slow"]
async fn page_exports_terminal_and_insights_agree_on_a_generated_history() {
    let mut rng = seeded_rng();
    let site = OidcInbox::with_policy(&format!("{REFUNDS}{POLICY}")).await;
    generate(&site, &mut rng).await;
    let today = Offset::UTC.to_datetime(Timestamp::now()).date();
    let terminal = |subject| Person::of(subject, site.process.address);

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let whole = Audit::new(alice, terminal("viewer"), today - 6.days(), today).await;
    let linked = whole.check_links_of_insights().await;
    assert!(FIGURES.iter().all(|(_, result, _)| linked.contains(*result)), "{linked:?}");
    whole.check_page_and_exports(&whole.query("", "")).await;
    whole.check_page_and_exports(&whole.query("ALL", "&words=carol")).await;

    // A subtree's role, and days that leave out the request of an operation that ran later.
    let noor = Reader::new(&site, "noor", &[]).await;
    let first = Offset::UTC.to_datetime(Timestamp::now() - 77.hours()).date();
    let last = first + rng.i32(0..3).days();
    let part = Audit::new(noor, terminal("tree-approver"), first, last).await;
    assert!(part.all.iter().all(|row| row["workspace"] != "elsewhere"));
    part.check_links_of_insights().await;
    let any_figure = FIGURES[rng.usize(..FIGURES.len())].1;
    for result in ["ALL", "CONSUMED", "EXPIRED", any_figure] {
        part.check_page_and_exports(&part.query(result, "")).await;
    }

    whole.check_terminal().await;
    part.check_terminal().await;
}
