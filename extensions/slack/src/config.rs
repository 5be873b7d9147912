//! `[auth.slack]`, and the clients that it describes.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use approval_slack_api::{ApiUrl, WebApi};
use serde::Deserialize;

/// `[auth.slack]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlackConfig {
    /// A file with the bot token, which opens dialogs and looks up users.
    pub token_file: PathBuf,
    /// A file with the app-level token, which opens the connection for Socket Mode.
    pub app_token_file: PathBuf,
    #[serde(default)]
    api_url: ApiUrl,
}

impl SlackConfig {
    /// Resolves the paths of the files relative to `dir`.
    pub fn resolve_paths(self, dir: &Path) -> Self {
        Self {
            token_file: dir.join(self.token_file),
            app_token_file: dir.join(self.app_token_file),
            ..self
        }
    }
}

/// Slack's Web API, with each of the two tokens.
pub struct Settings {
    pub(crate) bot: WebApi,
    pub(crate) app: WebApi,
}

impl Settings {
    /// Reads the tokens. It makes no call, so an outage of Slack cannot prevent a start.
    ///
    /// # Errors
    ///
    /// If a file cannot be read, or holds anything but one token.
    pub fn read(config: &SlackConfig) -> Result<Self> {
        let SlackConfig { token_file, app_token_file, api_url } = config;
        Ok(Self {
            bot: WebApi::new(api_url, token_file).context("auth.slack.token_file")?,
            app: WebApi::new(api_url, app_token_file).context("auth.slack.app_token_file")?,
        })
    }
}
