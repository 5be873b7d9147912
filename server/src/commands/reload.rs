//! `reload`: makes this machine's server read its policy and tokens again, and reports the result.
//!
//! Unlike SIGHUP, `POST /reload` on the admin listener has a response. That listener has no
//! credentials, so the request carries a [fingerprint](files::fingerprint) of the files, and the
//! server activates only files that have it. That takes read access to them, and also detects a
//! server that reads other files. Other machines and browsers are refused before that, because
//! their requests would delay the reload that removes a stolen credential.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use approval_notify::EndpointGroup;
use approval_policy::Policy;
use approval_routes::backend::Mode;
use approval_runtime::http_client;
use approval_runtime::http_server::LocalClient;
use axum::{
    Router,
    extract::{DefaultBodyLimit, State},
    http::{Extensions, HeaderMap, header::ORIGIN},
    routing::post,
};
use reqwest::{StatusCode, Url};
use tokio::sync::{mpsc, oneshot};

use super::{
    files::{self, CheckedFiles, ReloadRequest},
    health::reachable,
    init::templates::{CONFIG_FILE, DEV_CONFIG_FILE},
};
use crate::config::{Config, default_data_dir, dev_config_file};

const PATH: &str = "/reload";

/// A fingerprint has 64 hex digits.
const MAX_BODY_BYTES: usize = 64;

/// The admin listener closes a connection after this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The configuration in this directory, or else that of `dev`.
pub(super) fn find_config() -> Option<PathBuf> {
    let dev_config = dev_config_file().unwrap_or_else(|| default_data_dir().join(DEV_CONFIG_FILE));
    [CONFIG_FILE.into(), DEV_CONFIG_FILE.into(), dev_config].into_iter().find(|file| file.exists())
}

pub(super) async fn run(file: &Path) -> Result<()> {
    let config = if file.ends_with(DEV_CONFIG_FILE) {
        Config::load_without_environment(file)
    } else {
        Config::load(file)
    };
    let config = config.map_err(|why| anyhow!(why))?;

    let CheckedFiles { access, fingerprint, warnings } =
        files::check(&config).map_err(|mut errors| {
            errors.0.push("nothing was reloaded: the server keeps its old policy".to_owned());
            errors
        })?;
    let policy = access.policy();
    EndpointGroup::check_topics(&config.notify).context("nothing was reloaded")?;

    let address = reachable(&config, "reload")?;
    let url = Url::parse(&format!("http://{address}{PATH}"))?;
    let request = http_client::new(&url)?.post(url).timeout(TIMEOUT).body(fingerprint);
    let response = async {
        let response = request.send().await?;
        Ok::<_, reqwest::Error>((response.status(), response.text().await?))
    };
    let (status, digest) =
        response.await.map_err(reqwest::Error::without_url).with_context(|| {
            format!("the reload is not confirmed: no response from a server on {address}")
        })?;

    if status != StatusCode::OK || digest != policy.digest() {
        bail!(
            "the server on {address} kept its old policy, because it does not read the files \
             that {} names; see its log",
            file.display()
        );
    }

    print_line!("reloaded {}: policy digest {digest}{}", reloaded_files(&config), modes(policy));
    for warning in warnings {
        print_line!("warning: {warning}");
    }
    Ok(())
}

/// The configuration itself is not among them, because it needs a restart.
fn reloaded_files(config: &Config) -> String {
    let tokens = config.auth.tokens.iter().map(|tokens| &tokens.file);
    let topics = config.notify.iter().filter_map(|endpoint| endpoint.topics_file.as_ref());
    let files = [&config.policy.file].into_iter().chain(tokens).chain(topics);
    let names: Vec<String> = files.map(|file| file.display().to_string()).collect();
    names.join(", ")
}

/// A line for each backend. Each begins with a line feed.
fn modes(policy: &Policy) -> String {
    let lines = policy.backends().iter().map(|backend| {
        let name = &backend.name;
        match (backend.mode, backend.routes.enforced_count()) {
            (Mode::Enforce, _) => format!("\n{name}: enforced"),
            (Mode::Observe, 0) => format!("\n{name}: only observed"),
            (Mode::Observe, count) => {
                format!("\n{name}: only observed, except where enforce = true ({count})")
            }
        }
    });
    lines.collect()
}

/// The server's side. It responds with the digest of the policy that has taken effect.
pub(super) fn route(requests: mpsc::Sender<ReloadRequest>) -> Router {
    Router::new()
        .route(PATH, post(handle_reload))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(requests)
}

async fn handle_reload(
    State(requests): State<mpsc::Sender<ReloadRequest>>,
    extensions: Extensions,
    headers: HeaderMap,
    fingerprint: String,
) -> Result<String, StatusCode> {
    if !is_from_a_local_program(&extensions, &headers) {
        return Err(StatusCode::FORBIDDEN);
    }
    let (reply, digest) = oneshot::channel();
    // If this fails, the reply is dropped, too.
    let _ = requests.send(ReloadRequest { fingerprint, reply }).await;
    digest.await.map_err(|_| StatusCode::CONFLICT)
}

/// Browsers send `Origin` with every POST, also to a name that was rebound to this machine.
fn is_from_a_local_program(extensions: &Extensions, headers: &HeaderMap) -> bool {
    extensions.get::<LocalClient>().is_some() && !headers.contains_key(ORIGIN)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn other_machines_and_browsers_cannot_reload() {
        let mut extensions = Extensions::new();
        let mut headers = HeaderMap::new();
        assert!(!is_from_a_local_program(&extensions, &headers));
        extensions.insert(LocalClient);
        assert!(is_from_a_local_program(&extensions, &headers));
        headers.insert(ORIGIN, HeaderValue::from_static("null"));
        assert!(!is_from_a_local_program(&extensions, &headers));
    }
}
