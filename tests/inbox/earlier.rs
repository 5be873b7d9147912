//! What the page, the terminal and messages say about the past: earlier requests, and erasure.

use approval_api::names::Namespace;
use approval_client::proto::OperationResult;
use serde_json::json;
use test_support::{
    export::rows,
    harness::{request, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    samples::{reviews, series::execute},
};

use super::{parameters::show, recipes::with_chat};

/// The page of an approval, and the output of `show`.
pub(super) async fn views(site: &OidcInbox, id: &str) -> [String; 2] {
    let alice = Reader::new(site, "alice", &["approvers"]).await;
    [alice.read(&format!("/approvals/{id}")).await, show(site, &[id]).await]
}

#[tokio::test]
async fn lists_tell_a_lifted_denial_from_one_that_stands() {
    let site = OidcInbox::new().await;
    let bob = site.process.caller("bob").await;
    let denied = bob.deny(&site.request("w1", "delete_workspace").await).await;
    let browser = Reader::new(&site, "alice", &["approvers"]).await;
    let terminal = Person::of("alice", site.process.address);
    for is_lifted in [false, true] {
        let list = terminal.runs(&["list", "--state", "denied"]).await.out;
        assert_eq!(list.contains("lifted by tokens:bob"), is_lifted, "{list}");
        assert_eq!(browser.read("/history").await.contains("lifted"), is_lifted);
        bob.lift(&denied.id).await.unwrap();
    }
}

#[tokio::test]
async fn page_and_terminal_say_that_a_program_decided() {
    let site = OidcInbox::with_policy(&reviews::tables_for_stranger()).await;
    let backend = site.process.caller("backend").await;
    let program = site.process.caller("stranger").await;
    let approved = backend.obtain_approval(&program, reviews::staging("w1", "a")).await;
    let denied = backend.require_pending(reviews::staging("w2", "a")).await.id;
    program.deny(&denied).await;

    for id in [approved, denied] {
        for view in views(&site, &id).await {
            assert!(view.contains("program stranger"), "{view}");
        }
    }
    let history = Reader::new(&site, "alice", &["approvers"]).await.read("/history").await;
    assert!(history.contains("program stranger"), "{history}");
}

#[tokio::test]
async fn only_a_waived_cooldown_reads_as_a_request_for_a_change() {
    let rules = r#"
        [actions.run]
        deny_cooldown = '0s'
"#;
    let site = OidcInbox::with_policy(rules).await;
    let bob = site.process.caller("bob").await;
    let denied = bob.deny(&site.request("w1", "run").await).await;
    let asked = bob.ask_for_change(&site.request("w1", "delete_workspace").await, "why?").await;
    for (approval, expected) in [(denied, false), (asked, true)] {
        for view in views(&site, &approval.id).await {
            assert_eq!(view.to_lowercase().contains("change requested"), expected, "{view}");
        }
    }
}

#[tokio::test]
async fn only_open_requests_have_a_severity() {
    let rules = r#"
        [actions.wipe]
        severity = 'high'
"#;
    let site = OidcInbox::with_policy(rules).await;
    let call = request_with("w1", "wipe", json!({}));
    let used = execute(&site.backend, &site.process.caller("bob").await, call.clone()).await;
    for view in views(&site, &used).await {
        check(&view.to_lowercase(), &[], &["high severity"]);
    }
    for view in views(&site, &site.backend.require_pending(call).await.id).await {
        check(&view.to_lowercase(), &["high severity"], &[]);
    }
}

#[tokio::test]
async fn line_that_the_requester_calls_unchanged_is_shown_with_a_warning() {
    let rules = r#"
        [actions.edit]
        diff = ['before', 'after']
"#;
    let site = OidcInbox::with_policy(rules).await;
    let edit = |before: &str, after: &str| {
        request_with("w1", "edit", json!({ "before": before, "after": after }))
    };
    execute(&site.backend, &site.process.caller("bob").await, edit("a\nb", "a\nc")).await;

    let claimed = format!("a\n{0}open the vault\n{0}c", "# a comment\n".repeat(10));
    let held = site.backend.require_pending(edit(&claimed, &format!("{claimed}\nd"))).await.id;

    for view in views(&site, &held).await {
        let shown =
            ["differs from the last approved", "open the vault", "Compared with", "open the vault"];
        check(&view, &shown, &["unchanged lines"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn repeated_operation_has_a_warning_with_the_result_everywhere() {
    for series in ["", "series_key = []"] {
        let rules = format!(
            r#"
            [actions.pay]
            {series}
"#
        );
        let (site, mut chat, _endpoint) = with_chat(&rules, "REQUESTED").await;
        let pay = request_with("w1", "pay", json!({ "invoice": 7 }));
        let approval_id = site.backend.require_pending(pay.clone()).await.id;
        check(&chat.next().await.json().to_string(), &["Pay in w1"], &["already ran"]);
        site.process.caller("bob").await.approve(&approval_id).await;
        check(&chat.next().await.json().to_string(), &["Approved: Pay in w1"], &[]);
        site.ask(pay.clone()).await;
        site.backend
            .report(&approval_id, OperationResult::Failed, "the bank is closed")
            .await
            .unwrap();

        let again = site.backend.require_pending(pay).await.id;
        let [page, terminal] = views(&site, &again).await;
        for view in [page, terminal, chat.next().await.json()["text"].to_string()] {
            check(&view, &["This operation already ran at", " and failed."], &[]);
            assert_eq!(view.matches("already ran").count(), 1, "{view}");
        }
        for view in views(&site, &approval_id).await {
            check(&view.to_lowercase(), &["failed", "the bank is closed"], &[]);
        }
    }
}

#[tokio::test]
async fn title_of_a_results_message_has_the_result() {
    let (site, mut chat, _endpoint) = with_chat("[actions.pay]", "RESULT_REPORTED").await;
    let used = site.request("w1", "pay").await;
    site.process.caller("bob").await.approve(&used).await;
    site.backend.require_approved(request("w1", "pay")).await;
    site.backend.report(&used, OperationResult::Failed, "the bank is closed").await.unwrap();
    check(&chat.next().await.json().to_string(), &["Failed: Pay in w1"], &["Result reported"]);
}

#[tokio::test]
async fn erased_approval_says_so_and_shows_no_placeholders() {
    let site = OidcInbox::with_policy("[actions.pay]").await;
    let pay = request_with("w1", "pay", json!({ "invoice": 7 }));
    let used = site.backend.require_pending(pay.clone()).await.id;
    site.process.caller("bob").await.approve(&used).await;
    site.ask(pay).await;
    let owner = site.database.owners_store();
    let namespace = Namespace::default_namespace();
    let erased = owner.erase(&namespace, used.parse().unwrap()).await;
    assert_eq!(erased.unwrap(), Ok(()));

    let misleading = ["no parameters", "No reason", "erased:", "<bdi>1</bdi>", &"0".repeat(64)];
    for view in views(&site, &used).await {
        check(&view, &["were erased at"], &misleading);
        check(&view, &["someone (erased)"], &[]);
    }
    let viewer = Person::of("viewer", site.process.address);
    let row = rows(&viewer.runs(&["list", "--output", "csv"]).await.out).remove(0);
    assert!(row["context"].is_empty() && !row["erased_utc"].is_empty(), "{row:?}");
}

#[tokio::test]
async fn operation_that_already_ran_is_not_compared_with_another() {
    let site = OidcInbox::with_policy("[actions.pay]").await;
    let pay = |order: u32| request_with("w1", "pay", json!({ "order": order }));
    let bob = site.process.caller("bob").await;
    for order in [1, 2] {
        execute(&site.backend, &bob, pay(order)).await;
    }
    for view in views(&site, &site.backend.require_pending(pay(1)).await.id).await {
        check(&view, &["already ran"], &["Compared with"]);
    }
}
