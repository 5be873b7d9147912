//! The login at an OpenID provider: authorization code flow with PKCE (OpenID Connect Core 1.0,
//! section 3.1, and RFC 7636).
//!
//! The provider's ID token passes the same checks as a bearer token of that issuer. So a person has
//! the same principal in the browser and in a terminal, and there is one place that verifies
//! signatures.

use std::{
    fmt,
    path::PathBuf,
    time::{Duration, Instant},
};

use approval_api::text_file;
use approval_core::{
    approval::people::{ClaimedNames, comparable::contains_address},
    error::Error,
};
use approval_runtime::telemetry::outage::Outage;
use approval_service::{
    extension::{
        auth::{ExpectedLogin, Identity, Issuers},
        http_client,
    },
    urls::is_secure_url,
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use jiff::Timestamp;
use reqwest::{
    Client, RequestBuilder, Response, Url,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, Semaphore};

pub use self::error::LoginError;
pub(super) use self::error::describe_refusal;
use super::token_response::OidcTokens;
use crate::config::InboxConfig;

mod error;
mod terminal_code;

/// How long the provider's metadata is cached.
const DISCOVERY_TTL: Duration = Duration::from_hours(1);

/// How long to wait before retrying a failed discovery.
const DISCOVERY_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How many codes are redeemed concurrently. Anyone can submit a code.
const MAX_CONCURRENT_EXCHANGES: usize = 8;

/// The maximum age of a login that a provider may treat as fresh. With 0, some providers prompt for
/// the password in a loop.
const MAX_LOGIN_AGE_SECS: &str = "10";

/// A `max_age` of a year. It prompts nobody, but obliges the provider to send `auth_time`.
const ANY_LOGIN_AGE_SECS: &str = "31536000";

const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// The minimum time between two log lines about refused codes. Anyone can submit a code.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// An OpenID provider at which the page is a client.
pub struct OidcProvider {
    /// The provider's name in `[auth.jwt]`.
    name: String,
    /// The `iss` claim of the provider's tokens.
    issuer: String,
    client_id: String,
    secret_file: Option<PathBuf>,
    scopes: String,
    /// The URL to which the provider redirects after a login.
    redirect_uri: String,
    client: Client,
    /// The last discovery result or error. Concurrent logins share one request.
    endpoints: Mutex<Option<(Instant, Result<ProviderMetadata, LoginError>)>>,
    codes: Semaphore,
    outage: Outage,
    /// Client secrets expire, and only people who try to log in would notice.
    secret_outage: Outage,
    last_logged_refusal: parking_lot::Mutex<Option<Instant>>,
}

/// The provider's endpoints (OpenID Connect Discovery 1.0, section 3).
#[derive(Clone, Deserialize)]
struct ProviderMetadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    claims_parameter_supported: bool,
}

/// What a login asks of a provider at which the person may still be logged in.
#[derive(Clone, Copy)]
pub(super) enum Freshness {
    Any,
    /// Say when they logged in. If that is just now, it confirms a decision without a second login.
    ReportTime,
    /// Make them log in again.
    Prompt,
}

/// The result of a successful login.
pub(crate) struct LoggedIn {
    pub(crate) identity: Identity,
    /// The ID token, for a terminal.
    pub(crate) token: String,
    /// Each claim of the userinfo that has names. A terminal doesn't get them.
    pub(crate) userinfo_names: Vec<(&'static str, ClaimedNames)>,
    /// Why the userinfo could not be read, unless the ID token is enough without it.
    pub(crate) userinfo_failure: Option<LoginError>,
}

/// The PKCE challenge of a verifier (RFC 7636, section 4.2). It is also the nonce of the login,
/// because both are unique to it.
pub(super) fn challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

impl OidcProvider {
    /// The provider from the configuration. `issuer` is its `iss`.
    pub fn new(config: &InboxConfig, issuer: String) -> anyhow::Result<Self> {
        let client = http_client::new(&Url::parse(&issuer)?)?;
        Ok(Self {
            name: config.login.clone(),
            issuer,
            client_id: config.client_id.clone(),
            secret_file: config.client_secret_file.clone(),
            scopes: config.scopes.join(" "),
            redirect_uri: config.public_url.join("/callback"),
            client,
            endpoints: Mutex::default(),
            codes: Semaphore::new(MAX_CONCURRENT_EXCHANGES),
            outage: Outage::of("oidc_provider", "the login to the inbox page".into()),
            secret_outage: Outage::of(
                "oidc_client_secret",
                "the client secret of the inbox page".into(),
            ),
            last_logged_refusal: parking_lot::Mutex::default(),
        })
    }

    /// The URL at which a person logs in.
    pub(super) async fn login_url(
        &self,
        state: &str,
        challenge: &str,
        freshness: Freshness,
        issuers: &Issuers,
    ) -> Result<Url, LoginError> {
        let ProviderMetadata {
            authorization_endpoint: endpoint, claims_parameter_supported, ..
        } = self.endpoints().await?;
        let mut url = Url::parse(&endpoint)
            .map_err(|error| LoginError::Refused(self.name.clone(), error.to_string()))?;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", &self.redirect_uri)
            .append_pair("scope", &self.scopes)
            .append_pair("state", state)
            .append_pair("nonce", challenge)
            .append_pair("code_challenge", challenge)
            .append_pair("code_challenge_method", "S256");

        match freshness {
            Freshness::Any => {}
            Freshness::ReportTime => {
                url.query_pairs_mut().append_pair("max_age", ANY_LOGIN_AGE_SECS);
            }
            // Some providers ignore either parameter on its own. With max_age, the ID token must
            // have auth_time.
            Freshness::Prompt => {
                url.query_pairs_mut()
                    .append_pair("prompt", "login")
                    .append_pair("max_age", MAX_LOGIN_AGE_SECS);
            }
        }

        let claims = issuers.claims(&self.issuer);
        if claims_parameter_supported && !claims.is_empty() {
            // Some providers send a claim only if it is asked for (OpenID Connect Core 1.0, section
            // 5.5).
            let asked: Map<String, Value> =
                claims.into_iter().map(|claim| (claim, Value::Null)).collect();
            let asked = json!({ "id_token": &asked, "userinfo": &asked });
            url.query_pairs_mut().append_pair("claims", &asked.to_string());
        }

        Ok(url)
    }

    /// Exchanges the code of a login for its ID token, and verifies it.
    pub(super) async fn redeem(
        &self,
        code: &str,
        verifier: &str,
        issuers: &Issuers,
    ) -> Result<LoggedIn, LoginError> {
        let ProviderMetadata { token_endpoint: url, userinfo_endpoint, .. } =
            self.endpoints().await?;
        let tokens = self.exchange_code(url, code, verifier).await;
        match &tokens {
            Ok(_) => self.secret_outage.record_success(),
            Err(refusal) if refusal.is_invalid_client() => {
                self.secret_outage.record_refusal(refusal)
            }
            // An invalid code is no outage, because anyone can submit one.
            Err(refusal) => self.log_refusal(refusal),
        }
        let OidcTokens { id_token, access_token } = tokens?;

        let nonce = challenge(verifier);
        let login =
            ExpectedLogin { issuer: &self.issuer, client_id: &self.client_id, nonce: &nonce };
        let identity = issuers.verify_login(&id_token, &login, Timestamp::now()).await;
        let mut identity = identity.map_err(|error| match error {
            Error::IssuerKeysUnavailable => LoginError::Unreachable(
                self.name.clone(),
                "its keys could not be fetched".to_owned(),
            ),
            _ => LoginError::Invalid(self.name.clone()),
        })?;

        // Even if the ID token has an address, backends may know the person by another one.
        let mut userinfo_names = Vec::new();
        let mut userinfo_failure = None;
        if let (Some(url), Some(token)) = (userinfo_endpoint, access_token) {
            match self.fetch::<Value>(self.client.get(url).bearer_auth(&token)).await {
                Ok(userinfo) => {
                    let userinfo = userinfo.to_string();
                    userinfo_names =
                        issuers.complete(&mut identity, &id_token, userinfo.as_bytes());
                }
                Err(mut failure) => {
                    failure.hide(&token);
                    tracing::warn!(%failure, "cannot read the userinfo of a login");
                    if needs_userinfo(&identity) {
                        userinfo_failure = Some(failure);
                    }
                    // Without their address, the person could approve their own request.
                    identity.may_approve &= identity.alias.is_some() || has_address(&identity);
                }
            }
        }

        Ok(LoggedIn { identity, token: id_token, userinfo_names, userinfo_failure })
    }

    fn log_refusal(&self, refusal: &LoginError) {
        let mut last = self.last_logged_refusal.lock();
        if last.is_none_or(|time| time.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *last = Some(Instant::now());
            tracing::info!(%refusal, "cannot redeem the code of a login");
        }
    }

    /// Sends the token request (RFC 6749, section 4.1.3).
    async fn exchange_code(
        &self,
        url: String,
        code: &str,
        verifier: &str,
    ) -> Result<OidcTokens, LoginError> {
        let secret = self.secret().await?;
        let request = self.token_request(url, code, verifier, secret.as_deref())?;
        // The semaphore is never closed.
        let _permit = self.codes.acquire().await;
        let json = self.send(request).await.map_err(|mut refusal| {
            for hidden in [secret.as_deref().unwrap_or_default(), code, verifier] {
                refusal.hide(hidden);
            }
            refusal
        })?;
        OidcTokens::parse(&json).map_err(|error| self.invalid_json(&error))
    }

    /// A client with a secret authenticates in a header. One without names itself in the form.
    fn token_request(
        &self,
        url: String,
        code: &str,
        verifier: &str,
        secret: Option<&str>,
    ) -> Result<RequestBuilder, LoginError> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));

        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("code_verifier", verifier);
        if let Some(secret) = secret {
            headers.insert(AUTHORIZATION, basic_credentials(&self.client_id, secret)?);
        } else {
            form.append_pair("client_id", &self.client_id);
        }
        form.append_pair("redirect_uri", &self.redirect_uri);

        // `headers` replaces the credentials of a URL. `basic_auth` would add a second header.
        Ok(self.client.post(url).headers(headers).body(form.finish()))
    }

    /// The client's secret. Read each time, so that it can be replaced without a restart.
    async fn secret(&self) -> Result<Option<String>, LoginError> {
        let Some(file) = &self.secret_file else { return Ok(None) };
        let failure = |error: std::io::Error| LoginError::Secret(error.to_string());

        let bytes = tokio::fs::read(file).await.map_err(failure)?;
        Ok(Some(text_file::decode(&bytes).map_err(failure)?.trim().to_owned()))
    }

    async fn endpoints(&self) -> Result<ProviderMetadata, LoginError> {
        let mut cached = self.endpoints.lock().await;
        if let Some((since, answer)) = &*cached
            && since.elapsed() < if answer.is_ok() { DISCOVERY_TTL } else { DISCOVERY_RETRY_DELAY }
        {
            return answer.clone();
        }

        let answer = self.discover().await;
        match &answer {
            Ok(_) => self.outage.record_success(),
            Err(failure) => self.outage.record_failure(failure),
        }

        *cached = Some((Instant::now(), answer.clone()));
        answer
    }

    async fn discover(&self) -> Result<ProviderMetadata, LoginError> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let endpoints: ProviderMetadata = self.fetch(self.client.get(url)).await?;
        if endpoints.issuer != self.issuer {
            let why = format!("as another issuer: {}", endpoints.issuer);
            return Err(LoginError::Refused(self.name.clone(), why));
        }

        let urls = [&endpoints.authorization_endpoint, &endpoints.token_endpoint];
        let mut urls = urls.into_iter().chain(&endpoints.userinfo_endpoint);
        let are_safe = urls.all(|url| Url::parse(url).is_ok_and(|url| is_secure_url(&url)));
        drop(urls);
        if !are_safe {
            let why = "with an address that is no https URL".to_owned();
            return Err(LoginError::Refused(self.name.clone(), why));
        }
        Ok(endpoints)
    }

    /// Sends a request and reads the JSON of the response.
    async fn fetch<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, LoginError> {
        let json = self.send(request).await?;
        serde_json::from_slice(&json).map_err(|error| self.invalid_json(&error))
    }

    /// Returns the body of a successful response.
    async fn send(&self, request: RequestBuilder) -> Result<Vec<u8>, LoginError> {
        let response = request.send().await.map_err(|error| self.unreachable(error))?;
        let status = response.status();
        let json = body(response).await.map_err(|error| self.unreachable(error))?;

        if !status.is_success() {
            let provider = self.name.clone();
            return Err(match serde_json::from_slice(&json) {
                Ok(ErrorResponse { error: code, error_description }) => {
                    let description = error_description.as_str().unwrap_or_default().to_owned();
                    LoginError::ErrorCode { provider, status, code, description }
                }
                Err(_) => LoginError::Status(provider, status),
            });
        }
        Ok(json)
    }

    fn unreachable(&self, error: reqwest::Error) -> LoginError {
        LoginError::Unreachable(self.name.clone(), error.without_url().to_string())
    }

    fn invalid_json(&self, error: &serde_json::Error) -> LoginError {
        // serde_json's error can quote the input, which may hold a token.
        let why = format!("something unexpected at column {}", error.column());
        LoginError::Refused(self.name.clone(), why)
    }
}

/// Whether an ID token lacks the groups, the alias or an address.
fn needs_userinfo(identity: &Identity) -> bool {
    identity.missing_groups_reason.is_some() || !identity.may_approve || !has_address(identity)
}

fn has_address(identity: &Identity) -> bool {
    identity.claimed_names.iter().any(contains_address)
}

/// Unlike plain HTTP Basic, OAuth form-encodes both parts first (RFC 6749, section 2.3.1).
fn basic_credentials(client_id: &str, secret: &str) -> Result<HeaderValue, LoginError> {
    let client_id: String = form_urlencoded::byte_serialize(client_id.as_bytes()).collect();
    let secret: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
    let credentials = STANDARD.encode(format!("{client_id}:{secret}"));

    let mut value = HeaderValue::try_from(format!("Basic {credentials}"))
        .map_err(|error| LoginError::Secret(error.to_string()))?;
    value.set_sensitive(true);
    Ok(value)
}

#[derive(Deserialize)]
struct ErrorResponse {
    error: String,
    /// Another type than a string must not hide the code.
    #[serde(default)]
    error_description: Value,
}

async fn body(mut response: Response) -> reqwest::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            // Too long to be a valid response.
            bytes.truncate(MAX_RESPONSE_BYTES);
            break;
        }
    }
    Ok(bytes)
}

impl fmt::Debug for OidcProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Provider({} at {})", self.client_id, self.issuer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pkce_challenge_matches_rfc_7636() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(
            challenge(verifier),
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM",
            "RFC 7636, appendix B"
        );
        assert_eq!(challenge("too short").len(), 43);
    }

    fn token_request(url: &str, secret: Option<&str>) -> reqwest::Request {
        let provider = OidcProvider {
            name: "corp".to_owned(),
            issuer: "http://localhost".to_owned(),
            client_id: "in:box".to_owned(),
            secret_file: None,
            scopes: String::new(),
            redirect_uri: "https://inbox/callback".to_owned(),
            client: http_client::new(&Url::parse(url).unwrap()).unwrap(),
            endpoints: Mutex::default(),
            codes: Semaphore::new(1),
            outage: Outage::of("oidc_provider", "the login".into()),
            secret_outage: Outage::of("oidc_client_secret", "the secret".into()),
            last_logged_refusal: parking_lot::Mutex::default(),
        };
        provider.token_request(url.to_owned(), "a&b", "v", secret).unwrap().build().unwrap()
    }

    fn form(request: &reqwest::Request) -> &str {
        str::from_utf8(request.body().unwrap().as_bytes().unwrap()).unwrap()
    }

    #[test]
    fn client_with_a_secret_authenticates_in_one_header() {
        let request = token_request("http://user:password@localhost/token", Some("s3 +/é"));
        let credentials = STANDARD.encode("in%3Abox:s3+%2B%2F%C3%A9");
        let sent = Vec::from_iter(request.headers().get_all(AUTHORIZATION));
        assert_eq!(sent, [&format!("Basic {credentials}")]);
        assert!(!format!("{request:?}").contains(&credentials));
        assert_eq!(request.headers()[ACCEPT], "application/json");
        assert_eq!(
            form(&request),
            "grant_type=authorization_code&code=a%26b&code_verifier=v\
             &redirect_uri=https%3A%2F%2Finbox%2Fcallback"
        );
    }

    #[test]
    fn client_without_a_secret_names_itself_in_the_form() {
        let request = token_request("http://localhost/token", None);
        assert!(!request.headers().contains_key(AUTHORIZATION));
        assert_eq!(
            form(&request),
            "grant_type=authorization_code&code=a%26b&code_verifier=v&client_id=in%3Abox\
             &redirect_uri=https%3A%2F%2Finbox%2Fcallback"
        );
    }
}
