//! Reads the policy, tokens and key files, at start and after each SIGHUP.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Result;
use approval_core::{
    parse::document::FileError,
    policy::file::{self, BUILT_IN},
};
use futures_util::future::join_all;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::spawn_blocking,
};

use crate::{
    auth::{
        Access,
        commit_rights::Commits,
        jwks::{Fetched, KeySet, Keys, RefreshPolicy},
        jwt::Issuer,
        mtls,
        tokens::Tokens,
    },
    config::{self, Config, JwksSource, JwtConfig, McpConfig, ProxyConfig},
    telemetry::outage::failing,
};

/// All faults of the files, each on a line: `FILE: line N: message`.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub(super) struct Faulty(Vec<String>);

/// Reads a file. The error has all its faults.
pub(super) fn read<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, Vec<FileError>>,
) -> Result<T, Faulty> {
    let name = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| Faulty(vec![format!("{name}: cannot be read: {error}")]))?;
    parse(&text)
        .map_err(|faults| Faulty(faults.iter().map(|fault| format!("{name}: {fault}")).collect()))
}

/// Reads the files, and reads them again after each SIGHUP. If all are good, they replace the old
/// ones together. Otherwise nothing changes.
pub(super) fn access(config: &Config) -> Result<watch::Receiver<Arc<Access>>> {
    // Before the first read, so that no signal is missed.
    let mut hangups = signal(SignalKind::hangup())?;
    let files = Files::of(config)?;
    let (in_force, access) = watch::channel(Arc::new(files.read()?));
    tokio::spawn(async move {
        // A signal that arrives during a reload causes another one.
        while hangups.recv().await.is_some() {
            files.fetch_keys().await;
            let files = files.clone();
            let read = spawn_blocking(move || files.read()).await;
            let is_good = matches!(read, Ok(Ok(_)));
            failing("reloading the policy and the tokens").set((!is_good).into());
            match read {
                Ok(Ok(access)) => replace(&in_force, access).await,
                Ok(Err(Faulty(faults))) => {
                    for fault in faults {
                        tracing::error!("{fault}");
                    }
                    tracing::error!("kept the old policy and tokens");
                }
                Err(error) => tracing::error!(%error, "kept the old policy and tokens"),
            }
        }
    });
    Ok(access)
}

/// Puts the files in force. When this returns, no commit relies on the old ones any more.
async fn replace(in_force: &watch::Sender<Arc<Access>>, access: Access) {
    let policy = access.policy.clone();
    let old = in_force.send_replace(Arc::new(access));
    old.commits.end().await;
    tracing::info!(policy_digest = policy.digest(), "reloaded the policy and the tokens");
}

#[derive(Clone)]
struct Files {
    /// `None`: the built-in policy.
    policy: Option<PathBuf>,
    /// `None`: no tokens.
    tokens: Option<PathBuf>,
    mtls: Option<mtls::Subject>,
    issuers: Vec<Named>,
    proxy: ProxyConfig,
    mcp: McpConfig,
}

/// A configured issuer.
#[derive(Clone)]
struct Named {
    name: String,
    config: JwtConfig,
    keys: Source,
    /// The inbox page's client id, if people log in there. It is the audience of their ID tokens.
    client_id: Option<String>,
}

#[derive(Clone)]
enum Source {
    File(PathBuf),
    Url(Fetched),
}

impl Named {
    fn read(&self) -> Result<Issuer, Faulty> {
        let keys = match &self.keys {
            Source::File(file) => Keys::Read(Arc::new(key_set(file)?)),
            Source::Url(fetched) => Keys::Fetched(fetched.clone()),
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

fn key_set(file: &Path) -> Result<KeySet, Faulty> {
    let faulty = |why: String| Faulty(vec![format!("{}: {why}", file.display())]);
    let json = std::fs::read(file).map_err(|error| faulty(format!("cannot be read: {error}")))?;
    let keys = KeySet::parse(&json).map_err(faulty)?;
    if keys.is_empty() {
        return Err(faulty("holds no key that can be used".to_owned()));
    }
    Ok(keys)
}

impl Files {
    /// Starts to fetch the keys of issuers with a URL.
    fn of(config: &Config) -> Result<Self> {
        let inbox = config.inbox.as_ref();
        let issuers = config.auth.jwt.iter().map(|(name, config)| {
            let client_id = inbox.filter(|inbox| inbox.login == *name);
            let client_id = client_id.map(|inbox| inbox.client_id.clone());
            let keys = match &config.jwks {
                JwksSource::File(file) => Source::File(file.clone()),
                JwksSource::Url(url) => {
                    Source::Url(Fetched::start(name, url.clone(), RefreshPolicy::default())?)
                }
            };
            Ok(Named { name: name.clone(), config: config.clone(), keys, client_id })
        });
        Ok(Self {
            policy: config.policy.file.clone(),
            tokens: config.auth.tokens.as_ref().map(|tokens| tokens.file.clone()),
            mtls: config.auth.mtls.as_ref().map(|mtls| mtls.subject),
            issuers: issuers.collect::<Result<_>>()?,
            proxy: config.proxy.clone(),
            mcp: config.mcp.clone(),
        })
    }

    /// Fetches the keys of issuers again: one may have been withdrawn.
    async fn fetch_keys(&self) {
        let refreshes = self.issuers.iter().filter_map(|issuer| match &issuer.keys {
            Source::Url(fetched) => Some(fetched.refresh()),
            Source::File(_) => None,
        });
        join_all(refreshes).await;
    }

    fn read(&self) -> Result<Access, Faulty> {
        let policy = match &self.policy {
            Some(path) => read(path, file::parse),
            None => file::parse(BUILT_IN).map_err(|faults| {
                Faulty(faults.iter().map(|fault| format!("the built-in policy: {fault}")).collect())
            }),
        };
        let mut faults = Vec::new();
        let policy = kept(policy, &mut faults);
        let routes = policy.iter().map(|policy| policy.routes());
        faults.extend(routes.flat_map(|routes| config::missing(&self.proxy, &self.mcp, routes)));
        let tokens = self.tokens.as_ref().map_or_else(
            || Some(Tokens::default()),
            |file| kept(read(file, Tokens::parse), &mut faults),
        );
        let issuers = self.issuers.iter().filter_map(|one| kept(one.read(), &mut faults)).collect();
        match (policy, tokens) {
            (Some(policy), Some(tokens)) if faults.is_empty() => {
                let forgotten = file::forgotten(&policy);
                if !forgotten.is_empty() {
                    let unlisted = policy.unlisted_actions().as_str();
                    tracing::warn!(
                        ?forgotten,
                        unlisted,
                        "the policy does not list some built-in actions"
                    );
                }
                let policy = Arc::new(policy);
                Ok(Access { tokens, mtls: self.mtls, issuers, policy, commits: Commits::default() })
            }
            _ => Err(Faulty(faults)),
        }
    }
}

/// Collects the faults of a file, if it has any.
fn kept<T>(read: Result<T, Faulty>, faults: &mut Vec<String>) -> Option<T> {
    match read {
        Ok(read) => Some(read),
        Err(Faulty(found)) => {
            faults.extend(found);
            None
        }
    }
}
