//! The policy and the configuration for each kind of work, at a size.

use std::sync::LazyLock;

use approval_evidence::note::PrivateKey;
use aws_lc_rs::{
    rand::SystemRandom,
    rsa::KeySize,
    signature::{KeyPair, RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde_json::json;

use crate::{ROUNDS, Work, bench::Deployment};

const CONFIG: &str = r#"
[proxy]
on_behalf_of = "header:x-user"
[auth.jwt.corp]
issuer = "https://login.example.com"
audience = "approvals"
jwks = "jwks.json"
groups_claim = "groups"
"#;

const EVIDENCE_AND_ENDPOINT: &str = r#"
[evidence]
key_file = "evidence.key"
[[notify]]
name = "audit"
kind = "webhook"
url_file = "webhook-url"
keys_file = "webhook-keys"
events = ["DENIED"]
namespaces = ["*"]
"#;

static ISSUER_KEY: LazyLock<RsaKeyPair> =
    LazyLock::new(|| RsaKeyPair::generate(KeySize::Rsa2048).unwrap());

/// `port` is that of the inbox page, if the work needs one.
pub fn deployment(work: Work, size: usize, port: u16) -> Deployment {
    let policy = match work {
        Work::CheckDuringStop | Work::Cycle | Work::Inbox => people(size),
        Work::KnownPerson => people(size) + "[actions.deploy]\nrequire_known_person = true\n",
        Work::CheckWithToken | Work::CheckWithGroups => bindings(size),
        Work::CheckWithJwt => bindings(2),
        Work::CheckAmongRoutes | Work::ToolAmongTools => routes(size) + &tools(size / 2),
        Work::Join => approvers(size),
        Work::PolicyCheck => approvers(size) + &repeat(50, |n| format!("[actions.action-{n}]\n")),
        Work::Budget => repeat(ROUNDS + 1, budget),
        Work::Memory => people(size) + &bindings(size),
        Work::HeldCheck | Work::UngatedCall => String::new(),
        Work::IdleWithEmptyLogs | Work::Idle | Work::Writes => String::new(),
    };
    let config = match work {
        Work::Inbox => &format!(
            "[inbox]\nlisten = \"127.0.0.1:{port}\"\npublic_url = \"http://127.0.0.1:{port}\"\n\
             login = \"corp\"\nclient_id = \"approvals\"\n"
        ),
        Work::IdleWithEmptyLogs | Work::Idle | Work::Writes => EVIDENCE_AND_ENDPOINT,
        _ => "",
    };
    let public = ISSUER_KEY.public_key();
    let [n, e] = [public.modulus().big_endian_without_leading_zero(), &[1, 0, 1]]
        .map(|number| URL_SAFE_NO_PAD.encode(number));
    let files = vec![
        ("jwks.json", json!({"keys": [{"kty": "RSA", "n": n, "e": e}]}).to_string()),
        ("evidence.key", PrivateKey::new("bench", &[7; 32]).unwrap().1),
        ("webhook-url", "http://127.0.0.1:1/never-called".to_owned()),
        ("webhook-keys", format!("whsec_{}", "A".repeat(32))),
    ];
    let policy = policy + &Deployment::default().policy;
    Deployment { policy, config: format!("{CONFIG}{config}"), files }
}

/// A token of the issuer whose holder is in the last groups of [`bindings`].
pub fn jwt(groups: usize) -> String {
    let groups: Vec<String> = (0..groups).map(|n| format!("team-{n}")).collect();
    let claims = json!({
        "iss": "https://login.example.com", "aud": "approvals", "sub": "proxy", "groups": groups,
        "exp": Timestamp::now().as_second() + 3_600,
    });
    let parts = [json!({"alg": "RS256"}), claims];
    let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let mut signature = vec![0; ISSUER_KEY.public_modulus_len()];
    ISSUER_KEY
        .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature)
        .unwrap();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn repeat(count: usize, table: impl Fn(usize) -> String) -> String {
    (0..count).map(table).collect()
}

fn people(count: usize) -> String {
    repeat(count, |n| {
        format!(
            "[[people]]\nname = \"Person {n}\"\nprincipals = [\"corp:00u{n}\", \"tokens:cli-{n}\"]\n\
             aliases = [\"user{n}@corp.example\"]\n"
        )
    })
}

/// Bindings in descending order, so that a scan finds the callers' bindings last.
fn bindings(count: usize) -> String {
    repeat(count, |n| {
        let n = count - 1 - n;
        format!(
            "[[bindings]]\nrole = \"requester\"\nprincipals = [\"corp:service-{n}\"]\n\
             groups = [\"corp:team-{n}\"]\nworkspaces = [\"w{n}\"]\n"
        )
    })
}

fn approvers(count: usize) -> String {
    let names = repeat(count, |n| format!("\"corp:approver-{n}\", "));
    format!(
        "[[bindings]]\nrole = \"approver\"\nprincipals = [{names}]\nworkspaces = [\"*\"]\nactions = [\"*\"]\n"
    )
}

/// As in a real API, many routes share their beginning, and a few their last literal segment.
fn routes(count: usize) -> String {
    repeat(count, |n| {
        let (method, rule) = match n % 4 {
            0 => ("GET", "allow = true"),
            other => (["DELETE", "PUT", "POST"][other - 1], "action = \"delete_workspace\""),
        };
        let resource = n / 4;
        format!(
            "[[backends.api.routes]]\nrequest = \"{method} /workspaces/{{workspace_id}}/resource-{resource}/{{id}}\"\n{rule}\n"
        )
    })
}

fn tools(count: usize) -> String {
    let gated = repeat(count - 1, |n| {
        format!(
            "[[backends.api.tools]]\ntool = \"delete_{n}\"\naction = \"delete_workspace\"\nworkspace_id = \"arguments:/id\"\n"
        )
    });
    gated
        + "[backends.api.mcp]\npath = \"/mcp\"\n[[backends.api.tools]]\ntool = \"read_file\"\nallow = true\n"
}

/// Each round has a budget of its own, so that all begin with the same number of uses.
fn budget(round: usize) -> String {
    format!(
        "[actions.refund-{round}]\nfields = {{ n = \"number\" }}\n\
         [[actions.refund-{round}.cases]]\nwhen = \"context.n >= 0\"\nallow = true\n\
         budget = {{ name = \"refund-{round}\", sum = \"n\", max_sum = 1000000000, window = \"24h\" }}\n"
    )
}
