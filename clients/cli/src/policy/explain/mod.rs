//! `policy explain`: prints what happens to an HTTP request behind a proxy, or to an operation.

use std::{collections::HashMap, fmt::Write, path::PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use approval_api::{
    escape::Sentence,
    names::{Principal, Tag},
};
use approval_command::files;
use approval_core::approval::{Terms, workspace::Placement};
use approval_policy::{
    Policy, Requirement, file,
    routes::{GatedRequest, HEADER_SEPARATOR, HttpRequest, Refusal, Treatment},
};
use aws_lc_rs::hmac;
use serde_json::Value;

use super::config::Config;
use crate::output::plain;

mod budgets;
mod operation;

/// The configuration files that `approval-authority init` and `dev` write, in order of preference.
const CONFIG_FILES: [&str; 2] = ["approval-authority.toml", "dev.toml"];

#[derive(clap::Args)]
pub(crate) struct ExplainArgs {
    /// The method, such as DELETE.
    #[arg(required_unless_present = "action")]
    method: Option<String>,
    /// The path and the query.
    #[arg(required_unless_present = "action")]
    path: Option<String>,
    /// The backend that the proxy selects [default: the policy's only backend]
    #[arg(long, value_name = "NAME", conflicts_with = "action")]
    backend: Option<String>,
    /// A header, such as "X-Team: red"; can be repeated.
    #[arg(long = "header", value_name = "HEADER", value_parser = header)]
    headers: Vec<(String, String)>,
    /// The body, or @FILE to read it from a file.
    #[arg(long, default_value = "", hide_default_value = true)]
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

fn header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or("must be NAME: VALUE")?;
    Ok((name.trim().to_ascii_lowercase(), value.trim().to_owned()))
}

pub(super) fn run(arguments: ExplainArgs) -> Result<()> {
    Ok(plain(&(explain(arguments)? + "\n"))?)
}

fn explain(arguments: ExplainArgs) -> Result<String> {
    let found = || CONFIG_FILES.into_iter().map(PathBuf::from).find(|file| file.exists());
    let config = arguments.config.or_else(found);
    let has_config = config.is_some();
    let config = match config {
        Some(file) => Config::load(&file)?,
        None if arguments.policy.is_some() => Config::default(),
        None => bail!("this directory has no {}: pass --policy or --config", CONFIG_FILES[0]),
    };
    let file = arguments.policy.or(config.policy);
    let file = file.context("the configuration does not set policy.file: pass --policy")?;
    let policy = files::read(&file, |text| file::parse_with(text, &files::named_by(&file)))?;
    if let Some(explanation) = arguments.operation.explanation(&policy, &arguments.tags)? {
        return Ok(explanation);
    }
    let method = arguments.method.unwrap_or_default();
    let path = arguments.path.unwrap_or_default();
    let body = match arguments.body.strip_prefix('@') {
        Some(file) => std::fs::read(file).with_context(|| format!("cannot read {file}"))?,
        None => arguments.body.into_bytes(),
    };
    let mut headers: HashMap<String, String> = HashMap::new();
    for (name, value) in arguments.headers {
        let joined = headers.remove(&name).map(|first| format!("{first}{HEADER_SEPARATOR}{value}"));
        headers.insert(name, joined.unwrap_or(value));
    }
    // Clients send it with each body.
    headers.entry("content-length".to_owned()).or_insert_with(|| body.len().to_string());
    let headers: Vec<(&str, &str)> =
        headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let host = headers.iter().find(|(name, _)| *name == "host").map_or("", |(_, value)| value);
    let request = HttpRequest {
        method: &method,
        host,
        target: &path,
        headers: &headers,
        body: &body,
        ..HttpRequest::default()
    };
    if policy.backends().is_empty() {
        let why = "the policy has no routes or tools, so proxy checks are disabled";
        return Ok(format!("refuse: {why}"));
    }
    let names: Vec<&str> = policy.backends().iter().map(|backend| backend.name.as_str()).collect();
    let advice = format!("set --backend to one of {}", names.join(", "));
    let name = match (arguments.backend.as_deref(), names.as_slice()) {
        (_, []) => bail!("the policy has no backends"),
        (Some(name), _) | (None, &[name]) => name,
        (None, _) => bail!("the policy has several backends: {advice}"),
    };
    let backend = policy.backends().get(Some(name)).map_err(|why| anyhow!("{why}: {advice}"))?;
    // Only the server can read the key, and each hidden value looks the same without it.
    // A policy without a configuration is explained as if there were one.
    let has_key = config.proxy.redaction_key_file.is_some() || !has_config;
    let redaction_key = has_key.then(|| hmac::Key::new(hmac::HMAC_SHA256, &[]));
    let decision = backend.decide(&request, &config.proxy.settings(redaction_key));
    let mut text = describe(&policy, &decision.treatment, &arguments.tags)?;
    if decision.is_waived {
        text.insert_str(0, "pass: the backend is only observed. If it were enforced:\n");
    }
    if request.header("upgrade").is_some() {
        let verb = if decision.may_upgrade { "may" } else { "may not" };
        text += &format!("\nIt {verb} open a WebSocket.");
    }
    Ok(text)
}

fn describe(policy: &Policy, gating: &Treatment, tags: &[Tag]) -> Result<String> {
    Ok(match gating {
        Treatment::Ungated => "allow: the request needs no approval".to_owned(),
        Treatment::Gated(gated) => describe_gated(policy, gated, tags)?,
        Treatment::Refused(refusal) => {
            let (code, why) = match refusal {
                Refusal::Invalid(why) => (400, why),
                Refusal::Incomplete(why) => (413, why),
                Refusal::Unlisted(why) | Refusal::ByPolicy(why) => (403, why),
            };
            format!("refuse: {code}, {}", Sentence(why))
        }
    })
}

fn describe_gated(policy: &Policy, gated: &GatedRequest, tags: &[Tag]) -> Result<String> {
    let GatedRequest { namespace, workspace_id, action, context, idempotent, .. } = gated;
    let what = format!("{action} in {}", Sentence(workspace_id.as_str()));
    let nobody = Principal::parse("tokens:nobody").map_err(|error| anyhow!(error))?;
    let operation = gated.operation(nobody, operation::example_person(policy));
    let placement =
        Placement { path: vec![workspace_id.clone()], tags: tags.iter().cloned().collect() };
    let case_explanation = operation::amounts(policy, &operation)
        + &operation::case_explanation(policy, &operation, &placement, Some(gated));
    let mut text = match policy.requirement(
        &operation,
        Some(&gated.proxied()),
        &gated.reason,
        Some(&placement),
    ) {
        Ok(Requirement::Gated(Terms { refusal: Some(why), .. })) => {
            return Ok(format!("refuse: 403, {}", Sentence(&why)));
        }
        Ok(Requirement::Gated(terms)) => {
            budgets::explain(policy, &operation, &terms.charges, &what, "until it is approved")
        }
        Ok(Requirement::Exempt | Requirement::Unlisted) => {
            return Ok(format!("allow: {what} needs no approval{case_explanation}"));
        }
        Err(error) => return Ok(format!("refuse: 400, {}", Sentence(&error.to_string()))),
    };
    let context: Value = serde_json::from_str(context.as_str()).unwrap_or_default();
    // Writing to a string cannot fail.
    let _ = write!(text, "\nnamespace: {namespace}\ncontext: {}", Sentence(&context.to_string()));
    text += &case_explanation;
    let wait = gated.wait.within(None);
    if !wait.is_zero() {
        let _ = write!(text, "\nA held request waits up to {wait:?} for the decision.");
    }
    if *idempotent {
        text.push_str("\nA retry with the same Idempotency-Key is allowed again.");
    }
    Ok(text)
}
