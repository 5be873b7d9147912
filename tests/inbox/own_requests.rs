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

/// A second address, which no backend uses.
const TENANT_ADDRESS: &str = "e12345@tenant.example";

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

/// The claims of ID tokens that leave their holder's address to the userinfo.
fn other_name_claims() -> [Value; 5] {
    [
        json!({ "email": null }),
        json!({ "email": TENANT_ADDRESS }),
        json!({ "email": null, "upn": TENANT_ADDRESS }),
        json!({ "email": null, "preferred_username": TENANT_ADDRESS }),
        json!({ "email": null, "preferred_username": "e777" }),
    ]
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

    async fn request_for(&self, person: &str) -> Approval {
        self.site.backend.require_pending(for_person(person, delete_workspace(person))).await
    }

    /// Adds the groups and the subject of an approver.
    fn identify(&self, mut claims: Value, subject: &str) -> Value {
        claims["groups"] = json!(["approvers"]);
        claims["sub"] = json!("pairwise");
        claims[self.settings.subject_claim] = json!(subject);
        claims
    }

    async fn check_holder(&self, subject: &str, address: &str) {
        let Settings { has_alias_claim, userinfo, .. } = self.settings;
        let own = [self.request_for(address).await];

        for claims in name_claims(address) {
            let has_address = claims.as_object().unwrap().values().any(|name| name == address);
            let token_suffices = if has_alias_claim {
                claims["email"] == address
            } else {
                has_address || subject != "00u1"
            };

            let claims = self.identify(claims, subject);
            *self.site.provider.userinfo.lock() = match userinfo {
                Userinfo::NoEndpoint => Value::Null,
                Userinfo::WithoutAddress => json!({ "sub": claims["sub"] }),
                Userinfo::WithAddress => json!({ "sub": claims["sub"], "email": address }),
            };

            let case = format!("{:?} {claims}", self.settings);
            let page_suffices = token_suffices || userinfo == Userinfo::WithAddress;
            assert_eq!(self.try_page(subject, &claims, &own).await, page_suffices, "page: {case}");

            let login = self.log_in_terminal(&claims).await;
            let approves_by_name = !has_alias_claim && claims["preferred_username"] == "zorro";
            let is_refused = page_suffices && !token_suffices && approves_by_name;
            assert_eq!(login.is_err(), is_refused, "login: {case}");
            if let Ok((token, has_warning)) = login {
                assert_eq!(has_warning, !token_suffices, "login: {case}");
                assert_eq!(self.try_api(&token, &own).await, token_suffices, "terminal: {case}");
            }

            let token = self.site.provider.api_token(claims);
            assert_eq!(self.try_api(&token, &own).await, token_suffices, "API: {case}");

            assert_eq!(self.site.backend.state(&own[0].id).await, ApprovalState::Pending, "{case}");
        }
    }

    /// Only the userinfo has the address. A token that comes straight from the provider is not
    /// tried, because nothing connects it with that address.
    async fn check_split_names(&self, subject: &str, address: &str) {
        let (mailbox, domain) = address.split_once('@').unwrap();
        let own = [
            self.request_for(address).await,
            self.request_for(mailbox).await,
            self.request_for(&format!("{mailbox}+git@{domain}")).await,
        ];

        for claims in other_name_claims() {
            let has_name = claims.as_object().unwrap().values().any(Value::is_string);
            let can_approve = !self.settings.has_alias_claim || claims["email"].is_string();
            let claims = self.identify(claims, subject);

            for claim in ["email", "upn", "preferred_username"] {
                *self.site.provider.userinfo.lock() =
                    json!({ "sub": claims["sub"], claim: address });
                let case = format!("{:?} {claims} {claim}", self.settings);

                let page_suffices = can_approve || claim == "email";
                assert_eq!(self.try_page(subject, &claims, &own).await, page_suffices, "{case}");

                let login = self.log_in_terminal(&claims).await;
                assert_eq!(login.is_err(), subject == "00u1" && has_name && can_approve, "{case}");
                match login {
                    Ok((token, _)) => _ = self.try_api(&token, &own).await,
                    Err(why) => assert!(why.contains(&format!("claim {claim},")), "{case}: {why}"),
                }
            }
        }

        for request in own {
            assert_eq!(self.site.backend.state(&request.id).await, ApprovalState::Pending);
        }
    }

    /// Posts approvals of `own`. Returns whether the page offers to approve the other request.
    async fn try_page(&self, subject: &str, claims: &Value, own: &[Approval]) -> bool {
        let reader = Reader::with_claims(&self.site, subject, claims).await;

        for Approval { id, request_hash, on_behalf_of, .. } in own {
            let form = format!("decision=approve&approval={id}+{request_hash}");
            let post = reader.client.post(self.site.url("/decide")).body(form);
            let (_, page) = reader.send(post).await;
            let is_refused = page.contains("was not recorded") && !page.contains("Approve once");
            assert!(is_refused, "{claims} for {on_behalf_of}: {page}");
        }

        reader.read(&format!("/approvals/{}", self.others_request)).await.contains("Approve once")
    }

    /// Like [`Self::try_page`], with a bearer token.
    async fn try_api(&self, token: &str, own: &[Approval]) -> bool {
        let caller = Caller::with_token(self.site.process.address, token).await;

        for request in own {
            let refusal = caller.decide(&request.id, Decision::Approve).await.unwrap_err();
            assert_eq!(refusal.code(), tonic::Code::PermissionDenied, "{refusal:?}");
        }

        let other = caller.get(&self.others_request).await.unwrap();
        other.reader_view.unwrap().approve() == Eligibility::Allowed
    }

    /// The steps of `approvalctl login`. Returns the token and whether a warning came with it, or
    /// the refusal.
    async fn log_in_terminal(&self, claims: &Value) -> Result<(String, bool), String> {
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
        if response.status() == StatusCode::FORBIDDEN {
            return Err(response.text().await.unwrap());
        }
        assert_eq!(response.status(), StatusCode::OK);
        let has_warning = response.headers().contains_key("approval-warning");
        Ok((response.text().await.unwrap(), has_warning))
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nobody_approves_a_request_for_an_address_that_only_their_userinfo_has() {
    join_all([("oid", false), ("sub", true)].map(async |(subject_claim, has_alias_claim)| {
        let userinfo = Userinfo::WithAddress;
        let scene = Scene::start(Settings { subject_claim, has_alias_claim, userinfo }).await;
        for (subject, address) in HOLDERS {
            scene.check_split_names(subject, address).await;
        }
    }))
    .await;
}
