//! Receipts and audits of decisions that a passkey has signed.

use std::{fs, process::Output};

use approval_client::proto::Outcome;
use approval_evidence::{
    checkpoint::{Checkpoint, InclusionProof},
    leaf::Texts,
    note::PrivateKey,
    receipt::Receipt,
    tree::Frontier,
};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use test_support::{
    browser::Browser,
    database::{Database, connect},
    edit::Edit,
    evidence::{config_with_key_in, new_key},
    poll::eventually,
    program::approvalctl,
};
use tokio::process::Command;

use super::PasskeyInbox;

/// A site with `[evidence]`, the directory of its key, and the public key.
pub(super) async fn site_with_evidence() -> (PasskeyInbox, TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let key = new_key(dir.path()).await;
    let config = config_with_key_in(dir.path());
    (PasskeyInbox::start(Database::new().await, &config).await, dir, key)
}

fn result(output: Output) -> (i32, String) {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

impl PasskeyInbox {
    async fn approve(&self, phone: &mut Browser, id: &str) {
        phone.open(&self.url(&format!("/approvals/{id}"))).await;
        phone.run("await page.getByText('Add a note').click()").await;
        // The passkey must sign the masked note, or no receipt would verify.
        let note = "the backup\\nis fine, DB_PASS=hunter2";
        phone.run(&format!("await page.getByLabel('not a condition').fill('{note}')")).await;
        phone.press("button", "Approve once").await;
        phone.see("You approved").await;
    }

    async fn until_signed(&self) {
        let newer = "events WHERE revision > (SELECT coalesce(max(signed_size), 0) FROM approval_authority.trees)";
        eventually("the events are signed", async || self.count(newer).await == 0).await;
    }

    pub(super) async fn audit(&self, more: &[&str]) -> (i32, String) {
        self.until_signed().await;
        result(self.run_as(&self.database.url, &[&["audit"][..], more].concat()).await)
    }
}

/// Rewrites the private parts of a receipt and signs it again, as the server's operator could.
fn forge(receipt: &str, key: &PrivateKey, (from, to): (&str, &str)) -> String {
    let receipt: Value = serde_json::from_str(receipt).unwrap();
    let events = receipt["events"].as_array().unwrap();
    let mut private_parts = events.iter().filter_map(|event| event["private"].as_str());
    assert!(private_parts.any(|part| part.contains(from)), "no event has {from:?}");
    let texts = events.iter().map(|event| {
        let old = event["private"].as_str().unwrap();
        let private = old.replace(from, to);
        let private_hash: [u8; 32] = Sha256::digest(&private).into();
        let leaf = event["leaf"].as_str().unwrap();
        let leaf = leaf.must_replace(&hex::encode(Sha256::digest(old)), &hex::encode(private_hash));
        Texts { leaf, private: Some(private), private_hash }
    });
    let texts: Vec<Texts> = texts.collect();
    let mut tree = Frontier::default();
    let tiles = tree.append(texts.iter().map(Texts::hash));
    let proof = InclusionProof::parse(events[0]["proof"].as_str().unwrap()).unwrap();
    let origin = Checkpoint::of_note(&proof.checkpoint).unwrap().origin;
    let size = tree.size();
    let checkpoint = key.sign(&Checkpoint { origin, size, root: tree.root() }.to_string());
    let proofs = (0..size).map(|index| {
        let path = tiles.proof(index, size).unwrap();
        InclusionProof { index, path, checkpoint: checkpoint.clone() }
    });
    Receipt::new(texts.into_iter().zip(proofs)).text().unwrap()
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn receipt_proves_a_quorum_without_trusting_the_server() {
    let (site, dir, key) = site_with_evidence().await;
    let mut maria = site.phone_of("maria").await;
    let mut noor = site.phone_of("noor").await;
    let id = site.request("w1", "drop_cluster").await;
    let other = site.request("w2", "drop_cluster").await;
    maria.open(&site.url(&format!("/review?approval={other}&approval={id}"))).await;
    maria.press("button", "Approve all 2").await;
    maria.see("2 of 2 decisions recorded").await;
    site.approve(&mut noor, &id).await;
    assert_eq!(noor.text().await.matches("signed with a passkey").count(), 2);
    noor.see("DB_PASS=***").await;
    assert_eq!(site.backend.require("w1", "drop_cluster").await.outcome(), Outcome::Approved);
    site.until_signed().await;
    let file = |name: &str| format!("{}/{name}", dir.path().display());
    site.run(&["receipt", &id, "--output", &file("receipt.json")]).await;
    site.run(&["passkeys", "remove", "noor"]).await;
    let passkeys = site.run(&["passkeys", "list", "--export"]).await;
    site.process.stop().await;

    let receipt = fs::read_to_string(file("receipt.json")).unwrap();
    assert!(!receipt.contains(&other), "it discloses the other decision of the prompt");
    let check = async |receipt: &str, passkeys: Option<&str>, code: i32, words: &str| {
        fs::write(file("checked.json"), receipt).unwrap();
        let mut python = Command::new("python3");
        let mut ctl = approvalctl();
        python.arg(concat!(env!("CARGO_WORKSPACE_DIR"), "examples/check_receipt.py"));
        python.arg(file("checked.json")).arg(&key);
        ctl.arg("verify").arg(file("checked.json")).arg("--key").arg(&key);
        for mut verifier in [python, ctl] {
            if let Some(passkeys) = passkeys {
                fs::write(file("passkeys.json"), passkeys).unwrap();
                verifier.arg("--passkeys").arg(file("passkeys.json"));
            }
            let (exit, text) = result(verifier.output().await.unwrap());
            assert!(exit == code && text.contains(words), "{words}: {exit} {text}");
        }
    };
    let trusted = Some(passkeys.as_str());
    check(&receipt, trusted, 0, "approval signed with maria's passkey").await;
    check(&receipt, trusted, 0, "; it was removed at").await;
    check(&receipt, None, 0, "that it is noor's is the server's claim").await;

    let log_key = fs::read_to_string(file("evidence.key")).unwrap();
    let log_key = PrivateKey::parse(log_key.trim()).unwrap();
    let listed: Value = serde_json::from_str(&passkeys).unwrap();
    let of = |index: usize, field: &str| listed["passkeys"][index][field].as_str().unwrap();
    for (change, words) in [
        ((r#""context":"{"#, r#""context":"{\"all\":true,"#), "is for another operation"),
        ((r#""decision":"APPROVE""#, r#""decision":"DENY""#), "is for another decision"),
        ((r#""approver":"passkeys:maria""#, r#""approver":"passkeys:sam""#), "another person"),
        ((of(0, "public_key"), of(1, "public_key")), "is invalid"),
        ((of(0, "id"), of(1, "id")), "is not from the passkey"),
    ] {
        check(&forge(&receipt, &log_key, change), trusted, 1, words).await;
    }
}

/// Approves a pending request with the service's login. `verdicts` is an SQL expression.
async fn forge_approval(site: &PasskeyInbox, id: &str, verdicts: &str) {
    let forgery = format!(
        "SELECT FROM approval_authority.log_locks FOR UPDATE;
        INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, decide_time, event_time, batch_id)
        SELECT a.namespace, (SELECT max(revision) + 1 FROM approval_authority.events), 'APPROVED', a.workspace_id, a.id, 2,
            'APPROVED', {verdicts}, now() + interval '1 minute', now(), now(), gen_random_uuid()
        FROM approval_authority.approvals AS a WHERE a.id = '{id}';
        UPDATE approval_authority.approvals
        SET state = 'APPROVED', version = 2, verdicts = {verdicts}, decide_time = now(), escalate_time = NULL,
            expire_time = now() + interval '1 minute'
        WHERE id = '{id}'"
    );
    connect(&site.database.url).await.batch_execute(&forgery).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn audit_reports_verdicts_forged_with_the_database_password() {
    let (site, dir, _) = site_with_evidence().await;
    let mut maria = site.phone_of("maria").await;
    let erased = site.request("w1", "drop_database").await;
    let signed = site.request("w2", "drop_database").await;
    for id in [&erased, &signed, &site.request("w3", "delete_workspace").await] {
        site.approve(&mut maria, id).await;
    }
    let (code, text) = site.audit(&[]).await;
    let counts = "verdicts signed with a passkey: 2; verdicts without a signature: 1";
    assert!(code == 0 && text.contains(counts), "{text}");

    // The auditor's list replaces the keys in the database.
    let exported = site.run(&["passkeys", "list", "--export"]).await;
    let mut empty: Value = serde_json::from_str(&exported).unwrap();
    empty["passkeys"] = Value::Array(Vec::new());
    let file = format!("{}/passkeys.json", dir.path().display());
    for (list, expected, words) in [
        (exported.clone(), 0, counts),
        (empty.to_string(), 1, "is not in the list of passkeys"),
        (exported.must_replace("passkeys:maria", "passkeys:noor"), 1, "is from a passkey of"),
        ("{}".to_owned(), 2, "is not from `passkeys list --export`"),
    ] {
        fs::write(&file, list).unwrap();
        let (code, text) = site.audit(&["--passkeys", &file]).await;
        assert!(code == expected && text.contains(words), "{words}: {code} {text}");
    }

    site.backend.require("w1", "drop_database").await;
    site.until_signed().await;
    site.run(&["erase", &erased]).await;
    for (table, column) in [("events", "approval_id"), ("approvals", "id")] {
        let left = format!("{table} WHERE {column} = '{erased}' AND verdicts::text ~ 'passkey'");
        assert_eq!(site.count(&left).await, 0);
    }
    let (code, text) = site.audit(&[]).await;
    assert!(code == 3 && text.contains("signed with a passkey: 1"), "{text}");

    let unsigned = |approver: &str| {
        format!(
            "jsonb_build_array(jsonb_build_object('approver', '{approver}', 'decision', 'APPROVE', 'reason', '', 'time', '2020-01-01T00:00:00Z'))"
        )
    };
    let copied = format!(
        "(SELECT s.verdicts FROM approval_authority.approvals AS s WHERE s.id = '{signed}')"
    );
    let mut expected = Vec::new();
    for (workspace, verdicts, why) in [
        ("w4", unsigned("passkeys:maria"), "the verdict of passkeys:maria lacks the signature"),
        ("w5", unsigned("tokens:alice"), "the verdict of tokens:alice lacks the signature"),
        ("w6", copied, "the signature of passkeys:maria is for another request"),
    ] {
        let id = site.request(workspace, "drop_database").await;
        forge_approval(&site, &id, &verdicts).await;
        expected.push(format!("approval {id}: {why}"));
    }
    // The forged verdicts' own times are older than this date.
    let (code, text) = site.audit(&["--signed-since", "2021-01-01"]).await;
    assert!(code == 1 && expected.iter().all(|line| text.contains(line)), "{text}");
    let (code, text) = site.audit(&["--signed-since", "drop_database=2999-01-01"]).await;
    assert!(code == 1 && text.contains(&expected[2]) && !text.contains("lacks"), "{text}");
}
