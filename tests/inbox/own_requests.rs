//! Nobody approves a request for their own address, with any kind of token and at any entrance.

use approval_client::proto::{Approval, ApprovalState, Decision, Eligibility};
use futures_util::future::join_all;
use reqwest::{StatusCode, header};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use test_support::{
    database::Database,
    edit::Edit,
    harness::Caller,
    issuer::encoded,
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::{Reader, client, cookie, text},
    requests::{delete_workspace, for_person},
    server::policy_text,
};

const LISTED: &str = "
[[people]]
name = 'carol'
principals = ['corp:00u2']
aliases = ['carol@corp.example']
";

/// A subject and its holder's address. One is opaque, one is listed, and one is the address.
const HOLDERS: [(&str, &str); 3] = [
    ("00u1", "alice@corp.example"),
    ("00u2", "carol@corp.example"),
    ("max@corp.example", "max@corp.example"),
];

#[derive(Clone, Copy, Debug)]
struct Settings {
    subject_claim: &'static str,
    has_alias_claim: bool,
    userinfo: Userinfo,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Userinfo {
    NoEndpoint,
    WithoutAddress,
    WithAddress,
}

/// A server with some settings, and a request for somebody who holds none of the tokens.
struct Scene {
    site: OidcInbox,
    settings: Settings,
    others_request: String,
}

/// Each combination of the claims with names. Users choose their `preferred_username`.
fn name_claims(address: &str) -> Vec<Value> {
    let mut all = Vec::new();
    for email in [None, Some(address)] {
        for upn in [None, Some(address)] {
            for username in [None, Some(address), Some("zorro")] {
                all.push(json!({ "email": email, "upn": upn, "preferred_username": username }));
            }
        }
    }
    all
}

impl Scene {
    async fn start(settings: Settings) -> Self {
        let configure = |config: String| {
            let config = config.add_key("auth.jwt.corp.subject_claim", settings.subject_claim);
            if settings.has_alias_claim {
                config.add_key("auth.jwt.corp.alias_claim", "email")
            } else {
                config
            }
        };
        let policy = policy_text() + APPROVERS + LISTED;
        let site = OidcInbox::start(Database::new().await, &policy, configure).await;

        let call = for_person("kim@corp.example", delete_workspace("kim"));
        let others_request = site.backend.require_pending(call).await.id;
        Self { site, settings, others_request }
    }

    async fn check_holder(&self, subject: &str, address: &str) {
        let Settings { subject_claim, has_alias_claim, userinfo } = self.settings;
        let own = self.site.backend.require_pending(for_person(address, delete_workspace(subject)));
        let own = own.await;

        for mut claims in name_claims(address) {
            let has_address = claims.as_object().unwrap().values().any(|name| name == address);
            let token_suffices = if has_alias_claim {
                claims["email"] == address
            } else {
                has_address || subject != "00u1"
            };

            claims["groups"] = json!(["approvers"]);
            claims["sub"] = json!("pairwise");
            claims[subject_claim] = json!(subject);
            *self.site.provider.userinfo.lock() = match userinfo {
                Userinfo::NoEndpoint => Value::Null,
                Userinfo::WithoutAddress => json!({ "sub": claims["sub"] }),
                Userinfo::WithAddress => json!({ "sub": claims["sub"], "email": address }),
            };

            let case = format!("{:?} {claims}", self.settings);
            let page_suffices = token_suffices || userinfo == Userinfo::WithAddress;
            assert_eq!(self.try_page(subject, &claims, &own).await, page_suffices, "page: {case}");

            let (token, has_warning) = self.log_in_terminal(&claims).await;
            assert_eq!(has_warning, !token_suffices, "login: {case}");
            assert_eq!(self.try_api(&token, &own).await, token_suffices, "terminal: {case}");

            let token = self.site.provider.api_token(claims);
            assert_eq!(self.try_api(&token, &own).await, token_suffices, "API: {case}");

            assert_eq!(self.site.backend.state(&own.id).await, ApprovalState::Pending, "{case}");
        }
    }

    /// Posts an approval of `own`. Returns whether the page offers to approve the other request.
    async fn try_page(&self, subject: &str, claims: &Value, own: &Approval) -> bool {
        let reader = Reader::with_claims(&self.site, subject, claims).await;
        let form = format!("decision=approve&approval={}+{}", own.id, own.request_hash);

        let (_, page) = reader.send(reader.client.post(self.site.url("/decide")).body(form)).await;

        assert!(page.contains("was not recorded") && !page.contains("Approve once"), "{page}");
        reader.read(&format!("/approvals/{}", self.others_request)).await.contains("Approve once")
    }

    /// Like [`Self::try_page`], with a bearer token.
    async fn try_api(&self, token: &str, own: &Approval) -> bool {
        let caller = Caller::with_token(self.site.process.address, token).await;

        let refusal = caller.decide(&own.id, Decision::Approve).await.unwrap_err();

        assert_eq!(refusal.code(), tonic::Code::PermissionDenied, "{refusal:?}");
        let other = caller.get(&self.others_request).await.unwrap();
        other.reader_view.unwrap().approve() == Eligibility::Allowed
    }

    /// The steps of `approvalctl login`. Returns the token, and whether a warning came with it.
    async fn log_in_terminal(&self, claims: &Value) -> (String, bool) {
        *self.site.provider.forged.lock() = claims.clone();
        let client = client();
        let get = async |url: &str, cookie: &str| {
            client.get(url).header(header::COOKIE, cookie).send().await.unwrap()
        };
        let challenge = encoded(Sha256::digest("verifier"));

        let started =
            get(&self.site.url(&format!("/terminal?port=9&challenge={challenge}")), "").await;
        let back = get(&format!("{}&name=any", text(&started, &header::LOCATION)), "").await;
        let page = get(text(&back, &header::LOCATION), &cookie(&started)).await;
        let page = page.text().await.unwrap();
        let (code, _) = page.split_once("/?code=").unwrap().1.split_once('"').unwrap();

        let form = format!("code={code}&verifier=verifier");
        let response = client.post(self.site.url("/token")).body(form).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let has_warning = response.headers().contains_key("approval-warning");
        (response.text().await.unwrap(), has_warning)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nobody_approves_a_request_for_their_own_address() {
    for subject_claim in ["sub", "oid"] {
        for has_alias_claim in [false, true] {
            let all = [Userinfo::NoEndpoint, Userinfo::WithoutAddress, Userinfo::WithAddress];
            join_all(all.map(async |userinfo| {
                let scene =
                    Scene::start(Settings { subject_claim, has_alias_claim, userinfo }).await;
                for (subject, address) in HOLDERS {
                    scene.check_holder(subject, address).await;
                }
            }))
            .await;
        }
    }
}
