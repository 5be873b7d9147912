//! Reads the policy, tokens and key files, at startup and after each SIGHUP.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Result;
use approval_command::files::{FileErrors, named_by, read};
use approval_core::policy::{
    Policy, UnlistedActions,
    file::{self, BUILT_IN},
};
use approval_engine::auth::{
    Access,
    commit_rights::Commits,
    jwks::{KeySet, Keys, RefreshPolicy, RemoteKeys},
    jwt::Issuer,
    mtls,
    tokens::Tokens,
};
use approval_runtime::telemetry::{metrics::METRICS, outage::failing};
use futures_util::future::join_all;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::spawn_blocking,
};

use crate::config::{Config, JwksSource, JwtConfig, ProxyConfig};

/// Loads the files, and reloads them after each SIGHUP. If all are valid, they replace the old ones
/// atomically. Otherwise nothing changes.
pub(super) fn access(config: &Config) -> Result<watch::Receiver<Arc<Access>>> {
    // Before the first read, so that no signal is missed.
    let mut hangups = signal(SignalKind::hangup())?;
    let files = AccessFiles::of(config)?;
    let (active, access) = watch::channel(Arc::new(files.read()?));
    tokio::spawn(async move {
        // A signal that arrives during a reload causes another one.
        while hangups.recv().await.is_some() {
            files.fetch_keys().await;
            let files = files.clone();
            let read = spawn_blocking(move || files.read()).await;
            let is_good = matches!(read, Ok(Ok(_)));
            failing("policy_reload").set((!is_good).into());
            match read {
                Ok(Ok(access)) => replace(&active, access).await,
                Ok(Err(FileErrors(errors))) => {
                    for error in errors {
                        tracing::error!("{error}");
                    }
                    tracing::error!("kept the old policy and tokens");
                }
                Err(error) => tracing::error!(%error, "kept the old policy and tokens"),
            }
        }
    });
    Ok(access)
}

/// Activates the new files. When this returns, no commit relies on the old ones any more.
async fn replace(active: &watch::Sender<Arc<Access>>, access: Access) {
    let policy = access.policy.clone();
    let old = active.send_replace(Arc::new(access));
    old.commits.close().await;
    tracing::info!(policy_digest = policy.digest(), "reloaded the policy and the tokens");
}

#[derive(Clone)]
struct AccessFiles {
    /// `None`: the built-in policy.
    policy: Option<PathBuf>,
    /// `None`: no tokens.
    tokens: Option<PathBuf>,
    mtls: Option<mtls::SubjectKind>,
    issuers: Vec<ConfiguredIssuer>,
    proxy: ProxyConfig,
}

#[derive(Clone)]
struct ConfiguredIssuer {
    name: String,
    config: JwtConfig,
    keys: KeySource,
    /// The inbox page's client id, if people log in there. It is the audience of their ID tokens.
    client_id: Option<String>,
}

#[derive(Clone)]
enum KeySource {
    File(PathBuf),
    Url(RemoteKeys),
}

impl ConfiguredIssuer {
    fn read(&self) -> Result<Issuer, FileErrors> {
        let keys = match &self.keys {
            KeySource::File(file) => Keys::Static(Arc::new(key_set(file)?)),
            KeySource::Url(fetched) => Keys::Remote(fetched.clone()),
        };
        let JwtConfig { issuer, audience, audience_claim, subject_claim, .. } = self.config.clone();
        let JwtConfig { groups_claim, alias_claim, max_lifetime, .. } = self.config.clone();
        let audiences = [Some(audience), self.client_id.clone()].into_iter().flatten().collect();
        Ok(Issuer {
            name: self.name.clone(),
            issuer,
            audiences,
            audience_claim,
            subject_claim,
            groups_claim,
            alias_claim,
            max_lifetime,
            keys,
        })
    }
}

fn key_set(file: &Path) -> Result<KeySet, FileErrors> {
    let file_error = |why: String| FileErrors(vec![format!("{}: {why}", file.display())]);
    let json =
        std::fs::read(file).map_err(|error| file_error(format!("cannot be read: {error}")))?;
    let keys = KeySet::parse(&json).map_err(file_error)?;
    if keys.is_empty() {
        return Err(file_error("contains no usable key".to_owned()));
    }
    Ok(keys)
}

impl AccessFiles {
    /// Starts fetching the keys of issuers that have a URL.
    fn of(config: &Config) -> Result<Self> {
        let inbox = config.inbox.as_ref();
        let issuers = config.auth.jwt.iter().map(|(name, config)| {
            let client_id = inbox.filter(|inbox| inbox.login == *name);
            let client_id = client_id.map(|inbox| inbox.client_id.clone());
            let keys = match &config.jwks {
                JwksSource::File(file) => KeySource::File(file.clone()),
                JwksSource::Url(url) => {
                    KeySource::Url(RemoteKeys::start(name, url.clone(), RefreshPolicy::default())?)
                }
            };
            Ok(ConfiguredIssuer { name: name.clone(), config: config.clone(), keys, client_id })
        });
        Ok(Self {
            policy: config.policy.file.clone(),
            tokens: config.auth.tokens.as_ref().map(|tokens| tokens.file.clone()),
            mtls: config.auth.mtls.as_ref().map(|mtls| mtls.subject),
            issuers: issuers.collect::<Result<_>>()?,
            proxy: config.proxy.clone(),
        })
    }

    /// Refetches the issuers' keys, because one may have been revoked.
    async fn fetch_keys(&self) {
        let refreshes = self.issuers.iter().filter_map(|issuer| match &issuer.keys {
            KeySource::Url(fetched) => Some(fetched.refresh()),
            KeySource::File(_) => None,
        });
        join_all(refreshes).await;
    }

    fn read(&self) -> Result<Access, FileErrors> {
        let policy = match &self.policy {
            Some(path) => read(path, |text| file::parse_with(text, &named_by(path))),
            None => file::parse(BUILT_IN).map_err(|errors| {
                FileErrors(
                    errors.iter().map(|error| format!("the built-in policy: {error}")).collect(),
                )
            }),
        };
        let mut errors = Vec::new();
        let policy = collect_errors(policy, &mut errors);
        let backends = policy.iter().map(|policy| policy.backends());
        errors.extend(backends.flat_map(|all| self.proxy.missing_settings(all)));
        let tokens = self.tokens.as_ref().map_or_else(
            || Some(Tokens::default()),
            |file| collect_errors(read(file, Tokens::parse), &mut errors),
        );
        let issuers =
            self.issuers.iter().filter_map(|one| collect_errors(one.read(), &mut errors)).collect();
        match (policy, tokens) {
            (Some(policy), Some(tokens)) if errors.is_empty() => {
                let forgotten = policy.unlisted_built_ins();
                if !forgotten.is_empty() && policy.unlisted_actions() != UnlistedActions::Gate {
                    tracing::warn!(
                        ?forgotten,
                        "the policy does not list some built-in actions, so it refuses them"
                    );
                }
                announce_observed(&policy);
                let policy = Arc::new(policy);
                Ok(Access { tokens, mtls: self.mtls, issuers, policy, commits: Commits::default() })
            }
            _ => Err(FileErrors(errors)),
        }
    }
}

/// Reports the backends in observe mode in the log and the metrics, so that nobody assumes they are
/// protected.
fn announce_observed(policy: &Policy) {
    METRICS.backend_observed.reset();
    for backend in policy.backends().observed() {
        METRICS.backend_observed.with_label_values(&[backend.label()]).set(1);
        tracing::warn!("{}", backend.observed_warning());
    }
}

/// Collects the errors of a file, if it has any.
fn collect_errors<T>(read: Result<T, FileErrors>, errors: &mut Vec<String>) -> Option<T> {
    match read {
        Ok(read) => Some(read),
        Err(FileErrors(found)) => {
            errors.extend(found);
            None
        }
    }
}
