//! An OpenID provider of the tests' own: a person logs in by pressing a button with their name.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use axum::{
    Router,
    extract::{RawQuery, State},
    http::{HeaderMap, StatusCode, header},
    response::{Html, IntoResponse, Redirect, Response},
    routing::{get, post},
};
use jiff::Timestamp;
use parking_lot::Mutex;
use reqwest::Url;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use uuid::Uuid;

use crate::issuer::{Key, encoded, published};

pub const CLIENT: &str = "approvals";
/// A client secret with characters that must be encoded in the header.
pub const SECRET: &str = "a:secret&more";

/// A login that is not finished: the claims of its ID token, and the challenge.
struct PendingLogin {
    claims: Value,
    challenge: String,
    redirect_uri: String,
}

pub struct Provider {
    pub issuer: String,
    key: Key,
    logins: Mutex<HashMap<String, PendingLogin>>,
    /// Overrides for the claims of the next ID tokens.
    pub forged: Mutex<Value>,
    /// The provider's userinfo response. If it is null when a server first asks, there is no such
    /// endpoint.
    pub userinfo: Mutex<Value>,
    /// An endpoint's path, and the status and the error code with which it fails once.
    pub next_failure: Mutex<Option<(&'static str, StatusCode, &'static str)>>,
}

fn fields(text: &str) -> HashMap<String, String> {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

impl Provider {
    pub async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let logins = Mutex::default();
        let forged = Mutex::new(json!({}));
        let claims_sent = Mutex::new(json!({}));
        let provider = Arc::new(Self {
            issuer,
            key: Key::ec(),
            logins,
            forged,
            userinfo: claims_sent,
            next_failure: Mutex::default(),
        });
        let app = Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/keys", get(keys))
            .route("/authorize", get(authorize))
            .route("/token", post(token))
            .route("/userinfo", get(userinfo))
            .with_state(provider.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });
        provider
    }

    fn take_failure(&self, path: &str) -> Option<Response> {
        let (_, status, error) =
            self.next_failure.lock().take_if(|(failing, ..)| *failing == path)?;
        let refusal = json!({ "error": error, "error_description": "Ask <b>the help desk</b>." });
        Some((status, refusal.to_string()).into_response())
    }

    /// A token for the API with these claims, as a terminal has one.
    pub fn api_token(&self, mut claims: Value) -> String {
        let now = Timestamp::now().as_second();
        claims["iss"] = json!(self.issuer);
        claims["aud"] = json!("approval-authority");
        claims["iat"] = json!(now);
        claims["exp"] = json!(now + 3600);
        self.key.token("1", &claims)
    }

    /// The configuration of a server on which people log in here.
    pub fn config(&self, inbox: SocketAddr) -> String {
        config(&self.issuer, inbox)
    }
}

/// The same for any provider.
pub fn config(issuer: &str, inbox: SocketAddr) -> String {
    format!(
        r#"
        [auth.jwt.corp]
        issuer = "{issuer}"
        audience = "approval-authority"
        jwks = "{issuer}/keys"
        groups_claim = "groups"
        [inbox]
        listen = "{inbox}"
        public_url = "http://{inbox}"
        login = "corp"
        client_id = "{CLIENT}"
        client_secret_file = "client-secret"
"#
    )
}

async fn discovery(State(provider): State<Arc<Provider>>) -> String {
    let issuer = &provider.issuer;
    let has_userinfo = !provider.userinfo.lock().is_null();
    json!({
        "issuer": issuer,
        "authorization_endpoint": format!("{issuer}/authorize"),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": has_userinfo.then(|| format!("{issuer}/userinfo")),
        "claims_parameter_supported": true,
    })
    .to_string()
}

/// Returns the user's claims, but only to holders of the access token.
async fn userinfo(State(provider): State<Arc<Provider>>, headers: HeaderMap) -> Response {
    if let Some(failure) = provider.take_failure("/userinfo") {
        return failure;
    }
    match headers.get(header::AUTHORIZATION) {
        Some(token) if token == "Bearer access" => {
            provider.userinfo.lock().to_string().into_response()
        }
        _ => StatusCode::UNAUTHORIZED.into_response(),
    }
}

async fn keys(State(provider): State<Arc<Provider>>) -> String {
    published(&[provider.key.jwk("1")])
}

/// Shows a login form if the query has no name, and otherwise redirects back.
async fn authorize(State(provider): State<Arc<Provider>>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let asked = fields(&query);
    assert_eq!(asked["client_id"], CLIENT);
    assert_eq!(asked["code_challenge_method"], "S256");
    assert!(asked["scope"].split(' ').any(|scope| scope == "openid"));
    let claims: Value = serde_json::from_str(&asked["claims"]).unwrap();
    assert_eq!(claims["userinfo"].get("groups"), Some(&Value::Null));
    let Some(name) = asked.get("name") else {
        let link = |name: &str| {
            format!(
                "<p><a href=\"/authorize?{}&amp;name={name}\">Log in as {name}</a>",
                query.replace('&', "&amp;")
            )
        };
        return Html(["alice", "bob", "nobody"].map(link).concat()).into_response();
    };
    let now = Timestamp::now().as_second();
    let mut claims = json!({
        "iss": provider.issuer, "aud": CLIENT, "sub": name, "groups": ["approvers"], "nonce": asked["nonce"],
        "iat": now, "exp": now + 3600, "auth_time": now, "email": format!("{name}@corp.example"),
    });
    for (claim, value) in provider.forged.lock().as_object().unwrap() {
        claims[claim] = value.clone();
    }
    let code = Uuid::new_v4().to_string();
    let challenge = asked["code_challenge"].clone();
    let redirect_uri = asked["redirect_uri"].clone();
    provider.logins.lock().insert(code.clone(), PendingLogin { claims, challenge, redirect_uri });
    let mut back = Url::parse(&asked["redirect_uri"]).unwrap();
    back.query_pairs_mut().append_pair("code", &code).append_pair("state", &asked["state"]);
    Redirect::to(back.as_str()).into_response()
}

async fn token(
    State(provider): State<Arc<Provider>>,
    headers: HeaderMap,
    body: String,
) -> Response {
    if let Some(failure) = provider.take_failure("/token") {
        return failure;
    }
    let refused = |error: &str| {
        (StatusCode::BAD_REQUEST, json!({ "error": error }).to_string()).into_response()
    };
    let asked = fields(&body);
    // approvals:a%3Asecret%26more
    if headers
        .get(header::AUTHORIZATION)
        .is_none_or(|it| it != "Basic YXBwcm92YWxzOmElM0FzZWNyZXQlMjZtb3Jl")
    {
        return refused("invalid_client");
    }
    let login = provider.logins.lock().remove(&asked["code"]);
    match login {
        Some(login)
            if login.challenge == encoded(Sha256::digest(&asked["code_verifier"]))
                && login.redirect_uri == asked["redirect_uri"] =>
        {
            let id_token = provider.key.token("1", &login.claims);
            json!({"id_token": id_token, "access_token": "access", "token_type": "Bearer"})
                .to_string()
                .into_response()
        }
        _ => refused("invalid_grant"),
    }
}
