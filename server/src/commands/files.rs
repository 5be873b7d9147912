//! Reads the policy, tokens and key files, at startup and for each reload.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use approval_api::{digest::sha256_hex, text_file};
use approval_command::files::{FileErrors, named_by, read};
use approval_engine::auth::{
    Access,
    jwks::{KeySet, Keys, RefreshPolicy, RemoteKeys},
    jwt::Issuer,
    mtls,
    tokens::Tokens,
};
use approval_notify::{config::NotifyConfig, routing_warnings};
use approval_policy::{
    Policy, SlackListing,
    file::{self, KnownNames},
    proxy_config::ProxyConfig,
};
use approval_runtime::{
    restart::restart_on_panic,
    telemetry::{metrics::METRICS, outage::failing},
};
use futures_util::future::join_all;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{Mutex, mpsc, oneshot, watch},
    task::spawn_blocking,
    time::sleep,
};

use crate::config::{Config, JwksSource, JwtConfig};

/// The delay after a request with a wrong fingerprint. Any program on this machine can
/// send one, and each makes the server read its files.
const WRONG_FINGERPRINT_DELAY: Duration = Duration::from_secs(1);

/// Asks for a reload, if the files have this [`fingerprint`].
pub(super) struct ReloadRequest {
    pub(super) fingerprint: String,
    /// Receives the new policy's digest. It is dropped if the old files are kept.
    pub(super) reply: oneshot::Sender<String>,
}

/// The content of valid files.
pub(super) struct CheckedFiles {
    pub(super) access: Access,
    /// See [`fingerprint`].
    pub(super) fingerprint: String,
    /// About the names in the policy that match nobody or lack a role, each with its file and line.
    pub(super) warnings: Vec<String>,
}

/// Loads the files, and reloads them after each SIGHUP or request. If all are valid, they replace
/// the old ones atomically. Otherwise nothing changes.
pub(super) fn access(
    config: &Config,
    requests: mpsc::Receiver<ReloadRequest>,
) -> Result<watch::Receiver<Arc<Access>>> {
    // Before the first read, so that no signal is missed.
    let hangups = signal(SignalKind::hangup())?;
    let files = AccessFiles::of(config, |_| true)?;
    let first = files.read()?;
    announce(&first);
    let (active, access) = watch::channel(Arc::new(first.access));
    let triggers = Mutex::new((hangups, requests));
    tokio::spawn(async move {
        restart_on_panic("reloading", || reload_on_demand(&files, &active, &triggers)).await;
    });
    Ok(access)
}

/// Checks the files as a server does.
pub(super) fn check(config: &Config) -> Result<CheckedFiles, FileErrors> {
    let files = AccessFiles::of(config, |keys| matches!(keys, JwksSource::File(_)));
    files.map_err(|why| FileErrors(vec![why.to_string()]))?.read()
}

/// Reads a policy, and the descriptor sets that it names.
pub(super) fn read_policy(path: &Path) -> Result<Policy, FileErrors> {
    read(path, |text| file::parse_with(text, &named_by(path)))
}

/// SHA-256 (hex) of the policy's digest, the digests of the issuers' key files and the text of the
/// tokens file. Viewers know the policy's digest, but not the tokens' hashes.
pub(super) fn fingerprint(policy: &Policy, key_digests: &str, tokens: &str) -> String {
    sha256_hex(format!("{}\0{key_digests}\0{tokens}", policy.digest()))
}

async fn reload_on_demand(
    files: &AccessFiles,
    active: &watch::Sender<Arc<Access>>,
    triggers: &Mutex<(Signal, mpsc::Receiver<ReloadRequest>)>,
) {
    let (hangups, requests) = &mut *triggers.lock().await;
    loop {
        // A signal that arrives during a reload causes another one.
        tokio::select! {
            Some(()) = hangups.recv() => reload_on_signal(files, active).await,
            Some(request) = requests.recv() => reload_on_request(files, active, request).await,
            else => break,
        }
    }
}

async fn reload_on_signal(files: &AccessFiles, active: &watch::Sender<Arc<Access>>) {
    files.fetch_keys().await;
    match files.reread().await {
        Some(checked) => replace(active, checked).await,
        None => {
            failing("policy_reload").set(1);
            tracing::error!("kept the old policy and tokens");
        }
    }
}

async fn reload_on_request(
    files: &AccessFiles,
    active: &watch::Sender<Arc<Access>>,
    request: ReloadRequest,
) {
    let read = files.reread().await.filter(|read| read.fingerprint == request.fingerprint);
    let Some(checked) = read else {
        tracing::warn!("ignored a reload request: its sender has checked different files");
        drop(request);
        return sleep(WRONG_FINGERPRINT_DELAY).await;
    };
    files.fetch_keys().await;
    let digest = checked.access.policy().digest().to_owned();
    replace(active, checked).await;
    // The sender may have stopped waiting.
    let _ = request.reply.send(digest);
}

/// Activates the new files. When this returns, no commit relies on the old ones any more.
async fn replace(active: &watch::Sender<Arc<Access>>, checked: CheckedFiles) {
    let policy = checked.access.policy().clone();
    announce(&checked);
    failing("policy_reload").set(0);
    let old = active.send_replace(Arc::new(checked.access));
    old.retire().await;
    tracing::info!(policy_digest = policy.digest(), "reloaded the policy and the tokens");
}

#[derive(Clone)]
struct AccessFiles {
    policy: PathBuf,
    /// `None`: no tokens.
    tokens: Option<PathBuf>,
    mtls: Option<mtls::SubjectKind>,
    issuers: Vec<ConfiguredIssuer>,
    /// `None`: people do not decide in Slack.
    slack: Option<SlackListing>,
    /// The known names without the tokens, which each read supplies.
    known_names: KnownNames,
    /// Their filters are compared with each policy.
    endpoints: Vec<NotifyConfig>,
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
    /// Appends the digest of its key file to `key_digests`, if it has one.
    fn read(&self, key_digests: &mut String) -> Result<Issuer, FileErrors> {
        let keys = match &self.keys {
            KeySource::File(file) => Keys::Static(Arc::new(key_set(file, key_digests)?)),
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

fn key_set(file: &Path, key_digests: &mut String) -> Result<KeySet, FileErrors> {
    parse_key_file(file, key_digests)
        .map_err(|why| FileErrors(vec![format!("{}: {why}", file.display())]))
}

fn parse_key_file(file: &Path, key_digests: &mut String) -> Result<KeySet, String> {
    let json = text_file::read(file).map_err(|error| format!("cannot be read: {error}"))?;
    key_digests.push_str(&sha256_hex(&json));
    let keys = KeySet::parse(json.as_bytes()).map_err(|error| error.to_string())?;
    if keys.is_empty() {
        return Err("contains no usable key".to_owned());
    }
    Ok(keys)
}

impl AccessFiles {
    /// Starts fetching the keys of issuers that have a URL. `includes` selects the issuers.
    fn of(config: &Config, includes: fn(&JwksSource) -> bool) -> Result<Self> {
        let inbox = config.inbox.as_ref();
        let issuers = config.auth.jwt.iter().filter(|(_, issuer)| includes(&issuer.jwks));
        let issuers = issuers.map(|(name, config)| {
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
            slack: config.slack_listing(),
            known_names: KnownNames {
                authenticators: config.authenticators(),
                issuers_with_groups: config.issuers_with_groups(),
                tokens: None,
            },
            proxy: config.proxy.clone(),
            endpoints: config.notify.clone(),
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

    /// Like [`read`](Self::read), but it blocks no task, and logs the errors.
    async fn reread(&self) -> Option<CheckedFiles> {
        let files = self.clone();
        let errors = match spawn_blocking(move || files.read()).await {
            Ok(Ok(read)) => return Some(read),
            Ok(Err(FileErrors(errors))) => errors,
            Err(error) => vec![error.to_string()],
        };
        for error in errors {
            tracing::error!("{error}");
        }
        None
    }

    fn read(&self) -> Result<CheckedFiles, FileErrors> {
        let mut errors = Vec::new();
        let policy = collect_errors(read_policy(&self.policy), &mut errors);
        let backends = policy.iter().map(|policy| policy.backends());
        errors.extend(backends.flat_map(|all| self.proxy.missing_settings(all)));

        let tokens = match &self.tokens {
            Some(file) => {
                let parsed =
                    read(file, |text| Tokens::parse(text).map(|tokens| (tokens, text.to_owned())));
                collect_errors(parsed, &mut errors)
            }
            None => Some((Tokens::default(), String::new())),
        };

        let mut key_digests = String::new();
        let issuers = self.issuers.iter().map(|one| one.read(&mut key_digests));
        let issuers = issuers.filter_map(|one| collect_errors(one, &mut errors)).collect();

        match (policy, tokens) {
            (Some(policy), Some((tokens, tokens_text))) if errors.is_empty() => {
                let fingerprint = fingerprint(&policy, &key_digests, &tokens_text);
                let mut warnings = self.name_warnings(&policy, &tokens);
                warnings.extend(routing_warnings(&self.endpoints, &policy));
                let policy = match self.slack.clone() {
                    Some(listing) => policy.with_slack(listing),
                    None => policy,
                };
                let policy = match self.issuers.iter().find(|issuer| issuer.client_id.is_some()) {
                    Some(issuer) => policy.with_page_issuer(&issuer.name),
                    None => policy,
                };
                let access = Access::new(tokens, issuers, self.mtls, Arc::new(policy));
                Ok(CheckedFiles { access, fingerprint, warnings })
            }
            _ => Err(FileErrors(errors)),
        }
    }

    fn name_warnings(&self, policy: &Policy, tokens: &Tokens) -> Vec<String> {
        let known = KnownNames { tokens: Some(tokens.names()), ..self.known_names.clone() };
        let mut warnings = file::unbound_groups(policy.text(), policy);
        warnings.extend(file::unknown_names(policy.text(), &known));
        if let Some(listing) = &self.slack {
            warnings.extend(file::unlisted_slack_users(policy.text(), policy, listing));
        }
        warnings.iter().map(|warning| format!("{}: {warning}", self.policy.display())).collect()
    }
}

/// Reports a policy that takes effect, in the log and the metrics. Backends in observe mode appear
/// in both, so that nobody assumes they are protected.
fn announce(checked: &CheckedFiles) {
    METRICS.policy_info.reset();
    METRICS.policy_info.with_label_values(&[checked.access.policy().digest()]).set(1);
    for warning in &checked.warnings {
        tracing::warn!("{warning}");
    }
    METRICS.backend_observed.reset();
    for backend in checked.access.policy().backends().observed() {
        METRICS.backend_observed.with_label_values(&[backend.name.as_str()]).set(1);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_changes_with_a_key_file() {
        let policy = file::parse("version = 1\n");
        let dir = tempfile::tempdir().unwrap();
        let policy = policy.unwrap();
        let path = dir.path().join("keys.json");
        let fingerprint_with = |keys: &str| {
            std::fs::write(&path, keys).unwrap();
            let mut key_digests = String::new();
            drop(key_set(&path, &mut key_digests));
            fingerprint(&policy, &key_digests, "")
        };
        assert_ne!(fingerprint_with(r#"{"keys":[]}"#), fingerprint_with(r#"{"keys":[{}]}"#));
    }
}
