//! Receipts, and the commands around them.

use std::process::Output;

use approval_client::proto::{ApprovalState, Outcome};
use test_support::{
    documents::recipe,
    edit::Edit,
    evidence::new_key,
    poll::eventually,
    program::Person,
    requests::with_reason,
    samples::{
        budgets::{refund, use_190},
        series::{self, deploy},
    },
    server::{policy_text, run_as_owner},
};
use tokio::process::Command;

use super::{SigningDeployment, one_operation};

fn code_and_output(output: &Output) -> (Option<i32>, String) {
    let text = [&output.stdout[..], &output.stderr[..]].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

impl SigningDeployment {
    async fn verify_receipts_and_audit_erasure(&self, approvals: &[String]) {
        for approval in approvals {
            self.until_signed().await;
            let file = format!("{approval}.json");
            self.run(&["receipt", approval, "--output", &file]).await;
            let (code, text) = code_and_output(&self.verify(&[&file, "--key", &self.key]).await);
            assert_eq!(code, Some(0), "{text}");
        }
        assert_eq!(self.run(&["audit"]).await.status.code(), Some(0));

        for approval in approvals {
            run_as_owner(&self.database.owner_url, &["erase", approval]).await;
        }
        self.until_signed().await;
        let (code, text) = code_and_output(&self.run(&["audit"]).await);
        assert!(code == Some(3) && text.contains("which were erased"), "{text}");
    }
}

#[tokio::test]
#[ignore = "needs Python"]
async fn anybody_can_verify_an_approvals_history_from_its_receipt() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let approval = one_operation(&server, "w1").await;
    one_operation(&server, "w2").await;
    site.until_signed().await;
    drop(server);

    // Without them, a name could be guessed from the hash that stays when it is erased.
    let salts = "SELECT count(DISTINCT e.salt) FROM approval_authority.events AS e";
    assert_eq!(site.database.count(salts).await, 8);

    let (code, text) =
        code_and_output(&site.run(&["receipt", &approval, "--output", "r.json"]).await);
    assert_eq!(code, Some(0));
    assert_eq!(text, "wrote r.json\n");
    // Without the configuration, and so without the database.
    std::fs::remove_file(site.file("approval-authority.toml")).unwrap();
    let check = ["r.json", "--key", &site.key];
    let (code, text) = code_and_output(&site.verify(&check).await);
    assert_eq!(code, Some(0), "{text}");
    for words in [
        "tokens:backend requested delete_workspace in w1 for sam@example.com: because",
        "tokens:alice approved; the quorum was reached: as discussed",
        "tokens:backend consumed the approval",
        "reported that the operation succeeded",
        "not for who used it",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }

    let script = concat!(env!("CARGO_WORKSPACE_DIR"), "examples/check_receipt.py");
    let python = async || {
        let mut python = Command::new("python3");
        python.arg(script).arg(site.file("r.json")).arg(&site.key);
        code_and_output(&python.output().await.unwrap())
    };
    let (code, text) = python().await;
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("tokens:alice: APPROVE as discussed"), "{text}");

    let receipt = std::fs::read_to_string(site.file("r.json")).unwrap();
    let forged = receipt.must_replace("tokens:alice", "tokens:carol");
    std::fs::write(site.file("r.json"), forged).unwrap();
    assert_eq!(code_and_output(&site.verify(&check).await).0, Some(1));
    assert_eq!(python().await.0, Some(1));
}

#[tokio::test]
async fn approval_that_was_given_back_has_a_receipt_and_passes_the_audit() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let approval =
        server.caller("backend").await.require_pending_id("w1", "delete_workspace").await;
    server.caller("alice").await.approve(&approval).await;
    let withdraw = ["withdraw", &approval, "--reason", "not needed"];
    let ran = Person::of("backend", server.address).runs(&withdraw).await;
    assert!(ran.out.starts_with("withdrawn: "), "{ran:?}");
    site.until_signed().await;

    site.run(&["receipt", &approval, "--output", "r.json"]).await;
    let check = site.verify(&["r.json", "--key", &site.key]).await;
    let (code, text) = code_and_output(&check);
    assert_eq!(code, Some(0), "{text}");
    for words in ["tokens:alice approved", "tokens:backend withdrew the request: not needed"] {
        assert!(text.contains(words), "{words}: {text}");
    }
    let (code, text) = code_and_output(&site.run(&["audit"]).await);
    assert_eq!(code, Some(0), "{text}");
}

#[tokio::test]
#[ignore = "slow"]
async fn receipt_names_the_stop_and_the_exceeded_budget() {
    let site = SigningDeployment::new().await;
    let server = site.server_with(&(policy_text() + &recipe("Budgets"))).await;
    let backend = server.caller("backend").await;
    use_190(&backend).await;
    let approval = backend.require_pending(refund("w1", 15.0)).await.id;
    server.caller("alice").await.stop("", "").await.unwrap();
    site.database.until_swept().await;
    site.until_signed().await;

    site.run(&["receipt", &approval, "--output", "r.json"]).await;
    let check = site.verify(&["r.json", "--key", &site.key]).await;
    let (_, text) = code_and_output(&check);
    for words in [
        "not covered by the budget \"small refunds\": 15 requested, 190 of 200 used since",
        "tokens:alice cancelled the request with the stop ",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

/// The same files that the unit tests check in Rust.
#[tokio::test]
#[ignore = "needs Python"]
async fn the_example_in_python_passes_the_vectors() {
    let root = env!("CARGO_WORKSPACE_DIR");
    let vectors = std::fs::read(format!("{root}/examples/receipts.json")).unwrap();
    let vectors: serde_json::Value = serde_json::from_slice(&vectors).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("receipt.json");
    let passkeys = dir.path().join("passkeys.json");
    std::fs::write(&passkeys, vectors["passkeys"].to_string()).unwrap();

    let check = async |with_passkeys: bool| {
        let mut python = Command::new("python3");
        python.arg(format!("{root}/examples/check_receipt.py")).arg(&file);
        python.arg(vectors["key"].as_str().unwrap());
        if with_passkeys {
            python.arg("--passkeys").arg(&passkeys);
        }
        let (code, text) = code_and_output(&python.output().await.unwrap());
        (serde_json::Value::from(code), text)
    };

    for case in
        ["cases", "signed_cases"].iter().flat_map(|key| vectors[*key].as_array().expect(key))
    {
        std::fs::write(&file, case["receipt"].to_string()).unwrap();
        let (code, text) = check(true).await;
        assert_eq!(code, case["exit"], "{}: {text}", case["name"]);
        assert!(text.contains(case["says"].as_str().unwrap_or_default()), "{text}");

        if let Some(other) = case.get("exit_without_passkeys").filter(|other| **other != code) {
            let (code, text) = check(false).await;
            assert!(code == *other && text.contains("the server's claim"), "{text}");
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_key_leaves_old_receipts_valid() {
    let mut site = SigningDeployment::new().await;
    let server = site.server().await;
    let approval = one_operation(&server, "w1").await;
    site.until_signed().await;
    server.stop().await;
    let write = ["receipt", &approval, "--output"];
    assert!(site.run(&[&write[..], &["old.json"]].concat()).await.status.success());
    let old = std::mem::replace(&mut site.key, new_key(site.dir.path()).await);
    assert_eq!(
        site.run(&["audit"]).await.status.code(),
        Some(2),
        "nothing is signed by the new key"
    );

    let _server = site.server().await;
    eventually("the audit passes", async || site.run(&["audit"]).await.status.code() == Some(0))
        .await;
    assert!(site.run(&[&write[..], &["new.json"]].concat()).await.status.success());
    let check = async |file: &str, keys: &[&str]| {
        let keys = keys.iter().flat_map(|key| ["--key", *key]);
        let check: Vec<&str> = [file].into_iter().chain(keys).collect();
        site.verify(&check).await.status.code()
    };
    for (file, keys, code) in [
        ("old.json", &[&*old][..], 0),
        ("old.json", &[&site.key], 2),
        ("old.json", &[&old, &site.key], 0),
        ("new.json", &[&site.key], 0),
        ("new.json", &[&old], 2),
    ] {
        assert_eq!(check(file, keys).await, Some(code), "{file}");
    }
    assert_eq!(site.run(&["audit", "--key", &old]).await.status.code(), Some(2));
}

/// Dana is `tree-approver` and `alice`, and only `alice` is in the required group.
#[tokio::test]
async fn person_with_two_verdicts_counts_once_and_passes_audits_and_erasure() {
    let rules = "
        [actions.launch]
        approvals_required = 3
        approvers_from = ['tokens:approvers']
        [[people]]
        name = 'Dana'
        principals = ['tokens:tree-approver', 'tokens:alice']\n";
    let site = SigningDeployment::new().await;
    let server = site.server_with(&(policy_text() + rules)).await;
    let backend = server.caller("backend").await;

    let approval = backend.require_pending_id("tree", "launch").await;

    for (approver, progress) in [
        ("tree-approver", "1 of 3 approvals"),
        ("alice", "1 of 3 approvals"),
        ("bob", "2 of 3 approvals"),
        ("carol", ""),
    ] {
        let decided = server.caller(approver).await.approve(&approval).await;
        assert_eq!(approval_display::progress(&decided), progress, "{approver}");
    }

    assert_eq!(backend.require("tree", "launch").await.outcome(), Outcome::Approved);
    site.verify_receipts_and_audit_erasure(&[approval]).await;
}

/// The run changes the other requests without reading their contexts and reasons.
#[tokio::test]
async fn requests_that_a_series_has_overtaken_pass_audits_and_erasure() {
    let site = SigningDeployment::new().await;
    let server = site.server_with(&(policy_text() + &recipe(series::HEADING))).await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;

    let mut overtaken = Vec::new();
    for version in [1, 2] {
        overtaken.push(backend.require_pending(deploy("api", version)).await.id);
        backend.ask(with_reason("another reason", deploy("api", version))).await.unwrap();
    }

    alice.approve(&overtaken[1]).await;
    series::execute(&backend, &alice, deploy("api", 3)).await;

    assert_eq!(alice.deny(&overtaken[0]).await.additional_reasons, ["another reason"]);
    assert_eq!(alice.state(&overtaken[1]).await, ApprovalState::Revoked);

    site.database.set_clock_offset("1 day").await;
    site.verify_receipts_and_audit_erasure(&overtaken).await;
}

#[tokio::test]
async fn audit_and_verify_accept_the_revocation_of_a_pending_request() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let held = server.caller("backend").await.require("w1", "delete_workspace").await;
    let held = held.approval.unwrap().id;
    server.caller("alice").await.revoke(&held, "a mistake").await.unwrap();
    site.audit(&site.database.store(), &site.until_signed().await).await.unwrap();
    site.run(&["receipt", &held, "--output", "receipt.json"]).await;
    let verified = site.verify(&["receipt.json", "--key", &site.key]).await;
    let text = String::from_utf8_lossy(&verified.stdout);
    assert!(verified.status.success() && text.contains("tokens:alice revoked"), "{verified:?}");
}
