//! Calls the methods of the Web API.

use std::{fmt, path::Path, time::Duration};

use anyhow::{Context, anyhow, ensure};
use approval_api::text_file;
use approval_runtime::http_client::{self, is_secure_url};
use reqwest::{
    Client, StatusCode, Url,
    header::{self, HeaderValue},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

/// Covers one call. It is long, because a post that times out may appear twice.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The delay after a rate limit without `Retry-After`. Slack counts calls by the minute.
const DEFAULT_RETRY_AFTER: Duration = Duration::from_mins(1);

const MAX_ERROR_CODE_CHARS: usize = 64;

/// `api_url`: the URL below which the methods are. It is `https`, or `http` on this machine.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct ApiUrl(Url);

impl Default for ApiUrl {
    fn default() -> Self {
        Self(Url::parse("https://slack.com/api/").expect("it is a URL"))
    }
}

impl TryFrom<String> for ApiUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let mut url =
            Url::parse(&text).map_err(|_| "must be a URL such as https://slack.com/api")?;
        if !is_secure_url(&url) {
            return Err("must be an https URL, or the token could be read in transit");
        }

        let directory = format!("{}/", url.path().trim_end_matches('/'));
        url.set_path(&directory);
        Ok(Self(url))
    }
}

/// Why a call failed. It contains neither the token nor any argument.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// `ok: false`, with a code such as `not_in_channel`.
    #[error("Slack returned {0}")]
    Rejected(String),
    /// Holds the delay that Slack asks for (`apis/web-api/rate-limits`).
    #[error("Slack's rate limit is reached")]
    RateLimited(Duration),
    /// There was no valid response, so the call may have had its effect.
    #[error("{0}")]
    Unavailable(String),
}

/// The Web API, with one token.
#[derive(Clone)]
pub struct WebApi {
    client: Client,
    url: Url,
    authorization: HeaderValue,
}

impl fmt::Debug for WebApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WebApi")
    }
}

impl WebApi {
    /// Reads the token. It makes no call.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or holds anything but one token. The error never quotes it.
    pub fn new(url: &ApiUrl, token_file: &Path) -> anyhow::Result<Self> {
        let text = text_file::read(token_file).map_err(|why| anyhow!("cannot be read: {why}"))?;
        let token = text.trim();
        ensure!(
            !token.is_empty() && token.chars().all(|c| c.is_ascii_graphic()),
            "must contain one token, and nothing else"
        );

        let mut authorization = HeaderValue::try_from(format!("Bearer {token}"))?;
        authorization.set_sensitive(true);
        let client = http_client::new(&url.0).context("cannot set up TLS")?;
        Ok(Self { client, url: url.0.clone(), authorization })
    }

    /// Calls a method such as `chat.update` once. `arguments` is an object, whose nulls are
    /// omitted.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        arguments: &Value,
    ) -> Result<T, ApiError> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{method}", self.url.path()));
        let request = self
            .client
            .post(url)
            .timeout(CALL_TIMEOUT)
            .header(header::AUTHORIZATION, self.authorization.clone())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form(arguments));
        let response = request.send().await.map_err(unavailable)?;

        let status = response.status();
        if status == StatusCode::TOO_MANY_REQUESTS {
            let seconds = response.headers().get(header::RETRY_AFTER);
            let seconds = seconds.and_then(|value| value.to_str().ok()?.trim().parse().ok());
            let delay = seconds.map_or(DEFAULT_RETRY_AFTER, Duration::from_secs);
            return Err(ApiError::RateLimited(delay));
        }
        if !status.is_success() {
            return Err(ApiError::Unavailable(format!("Slack returned {status}")));
        }

        parse_response(&response.bytes().await.map_err(unavailable)?)
    }
}

/// Every method accepts a form, but those that only read accept no JSON.
fn form(arguments: &Value) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    for (name, value) in arguments.as_object().into_iter().flatten() {
        match value {
            Value::Null => continue,
            Value::String(text) => form.append_pair(name, text),
            other => form.append_pair(name, &other.to_string()),
        };
    }
    form.finish()
}

/// Most errors have the status 200, and `ok: false`.
fn parse_response<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    #[derive(Deserialize)]
    struct Outcome {
        ok: bool,
        #[serde(default)]
        error: String,
    }

    let Outcome { ok, error } = serde_json::from_slice(body).map_err(malformed)?;
    if ok {
        return serde_json::from_slice(body).map_err(malformed);
    }
    if error == "ratelimited" {
        return Err(ApiError::RateLimited(DEFAULT_RETRY_AFTER));
    }

    Err(ApiError::Rejected(loggable_code(&error)))
}

/// A code of Slack's such as `not_in_channel`, or `unknown_error` for any other text, which could
/// contain a secret.
pub fn loggable_code(code: &str) -> String {
    let is_code = (1..=MAX_ERROR_CODE_CHARS).contains(&code.len())
        && code.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_code { code } else { "unknown_error" }.to_owned()
}

fn unavailable(error: reqwest::Error) -> ApiError {
    ApiError::Unavailable(format!("{:#}", anyhow::Error::from(error.without_url())))
}

/// The parser's own message can quote the response.
fn malformed(_: serde_json::Error) -> ApiError {
    ApiError::Unavailable("Slack's response is malformed".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn api_url_must_be_secure() {
        for good in ["https://slack-gov.com/api", "http://127.0.0.1:1/api/"] {
            assert_eq!(ApiUrl::try_from(good.to_owned()).unwrap().0.path(), "/api/");
        }
        for bad in ["http://slack.com/api", "slack.com", ""] {
            assert!(ApiUrl::try_from(bad.to_owned()).is_err(), "{bad}");
        }
    }

    #[test]
    fn nested_arguments_are_sent_as_json() {
        let arguments = json!({"blocks": [1], "text": "a&b", "thread_ts": null});
        assert_eq!(form(&arguments), "blocks=%5B1%5D&text=a%26b");
    }

    #[test]
    fn error_has_only_slacks_code() {
        for (body, expected) in [
            (r#"{"ok":false,"error":"invalid_auth"}"#, "Slack returned invalid_auth"),
            (r#"{"ok":false,"error":"bad token xoxb-1"}"#, "Slack returned unknown_error"),
            (r#"{"ok":false,"error":"ratelimited"}"#, "Slack's rate limit is reached"),
            (r#"{"ok":"xoxb-1"}"#, "Slack's response is malformed"),
        ] {
            let error = parse_response::<Value>(body.as_bytes()).unwrap_err();
            assert_eq!(error.to_string(), expected);
        }
    }
}
