//! The OIDC token of a GitHub Actions job. It lasts five minutes, so it is renewed in the
//! background, where a slow response from GitHub delays no call.
//!
//! The protocol is that of `getIDToken` in GitHub's package `@actions/core`.

use std::{env, future::ready, time::Duration};

use anyhow::{Context, Result, anyhow};
use approval_client::{Token, is_loopback};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use reqwest::{Client, StatusCode, Url, redirect::Policy};
use serde::Deserialize;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::exit::{CommandFailure, Exit};

const URL_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";
const SECRET_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The delay after a failed request, and the shortest time between two renewals.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A token is renewed after a fifth of its lifetime, so that it outlasts a short outage of GitHub.
const RENEWALS_PER_LIFETIME: u32 = 5;

/// Fetches a token for `audience`, and renews it for as long as the runtime lives.
///
/// Fails if the job may not have a token. If GitHub is only unavailable, calls fail as in an outage
/// of the authority, so a waiting job keeps waiting.
pub(crate) async fn open(audience: &str) -> Result<Token, CommandFailure> {
    let endpoint = Endpoint::from_environment(audience).map_err(unusable)?;
    let first = match endpoint.fetch().await {
        Err(error) if is_refusal(&error) => return Err(unusable(error)),
        fetched => fetched.map_err(describe),
    };

    let (sender, current) = watch::channel(first);
    tokio::spawn(renew(endpoint, sender));
    Ok(Token::from_fn(move || {
        ready(match &*current.borrow() {
            Ok(token) if token.is_valid() => Ok(token.jwt.clone()),
            Ok(_) => Err("GitHub has not renewed the job's token in time".to_owned()),
            Err(why) => Err(why.clone()),
        })
    }))
}

async fn renew(endpoint: Endpoint, current: watch::Sender<Result<JobToken, String>>) {
    let mut delay = current.borrow().as_ref().map_or(RETRY_DELAY, JobToken::renewal_delay);
    loop {
        sleep(delay).await;
        let fetched = endpoint.fetch().await.map_err(describe);
        delay = fetched.as_ref().map_or(RETRY_DELAY, JobToken::renewal_delay);
        if fetched.is_ok() || !current.borrow().as_ref().is_ok_and(JobToken::is_valid) {
            current.send_modify(|token| *token = fetched);
        }
    }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    let status = error.downcast_ref::<reqwest::Error>().and_then(reqwest::Error::status);
    matches!(
        status,
        Some(StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    )
}

fn describe(error: anyhow::Error) -> String {
    format!("cannot get the job's token from GitHub: {error:#}")
}

fn unusable(error: anyhow::Error) -> CommandFailure {
    CommandFailure::new(Exit::Credential, describe(error))
}

struct Endpoint {
    client: Client,
    url: Url,
    secret: String,
}

impl Endpoint {
    fn from_environment(audience: &str) -> Result<Self> {
        let mut url = Url::parse(&variable(URL_VARIABLE)?).context(URL_VARIABLE)?;
        url.query_pairs_mut().append_pair("audience", audience);

        let client = Client::builder()
            .redirect(Policy::none())
            .timeout(REQUEST_TIMEOUT)
            .user_agent(concat!("approvalctl/", env!("CARGO_PKG_VERSION")));
        let client = match url.scheme() {
            "https" => client,
            // A proxy could read the secret, and root certificates may not be installed.
            "http" if url.host_str().is_some_and(is_loopback) => {
                client.no_proxy().tls_certs_only([])
            }
            _ => return Err(anyhow!("{URL_VARIABLE} is not an https URL")),
        };
        Ok(Self { client: client.build()?, url, secret: variable(SECRET_VARIABLE)? })
    }

    async fn fetch(&self) -> Result<JobToken> {
        let requested = Instant::now();
        let body = self.get().await.map_err(reqwest::Error::without_url)?;
        // The parser's error could quote the token.
        JobToken::parse(&body, requested).context("the response has no JWT")
    }

    async fn get(&self) -> reqwest::Result<Vec<u8>> {
        let response = self.client.get(self.url.clone()).bearer_auth(&self.secret).send().await?;
        Ok(response.error_for_status()?.bytes().await?.into())
    }
}

fn variable(name: &str) -> Result<String> {
    let value = env::var(name).ok().filter(|value| !value.is_empty());
    value.with_context(|| {
        format!("{name} is not set; give the job the permission `id-token: write`")
    })
}

struct JobToken {
    jwt: String,
    requested: Instant,
    /// From the token's own times, so the runner's clock may be wrong.
    lifetime: Duration,
}

impl JobToken {
    fn parse(body: &[u8], requested: Instant) -> Option<Self> {
        #[derive(Deserialize)]
        struct Response {
            value: String,
        }

        #[derive(Deserialize)]
        struct Claims {
            iat: u64,
            exp: u64,
        }

        let Response { value: jwt } = serde_json::from_slice(body).ok()?;
        let claims = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
        let Claims { iat, exp } = serde_json::from_slice(&claims).ok()?;
        Some(Self { jwt, requested, lifetime: Duration::from_secs(exp.checked_sub(iat)?) })
    }

    fn is_valid(&self) -> bool {
        self.requested.elapsed() < self.lifetime
    }

    fn renewal_delay(&self) -> Duration {
        (self.lifetime / RENEWALS_PER_LIFETIME).max(RETRY_DELAY)
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{few_mutations, mutate, run};
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn token_is_renewed_before_it_expires_but_at_most_once_a_second() {
        let time = || prop_oneof![0..10u64, any::<u64>(), Just(u64::MAX)];
        let cases = (time(), time(), few_mutations());
        run("job tokens", &["accepted", "refused"], cases, |(iat, exp, mutations)| {
            let claims = json!({"iat": iat, "exp": exp}).to_string();
            let claims = URL_SAFE_NO_PAD.encode(mutate(claims.as_bytes(), &mutations));
            let body = json!({"value": format!("header.{claims}.signature")}).to_string();

            let token = JobToken::parse(body.as_bytes(), Instant::now());

            if mutations.is_empty() {
                let lifetime = token.as_ref().map(|token| token.lifetime.as_secs());
                prop_assert_eq!(lifetime, exp.checked_sub(iat));
            }
            let Some(token) = token else { return Ok("refused") };
            let delay = token.renewal_delay();
            prop_assert!(delay >= RETRY_DELAY);
            prop_assert!(delay < token.lifetime || token.lifetime <= RETRY_DELAY);
            Ok("accepted")
        });
    }
}
