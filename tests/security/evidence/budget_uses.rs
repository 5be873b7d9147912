//! Receipts, erasure and audits of budget uses.

use approval_client::proto::Outcome;
use approval_evidence::VerifyError;
use test_support::{
    edit::Edit,
    export::rows,
    harness::assert_error,
    program::Person,
    requests::with_key,
    samples::orders::{REFUNDS, refund, use_budget, uses},
    server::policy_text,
};
use tonic::Code;

use super::{SigningDeployment, limits::erase};

const PRIVATE_TEXTS: [&str; 3] = ["A-17", "sam", "arrived broken"];

/// Writes a receipt and checks it. Returns what the check prints.
async fn receipt(site: &SigningDeployment, id: &str, file: &str) -> String {
    let written = site.run(&["receipt", id, "--output", file]).await;
    assert!(written.status.success(), "{written:?}");
    let checked = site.verify(&[file, "--key", &site.key]).await;
    assert!(checked.status.success(), "{checked:?}");
    let mut python = tokio::process::Command::new("python3");
    python.arg(concat!(env!("CARGO_WORKSPACE_DIR"), "examples/check_receipt.py"));
    let example = python.arg(site.file(file)).arg(&site.key).output().await.unwrap();
    assert!(String::from_utf8_lossy(&example.stdout).contains("amount: '20'"), "{example:?}");
    String::from_utf8(checked.stdout).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn erased_use_keeps_its_amount_its_key_and_its_proof() {
    let site = SigningDeployment::new().await;
    let server = site.server_with(&(policy_text() + REFUNDS)).await;
    let backend = server.caller("backend").await;
    let viewer = server.caller("viewer").await;
    let keyed = with_key("key-1", refund("w1", "A-17", 20));
    use_budget(&backend, keyed.clone()).await;
    let used = uses(&viewer).await.remove(0);
    let tree = site.until_signed().await;

    let before = receipt(&site, &used.id, "before.json").await;
    let public = ["budget refunds allowed refund in w1", "amount 20", "key-1", &used.policy_digest];
    assert!(PRIVATE_TEXTS.iter().chain(&public).all(|text| before.contains(text)), "{before}");
    let file = std::fs::read_to_string(site.file("before.json")).unwrap();
    for (old, new) in [("A-17", "A-18"), ("refunds", "rebates")] {
        std::fs::write(site.file("forged.json"), file.must_replace(old, new)).unwrap();
        let checked = site.verify(&["forged.json", "--key", &site.key]).await;
        assert_eq!(checked.status.code(), Some(1), "{checked:?}");
    }

    assert_eq!(erase(&site, &used.id).await, (Some(0), String::new()));
    assert!(erase(&site, &used.id).await.1.contains("already erased"));
    let pattern = format!("{}|{}", PRIVATE_TEXTS.join("|"), used.request_hash);
    for rows in [
        "t::text FROM approval_authority.events",
        "t::text FROM approval_authority.budget_uses",
        "last_run ->> 'title' FROM approval_authority.series",
    ] {
        let left = format!(
            "SELECT count(*) FROM (SELECT {rows} AS t) AS r (row) WHERE r.row ~ '{pattern}'"
        );
        assert_eq!(site.database.count(&left).await, 0, "{rows}");
    }
    let after = receipt(&site, &used.id, "after.json").await;
    assert!(public.iter().all(|text| after.contains(text)), "{after}");
    assert!(after.contains("not in this file") && !after.contains("A-17"), "{after}");
    let counts = site.audit(&site.database.store(), &tree).await.unwrap();
    assert_eq!(counts.verified, 1);
    assert_eq!(counts.erased, 1);
    assert_eq!(uses(&viewer).await[0].amount, "20");
    let export = Person::of("viewer", server.address).runs(&["list", "--output", "csv"]).await;
    assert_ne!(rows(&export.out)[0]["erased_utc"], "");

    assert_error(backend.ask(keyed).await, Code::Aborted, "IDEMPOTENCY_KEY_REUSED");
    use_budget(&backend, refund("w1", "B-1", 20)).await;
    let over = backend.require_outcome(refund("w1", "B-2", 20), Outcome::Pending).await;
    assert_eq!(over.outcome(), Outcome::Pending);

    // Revision 1 is erased, and revision 2 is not.
    let tree = site.until_signed().await;
    let store = site.database.store();
    let owner = site.database.connect().await;
    let save = "CREATE TABLE saved AS SELECT * FROM approval_authority.events";
    owner.batch_execute(save).await.unwrap();
    let columns = "budget_use, note, requester, salt, private_hash, parent_id";
    let restore = format!(
        "UPDATE approval_authority.events AS e SET ({columns}) = (SELECT {columns} FROM saved AS s WHERE s.revision = e.revision)"
    );
    for change in [
        r#"budget_use = budget_use || '{"context": "{\"order\":1}"}'"#,
        r#"budget_use = budget_use || '{"policy_digest": "00"}'"#,
        r#"budget_use = budget_use || '{"request_hash": "0f"}'"#,
        "budget_use = budget_use || jsonb_build_object('id', gen_random_uuid())",
        "note = 'x'",
        "requester = 'x'",
        "salt = sha256('x')",
        "private_hash = sha256('x')",
        "parent_id = 'x'",
    ] {
        for revision in [1, 2] {
            let alter = format!(
                "UPDATE approval_authority.events SET {change} WHERE revision = {revision}"
            );
            owner.batch_execute(&alter).await.unwrap();
            let found = site.audit(&store, &tree).await;
            assert!(matches!(found, Err(VerifyError::Altered(_))), "{alter}: {found:?}");
            owner.batch_execute(&restore).await.unwrap();
        }
    }
    site.audit(&store, &tree).await.unwrap();
    let pretend = "UPDATE approval_authority.events SET budget_use = budget_use || jsonb_build_object('erase_time', now()) WHERE revision = 2";
    owner.batch_execute(pretend).await.unwrap();
    assert!(matches!(site.audit(&store, &tree).await, Err(VerifyError::Altered(_))));
}

#[tokio::test]
#[ignore = "slow"]
async fn audit_reports_a_use_that_the_services_login_has_forged() {
    let site = SigningDeployment::new().await;
    let policy = policy_text() + &REFUNDS.add_key("actions.refund.confirm", "login");
    std::fs::write(site.file("policy.toml"), &policy).unwrap();
    let server = site.server_with(&policy).await;
    use_budget(&server.caller("backend").await, refund("w1", "A-17", 20)).await;
    let audit = async |arguments: &[&str]| {
        site.until_signed().await;
        let output = site.run(&[&["audit"], arguments].concat()).await;
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    assert_eq!(audit(&[]).await.0, 0);
    let thief = test_support::database::connect(&site.database.url).await;
    let forge = async |revision: u32, change: &str| {
        let insert = format!(
            "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, actor, budget_use, event_time, batch_id)
            SELECT namespace, {revision}, type, workspace_id, actor, budget_use || jsonb_build_object('id', gen_random_uuid(), {change}),
                event_time, gen_random_uuid()
            FROM approval_authority.events WHERE namespace = 'default' AND revision = 1"
        );
        thief.batch_execute(&insert).await.unwrap();
        // The signer learns of new events from the server's own writes.
        server.caller("backend").await.require(&format!("w{revision}"), "delete_workspace").await;
    };
    let exempted = ["--signed-since", "refund=2100-01-01"];

    forge(2, "'budget', 'invented'").await;
    let (code, text) = audit(&[]).await;
    assert!(code == 1 && text.contains("unknown budget: revision 2"), "{text}");
    assert!(text.contains("--signed-since") && !text.contains("altered"), "{text}");
    assert_eq!(audit(&exempted).await.0, 3, "the event has no leaf");

    forge(4, "'action', 'harmless'").await;
    let (code, text) = audit(&exempted).await;
    assert!(code == 1 && text.contains("altered: the request_hash of budget use"), "{text}");
}
