//! Fetches issuer keys from URLs: at startup, before they expire, after a SIGHUP, and when a token
//! names an unknown key. If a fetch fails, the cached keys stay in use.

use std::{fmt, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use approval_runtime::{http_client, restart::restart_on_panic, telemetry::outage::Outage};
use reqwest::{Client, StatusCode, Url, header};
use tokio::{
    sync::{Mutex, mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

use super::KeySet;

const MAX_JWKS_BYTES: usize = 256 * 1024;

/// The maximum number of calls that can wait for a fetch. Further calls with unknown keys are
/// refused at once.
const MAX_WAITING_CALLS: usize = 1000;

/// How often keys are fetched.
#[derive(Clone, Copy, Debug)]
pub struct RefreshPolicy {
    /// Lifetime of keys if the issuer does not set one.
    pub default_ttl: Duration,
    /// Shortest lifetime, whatever the issuer sets.
    pub min_ttl: Duration,
    /// The longest lifetime.
    pub max_ttl: Duration,
    /// Delay after a failed fetch.
    pub retry_delay: Duration,
    /// Minimum interval between two fetches for unknown keys. Anyone can make up a key id.
    pub unknown_key_interval: Duration,
}

impl Default for RefreshPolicy {
    fn default() -> Self {
        Self {
            default_ttl: Duration::from_hours(1),
            min_ttl: Duration::from_mins(5),
            max_ttl: Duration::from_hours(24),
            retry_delay: Duration::from_secs(10),
            unknown_key_interval: Duration::from_secs(60),
        }
    }
}

/// Keys from a URL. A task refreshes them until this is dropped.
#[derive(Clone)]
pub struct RemoteKeys {
    cache: watch::Receiver<CachedKeys>,
    unknown_keys: mpsc::Sender<Done>,
    refresh: mpsc::Sender<Done>,
}

#[derive(Default)]
struct CachedKeys {
    /// Empty until the first fetch succeeds.
    keys: Arc<KeySet>,
    last_fetch_succeeded: bool,
}

/// Dropped when the fetch completes.
type Done = oneshot::Sender<()>;

impl RemoteKeys {
    /// Starts fetching the keys of an issuer. There are none until the first fetch succeeds.
    pub fn start(issuer: &str, url: Url, policy: RefreshPolicy) -> Result<Self> {
        let client = http_client::new(&url)
            .with_context(|| format!("auth.jwt.{issuer}: cannot set up TLS"))?;
        let (publish, cache) = watch::channel(CachedKeys::default());
        let (unknown_keys, key_misses) = mpsc::channel(MAX_WAITING_CALLS);
        let (refresh, refreshes) = mpsc::channel(1);
        let outage = Outage::of("jwks", format!("fetching the keys of the issuer {issuer}").into());
        let refresher = Refresher { issuer: issuer.to_owned(), client, url, policy, outage };
        let triggers = Mutex::new((key_misses, refreshes));
        tokio::spawn(async move {
            restart_on_panic("fetching keys", || refresher.run(&publish, &triggers)).await;
        });
        Ok(Self { cache, unknown_keys, refresh })
    }

    /// The keys from the last successful fetch.
    pub fn current(&self) -> Arc<KeySet> {
        self.cache.borrow().keys.clone()
    }

    /// A response without a usable key counts as a success.
    pub fn last_fetch_succeeded(&self) -> bool {
        self.cache.borrow().last_fetch_succeeded
    }

    /// Fetches the keys because a token names an unknown one, at most once in
    /// `unknown_key_interval`. Joins a fetch that is running.
    pub async fn refresh_for_unknown_key(&self) {
        let (done, answer) = oneshot::channel();
        if self.unknown_keys.try_send(done).is_ok() {
            // The sender is dropped when the fetch completes.
            let _ = answer.await;
        }
    }

    /// Fetches the keys now and waits for the result. If the fetch fails, the cached keys stay in
    /// use.
    pub async fn refresh(&self) {
        let (done, ended) = oneshot::channel();
        if self.refresh.send(done).await.is_ok() {
            // The sender is dropped when the fetch completes.
            let _ = ended.await;
        }
    }
}

impl fmt::Debug for RemoteKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fetched({:?})", self.current())
    }
}

struct Refresher {
    issuer: String,
    client: Client,
    url: Url,
    policy: RefreshPolicy,
    outage: Outage,
}

impl Refresher {
    async fn run(
        &self,
        publish: &watch::Sender<CachedKeys>,
        triggers: &Mutex<(mpsc::Receiver<Done>, mpsc::Receiver<Done>)>,
    ) {
        let (key_misses, refreshes) = &mut *triggers.lock().await;
        let mut last_miss_fetch: Option<Instant> = None;
        // The call that caused the next fetch.
        let mut waiting = None;

        loop {
            let due = self.renew(publish).await;
            // The calls that asked during this fetch share its result.
            drop(waiting.take());
            while key_misses.try_recv().is_ok() {}

            while waiting.is_none() {
                tokio::select! {
                    () = sleep_until(due) => break,
                    // A refresh needs a fetch that starts after it, because an earlier one may
                    // still contain a revoked key.
                    done = refreshes.recv() => match done {
                        Some(done) => waiting = Some(done),
                        None => return,
                    },
                    done = key_misses.recv() => {
                        let Some(done) = done else { return };
                        // A token names an unknown key. If it is too soon to fetch again, `done` is
                        // dropped, so the call continues with the cached keys.
                        let interval = self.policy.unknown_key_interval;
                        if last_miss_fetch.is_none_or(|at| at.elapsed() >= interval) {
                            last_miss_fetch = Some(Instant::now());
                            waiting = Some(done);
                        }
                    }
                }
            }
        }
    }

    /// Fetches the keys. Returns the time of the next fetch.
    async fn renew(&self, publish: &watch::Sender<CachedKeys>) -> Instant {
        let issuer = &self.issuer;
        let next = match self.fetch().await {
            Ok((keys, lifetime)) => {
                if keys.is_empty() {
                    self.outage.record_refusal("the issuer has no usable key");
                } else {
                    self.outage.record_success();
                    tracing::debug!(issuer, ?keys, "fetched the issuer's keys");
                }
                let keys = Arc::new(keys);
                publish.send_replace(CachedKeys { keys, last_fetch_succeeded: true });
                // Refresh before the keys expire, to leave time for retries.
                lifetime
                    .unwrap_or(self.policy.default_ttl)
                    .clamp(self.policy.min_ttl, self.policy.max_ttl)
                    * 4
                    / 5
            }
            Err(error) => {
                publish.send_modify(|cache| cache.last_fetch_succeeded = false);
                if publish.borrow().keys.is_empty() {
                    self.outage.record_refusal(format!("{error:#}; its tokens are rejected"))
                } else {
                    self.outage.record_failure(format!("{error:#}; keeping the cached keys"))
                }
                self.policy.retry_delay
            }
        };
        Instant::now() + next
    }

    /// The keys, and their lifetime if the response sets one.
    async fn fetch(&self) -> Result<(KeySet, Option<Duration>)> {
        // Kubernetes' API server offers only the first type, which RFC 7517 registers.
        let types = "application/jwk-set+json, application/json";
        let get = self.client.get(self.url.clone()).header(header::ACCEPT, types);
        let mut response = get.send().await?;
        if response.status() != StatusCode::OK {
            bail!("{} returned {}", self.url, response.status());
        }
        let lifetime = lifetime(response.headers());
        let mut json = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            json.extend_from_slice(&chunk);
            if json.len() > MAX_JWKS_BYTES {
                bail!("{} returned more than {MAX_JWKS_BYTES} bytes", self.url);
            }
        }
        match KeySet::parse(&json) {
            Ok(keys) => Ok((keys, lifetime)),
            Err(why) => bail!("the response from {} {why}", self.url),
        }
    }
}

/// The lifetime from `Cache-Control`. Zero if the response must not be stored.
fn lifetime(headers: &header::HeaderMap) -> Option<Duration> {
    let values = headers.get_all(header::CACHE_CONTROL).iter().filter_map(|it| it.to_str().ok());
    let lifetimes = values.flat_map(|value| value.split(',')).filter_map(|directive| {
        let directive = directive.trim().to_ascii_lowercase();
        match directive.split_once('=') {
            Some(("max-age", seconds)) => seconds.trim_matches('"').parse().ok(),
            None if directive == "no-store" || directive == "no-cache" => Some(0),
            _ => None,
        }
    });
    lifetimes.min().map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_is_read_from_cache_control() {
        let seconds = |values: &[&'static str]| {
            let mut headers = header::HeaderMap::new();
            for value in values {
                headers.append(header::CACHE_CONTROL, header::HeaderValue::from_static(value));
            }
            lifetime(&headers).map(|lifetime| lifetime.as_secs())
        };
        assert_eq!(seconds(&[]), None);
        assert_eq!(seconds(&["public"]), None);
        assert_eq!(seconds(&["public, Max-Age=600, s-maxage=7"]), Some(600));
        assert_eq!(seconds(&["max-age=\"600\""]), Some(600));
        assert_eq!(seconds(&["public", "max-age=600, no-cache"]), Some(0));
        assert_eq!(seconds(&["max-age=soon"]), None);
    }
}
