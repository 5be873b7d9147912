//! `policy test`: compares the outcomes of `policy explain` with those that a file expects.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use approval_api::escape::Sentence;
use approval_command::files;
use approval_policy::{
    Policy, file,
    parse::document::{self, FileError, FileErrors},
};
use serde::Deserialize;

use self::example::Example;
use super::{config::Config, explain::Explanation};
use crate::output::plain;

mod example;

#[derive(clap::Args)]
pub(crate) struct TestArgs {
    /// The policy file.
    policy: PathBuf,
    /// A TOML file of named examples, each with its expected outcome.
    tests: PathBuf,
    /// The server's configuration file. Without it, tests assume the default proxy settings and a
    /// redaction key.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TestFile {
    #[serde(default)]
    tests: Vec<Example>,
}

pub(super) fn run(arguments: &TestArgs) -> Result<()> {
    let TestArgs { policy, tests, config } = arguments;
    let config = config.as_deref().map(Config::load).transpose()?;
    let policy = files::read(policy, |text| file::parse_with(text, &files::named_by(policy)))?;
    if let Some(config) = &config {
        // The server would reject this policy, and after a reload keep the old one.
        let missing = config.proxy.missing_settings(policy.backends());
        ensure!(missing.is_empty(), "{}", missing.join("\n"));
    }
    let results = files::read(tests, |text| run_file(text, tests, &policy, config.as_ref()))?;
    let total = results.len();
    let failures: Vec<String> = results.into_iter().flatten().collect();
    plain(&failures.concat())?;
    ensure!(failures.is_empty(), "{} of {total} tests failed", failures.len());
    Ok(plain(&format!("{total} of {total} tests passed\n"))?)
}

/// For each test, the report of its failure, or `None` if it passes.
fn run_file(
    text: &str,
    path: &Path,
    policy: &Policy,
    config: Option<&Config>,
) -> Result<Vec<Option<String>>, Vec<FileError>> {
    let TestFile { tests } = document::parse(text).map_err(|error| vec![error])?;
    let mut errors = FileErrors::of(text);
    if tests.is_empty() {
        errors.add(&(0..0), "there are no tests: add a [[tests]] table");
    }

    let mut names = BTreeSet::new();
    let mut results = Vec::new();
    for example in &tests {
        let name = example.name.get_ref().trim();
        if name.is_empty() || !names.insert(name) {
            errors.add(&example.name.span(), "each test needs its own name");
        }
        let key_errors = example.key_errors();
        if !key_errors.is_empty() {
            for message in key_errors {
                errors.add(&example.name.span(), message);
            }
            continue;
        }

        match example.explain(policy, config, path) {
            Ok(actual) => results.push(failure_report(example, &actual)),
            Err(error) => errors.add(&example.name.span(), format!("{error:#}")),
        }
    }

    errors.finish()?;
    Ok(results)
}

fn failure_report(example: &Example, explanation: &Explanation) -> Option<String> {
    let differences = example.differences(explanation);
    if differences.is_empty() {
        return None;
    }
    let mut report = format!("FAILED: {}\n", Sentence(example.name.get_ref()));
    for (expected, actual) in differences {
        report += &format!("  expected: {expected}\n  actual:   {actual}\n");
    }
    for line in explanation.text.lines() {
        report += &format!("  | {line}\n");
    }
    Some(report + "\n")
}
