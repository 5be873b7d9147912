//! `policy explain`: prints what happens to an HTTP request behind a proxy, or to an operation.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use approval_api::names::Tag;
use approval_command::files;
use approval_core::approval::Terms;
use approval_policy::file;
use serde::Deserialize;

pub(super) use self::{
    operation::{OperationInput, parse_context},
    request::RequestInput,
};
use super::config::Config;
use crate::output::plain;

mod budgets;
mod operation;
mod request;

/// The configuration files that `approval-authority init` and `dev` write, in order of preference.
const CONFIG_FILES: [&str; 2] = ["approval-authority.toml", "dev.toml"];

#[derive(clap::Args)]
pub(crate) struct ExplainArgs {
    /// The method, such as DELETE.
    #[arg(
        required_unless_present = "action",
        conflicts_with_all = ["action", "workspace", "above", "context", "namespace"]
    )]
    method: Option<String>,
    /// The path and the query.
    #[arg(required_unless_present = "action")]
    path: Option<String>,
    /// The backend that the proxy selects [default: the policy's only backend]
    #[arg(long, value_name = "NAME", conflicts_with = "action")]
    backend: Option<String>,
    /// A header, such as "X-Team: red"; can be repeated.
    #[arg(long = "header", value_name = "HEADER", value_parser = header, conflicts_with = "action")]
    headers: Vec<(String, String)>,
    /// The body, or @FILE to read it from a file.
    #[arg(long, default_value = "", hide_default_value = true, conflicts_with = "action")]
    body: String,
    /// The policy file [default: policy.file from the configuration]
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// The configuration file. Only policy.file and [proxy] matter [default:
    /// approval-authority.toml or dev.toml in this directory]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The tags of the workspace and its ancestors, separated by commas.
    #[arg(long, value_name = "TAGS", value_delimiter = ',', value_parser = |tag: &str| Tag::parse(tag))]
    tags: Vec<Tag>,
    #[command(flatten)]
    operation: operation::OperationArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Allow,
    Hold,
    Refuse,
    /// Refused as malformed or incomplete, before any case or refusal is evaluated.
    Invalid,
    /// The request is not held or refused, but only because the backend is in observe mode.
    Pass,
}

impl Outcome {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Hold => "hold",
            Self::Refuse => "refuse",
            Self::Invalid => "invalid",
            Self::Pass => "pass",
        }
    }
}

/// `policy explain` prints the text, and `policy test` compares the other fields.
pub(super) struct Explanation {
    pub outcome: Outcome,
    /// The terms of an operation that is held, or allowed only within a budget.
    pub terms: Option<Terms>,
    /// Whether the policy lacks the action, the route or the tool.
    pub is_unlisted: bool,
    /// Escaped for a terminal, without a final newline.
    pub text: String,
}

impl Explanation {
    fn new(outcome: Outcome, text: String) -> Self {
        Self { outcome, terms: None, is_unlisted: false, text }
    }

    fn unlisted(outcome: Outcome, text: String) -> Self {
        Self { is_unlisted: true, ..Self::new(outcome, text) }
    }
}

fn header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or("must be NAME: VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

pub(super) fn run(arguments: ExplainArgs) -> Result<()> {
    Ok(plain(&(explain(arguments)?.text + "\n"))?)
}

fn explain(arguments: ExplainArgs) -> Result<Explanation> {
    let config = match arguments.config.or_else(find_config) {
        Some(file) => Some(Config::load(&file)?),
        None if arguments.policy.is_some() => None,
        None => bail!("this directory has no {}: pass --policy or --config", CONFIG_FILES[0]),
    };
    let file = arguments.policy.or_else(|| config.as_ref()?.policy.clone());
    let file = file.context("the configuration does not set policy.file: pass --policy")?;
    let policy = files::read(&file, |text| file::parse_with(text, &files::named_by(&file)))?;

    if let Some(operation) = arguments.operation.input()? {
        return operation.explain(&policy, &arguments.tags);
    }

    let body = match arguments.body.strip_prefix('@') {
        Some(file) => std::fs::read(file).with_context(|| format!("cannot read {file}"))?,
        None => arguments.body.into_bytes(),
    };
    let request = RequestInput {
        method: arguments.method.unwrap_or_default(),
        path: arguments.path.unwrap_or_default(),
        backend: arguments.backend,
        headers: arguments.headers,
        body,
    };
    request.explain(&policy, config.as_ref(), &arguments.tags, "--backend")
}

/// Looks for a configuration file in the working directory.
fn find_config() -> Option<PathBuf> {
    CONFIG_FILES.into_iter().map(PathBuf::from).find(|file| file.exists())
}
