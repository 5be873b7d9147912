//! `list --since --until --output csv`, and the period of `ListApprovals` behind it.

use std::process::Stdio;

use approval_api::names::Namespace;
use approval_client::proto::{
    BudgetUses, DecideRequest, Decision, LiftDenialRequest, ListApprovalsRequest, OperationResult,
};
use approval_display::record::HistoryRecord;
use jiff::{SignedDuration, Timestamp};
use prost_types::Timestamp as ProtoTimestamp;
use serde_json::Value;
use test_support::{
    database::Database,
    export::{order, orders, rows},
    fixture::Fixture,
    harness::{Caller, assert_error},
    program::{Person, Terminal},
    requests::{for_person, with_reason},
    samples::{
        history::fill,
        orders::{refund, start, use_budget},
    },
};
use tokio::{io::AsyncReadExt, process::Command};
use tonic::Code;

/// Stops the database's clock at a time.
async fn set_clock(database: &Database, time: &str) {
    let clock = format!(
        "CREATE OR REPLACE FUNCTION approval_authority.clock() RETURNS timestamptz
        LANGUAGE sql VOLATILE AS $$ SELECT timestamptz '{time}Z' $$"
    );
    database.execute(&clock).await;
}

async fn hold(backend: &Caller, workspace: &str, order: &str) -> String {
    backend.require_pending(refund(workspace, order, 500)).await.id
}

#[tokio::test]
async fn row_says_what_ran_and_who_allowed_it() {
    let Fixture { database, server, backend, alice, .. } = start().await;
    set_clock(&database, "2100-03-01 09:00:00").await;
    let approval_id = hold(&backend, "w1", "A-1").await;
    set_clock(&database, "2100-03-01 09:01:00").await;
    let approve = DecideRequest {
        approval_id: approval_id.clone(),
        decision: Decision::Approve.into(),
        reason: "saw the photo".to_owned(),
        ..Default::default()
    };
    let approval = alice.approvals.clone().decide(approve).await.unwrap();
    let approval = approval.into_inner().approval.unwrap();
    set_clock(&database, "2100-03-01 09:02:00").await;
    backend.require_approved(refund("w1", "A-1", 500)).await;
    backend.report(&approval_id, OperationResult::Failed, "the card has expired").await.unwrap();
    let approval_id = alice.deny(&hold(&backend, "w1", "A-2").await).await.id;
    set_clock(&database, "2100-03-01 09:03:00").await;
    let lift = LiftDenialRequest { approval_id, reason: "a slip".to_owned(), ..Default::default() };
    server.caller("bob").await.approvals.clone().lift_denial(lift).await.unwrap();
    let formulas = for_person("@sam", with_reason("=1+1\n=2+2", refund("+w", "A-3", 15)));
    use_budget(&backend, formulas).await;

    let export = Person::of("viewer", server.address).runs(&["list", "--output", "csv"]).await;
    assert_eq!(export.code, Some(0));
    assert_eq!(export.err.as_str(), "");
    let [used, denied, consumed] = &rows(&export.out)[..] else { panic!("{}", export.out) };
    for (column, expected) in [
        ("id", approval.id.as_str()),
        ("requested_utc", "2100-03-01 09:00:00"),
        ("decided_utc", "2100-03-01 09:01:00"),
        ("ran_utc", "2100-03-01 09:02:00"),
        ("workspace", "w1"),
        ("action", "refund"),
        ("title", "Refund order A-1 in w1"),
        ("context", r#"{"amount":500,"order":"A-1"}"#),
        ("requester", "tokens:backend"),
        ("person", "sam"),
        ("reason", "arrived broken"),
        ("approvers", "tokens:alice"),
        ("approver_reasons", r#"tokens:alice: "saw the photo""#),
        ("outcome", "consumed"),
        ("result", "failed"),
        ("result_reported_by", "tokens:backend"),
        ("result_note", "the card has expired"),
        ("lifted_by", ""),
        ("request_hash", &approval.request_hash),
        ("policy_digest", &approval.policy_digest),
    ] {
        assert_eq!(consumed[column], expected, "{column}");
    }
    let cells = ["outcome", "approvers", "closed_by", "ran_utc"].map(|name| &denied[name]);
    assert_eq!(cells, ["denied", "", "tokens:alice", ""]);
    let cells = ["lifted_utc", "lifted_by", "lift_reason", "result_note"].map(|name| &denied[name]);
    assert_eq!(cells, ["2100-03-01 09:03:00", "tokens:bob", "a slip", ""]);
    let cells = ["outcome", "budget", "amount", "ran_utc", "context"].map(|name| &used[name]);
    let context = r#"{"amount":15,"order":"A-3"}"#;
    assert_eq!(cells, ["allowed", "refunds", "15", "2100-03-01 09:03:00", context]);
    let cells = ["workspace", "person", "reason"].map(|name| &used[name]);
    assert_eq!(cells, ["'+w", "'@sam", r"'=1+1\n=2+2"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn period_has_what_was_requested_or_ran_in_it_and_the_caller_may_see() {
    let Fixture { database, server, backend, alice, .. } = start().await;
    server.caller("admin").await.put_workspace("tree", "").await.unwrap();
    let run =
        async |workspace, order| backend.require_approved(refund(workspace, order, 500)).await;
    // Each step has a millisecond of its own, so the order of the ids is known.
    for (time, step, workspace, order) in [
        ("03-31 23:50:00", "approve", "tree", "ran-before"),
        ("03-31 23:51:00", "approve", "tree", "ran-in-1"),
        ("03-31 23:52:00", "approve", "w1", "ran-in-2"),
        ("03-31 23:53:00", "approve", "tree", "ran-after"),
        ("03-31 23:54:00", "approve", "tree", "never-ran"),
        ("03-31 23:55:00", "run", "tree", "ran-before"),
        ("03-31 23:59:59.999999", "use", "tree", "use-before"),
        ("04-01 00:00:00", "use", "tree", "use-at-start"),
        ("04-01 00:00:00", "run", "w1", "ran-in-2"),
        ("04-01 00:01:00", "run", "tree", "ran-in-1"),
        ("04-01 00:02:00", "approve", "tree", "requested-in"),
        ("04-01 00:03:00", "use", "w1", "use-in"),
        ("04-01 00:29:59.999999", "approve", "w1", "requested-last"),
        ("04-01 00:30:00", "run", "tree", "ran-after"),
        ("04-01 00:30:00", "run", "tree", "requested-in"),
        ("04-01 00:30:00", "use", "tree", "use-at-end"),
        ("04-01 00:30:00", "approve", "tree", "requested-at-end"),
    ] {
        set_clock(&database, &format!("2100-{time}")).await;
        match step {
            "approve" => drop(alice.approve(&hold(&backend, workspace, order).await).await),
            "run" => drop(run(workspace, order).await),
            _ => use_budget(&backend, refund(workspace, order, 1)).await,
        }
    }
    let all = ["requested-last", "use-in", "requested-in", "use-at-start", "ran-in-2", "ran-in-1"];
    let since = "2100-04-01";
    let until = "2100-04-01T02:30:00+02:00";
    let list = ["list", "--output", "csv", "--since", since, "--until", until];
    for (subject, more, expected) in [
        ("viewer", &[][..], &all[..]),
        ("viewer", &["--limit", "2"], &all[..2]),
        ("viewer", &["--state", "consumed"], &["requested-in", "ran-in-2", "ran-in-1"]),
        ("tree-approver", &[], &["requested-in", "use-at-start", "ran-in-1"]),
        ("tree-approver", &["--workspace", "w1"], &[]),
    ] {
        let export = Person::of(subject, server.address).runs(&[&list[..], more].concat()).await;
        let note = if expected.is_empty() {
            "no matching approvals in the namespace default\n"
        } else {
            ""
        };
        assert_eq!(export.code, Some(0), "{subject} {more:?}");
        assert_eq!(export.err.as_str(), note, "{subject} {more:?}");
        assert_eq!(orders(&export.out), expected, "{subject} {more:?}");
    }
    let refused = Person::of("backend", server.address).runs(&list).await;
    assert!(refused.code != Some(0) && refused.out.is_empty(), "{refused:?}");

    let time = |text: &str| {
        let seconds = text.parse::<Timestamp>().unwrap().as_second();
        Some(ProtoTimestamp { seconds, nanos: 0 })
    };
    let period = ListApprovalsRequest {
        start_time: time("2100-04-01T00:00:00Z"),
        end_time: time(until),
        budget_uses: BudgetUses::Included.into(),
        ..Default::default()
    };
    for page_size in 1..=5 {
        let mut request = ListApprovalsRequest { page_size, ..period.clone() };
        let mut titles = Vec::new();
        loop {
            let page = alice.list(request.clone()).await.unwrap();
            titles.extend(HistoryRecord::all(&page).iter().map(|record| match record {
                HistoryRecord::Approval(approval) => order(&approval.title),
                HistoryRecord::BudgetUse(used) => order(&used.title),
            }));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        assert_eq!(titles, all, "pages of {page_size}");
    }
    for start_time in [period.end_time, Some(ProtoTimestamp { seconds: i64::MIN, nanos: -1 })] {
        let refused = alice.list(ListApprovalsRequest { start_time, ..period.clone() }).await;
        assert_error(refused, Code::InvalidArgument, "FIELD_INVALID");
    }
}

#[tokio::test]
async fn retention_warning_goes_to_stderr_only_if_the_period_is_affected() {
    let Fixture { database, server, backend, .. } = start().await;
    for (time, order) in [("2100-03-01 12:00:00", "deleted"), ("2100-03-05 12:00:00", "kept")] {
        set_clock(&database, time).await;
        use_budget(&backend, refund("w1", order, 1)).await;
    }

    let day = SignedDuration::from_hours(24);
    database.store().prune_log(&Namespace::default_namespace(), day).await.unwrap();

    let warning =
        "This period is incomplete: retention has deleted records up to 2100-03-01 12:00:00 UTC.\n";
    for (period, expected) in [
        (&[][..], warning),
        (&["--since", "2100-03-01"], warning),
        (&["--since", "2100-03-02"], ""),
    ] {
        let list = [&["list", "--output", "csv"], period].concat();
        let export = Person::of("viewer", server.address).runs(&list).await;
        assert_eq!(export.code, Some(0), "{period:?}");
        assert_eq!(export.err.as_str(), expected, "{period:?}");
        assert_eq!(orders(&export.out), ["kept"]);
    }
}

/// Large contexts make several pages out of a few rows.
#[tokio::test]
#[ignore = "slow"]
async fn export_of_several_pages_is_complete_and_shows_progress_on_a_terminal() {
    let Fixture { server, backend, .. } = start().await;
    for n in 0..20 {
        let amount = [1, 500][n % 2];
        let order = format!("{n}-{}", "x".repeat(60_000));
        backend.ask(refund("w1", &order, amount)).await.unwrap();
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    let viewer = Person::of("viewer", server.address);
    let list = viewer.command(&["list", "--output", "csv"]);
    let mut shell = Command::new("sh");
    shell.args(["-c", r#""$@" > "$0""#]).arg(file.path());
    shell.arg(list.as_std().get_program()).args(list.as_std().get_args());

    let (code, screen) = Terminal::start(shell).ends().await;

    assert_eq!(code, Some(0), "{screen}");
    assert!(screen.matches("rows exported").count() > 1, "{screen}");
    assert!(screen.trim_end().ends_with("rows exported: 20"), "{screen}");
    let rows = rows(&std::fs::read_to_string(&file).unwrap());
    assert!(rows.len() == 20 && rows.is_sorted_by(|newer, older| newer["id"] > older["id"]));
}

#[tokio::test]
async fn json_export_has_all_rows_or_is_not_valid_json() {
    let Fixture { database, server, backend, .. } = start().await;
    fill(&database, 0).await;
    use_budget(&backend, refund("w1", "A-1", 1)).await;
    let viewer = Person::of("viewer", server.address);
    let list = ["list", "--output", "json"];
    let all: Value = serde_json::from_str(&viewer.runs(&list).await.out).unwrap();
    assert_eq!(all["approvals"].as_array().unwrap().len(), 512);
    assert_eq!(all["budgetUses"].as_array().unwrap().len(), 1);
    assert!(all["watchCursor"].is_string() && all["nextPageToken"].is_null());

    // The first page fills the pipe, so the second is requested only after the server has gone.
    let mut command = viewer.command(&list);
    let mut export = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let first_byte = export.stdout.as_mut().unwrap().read_u8().await.unwrap();
    server.drain().await;
    let failed = export.wait_with_output().await.unwrap();
    assert!(!failed.status.success());
    assert!(String::from_utf8_lossy(&failed.stderr).contains("the export is incomplete"));
    let json = [vec![first_byte], failed.stdout].concat();
    assert!(serde_json::from_slice::<Value>(&json).unwrap_err().is_eof());
}
