//! `connect`: sets up a laptop. It stores the agent's token, installs hooks and sends a test
//! request.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};

use approval_api::escape::Visible;
use approval_client::{
    answer::{self, Answer},
    is_loopback,
    proto::{ApprovalState, WithdrawApprovalRequest},
};
use approval_command::files::write_private;
use approval_runtime::process::stop_signal;
use approval_shell::field::RUN_COMMAND;
use clap::{Args, Parser, ValueEnum, builder::NonEmptyStringValueParser};
use http::{Uri, uri::Scheme};
use serde_json::json;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    agent::Agent,
    gate::{GateArgs, tool_patterns},
    install::{self, Install},
    installed::GateLine,
};
use crate::{
    ask::{ask, ask_secret, is_interactive},
    authority::Authority,
    environment::state_dir,
    exit::{CommandFailure, Exit},
    output::{plain, print_stderr},
    runtime::on_this_thread,
    wait::is_decided_by,
};

/// The command in the test request. Nobody runs it.
const TEST_COMMAND: &str = "echo 'This laptop is connected'";

#[derive(Args)]
#[command(after_help = "\
`approval-authority init` and `person add` print this command for each person. It asks for the \
agent's token, or reads it from stdin, and stores it in a file that only you can read. An \
existing hook keeps its other options, such as --rules and --wait.

Examples:
  approvalctl connect https://approvals.example.com \\
    --workspace alice --user alice
  approvalctl connect https://approvals.example.com \\
    --workspace alice --user alice --tool 'execute_sql_write$'")]
pub(crate) struct Connect {
    /// The authority's URL.
    #[arg(value_parser = safe_url)]
    url: String,
    /// The workspace in which your agents work.
    #[arg(long)]
    workspace: String,
    /// Your name in the policy. The rule against self-approval depends on it.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: String,
    /// Also hold the tools whose name matches this regular expression, in addition to those that
    /// the hook already holds; can be repeated.
    #[arg(long = "tool", value_name = "PATTERN")]
    tools: Vec<String>,
    /// The CA certificates that verify the server, in PEM [default: the system's]
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// Install the hook of every agent that is found, without asking.
    #[arg(long, short)]
    yes: bool,
    /// How long to wait for your decision on the test request. It is withdrawn after that.
    #[arg(long, value_name = "DURATION", value_parser = crate::wait::up_to_a_day, default_value = "2m")]
    wait: Duration,
}

impl Connect {
    pub(crate) fn run(self) -> Result<(), CommandFailure> {
        if !self.yes && !is_interactive() {
            return Err(usage("there is no terminal to ask which hooks to install: add --yes"));
        }
        tool_patterns(&self.tools)?;

        let token_file = self.store_token()?;
        plain(&format!("Stored the token in {}.\n", token_file.display()))?;

        self.install_hooks(&token_file)?;

        on_this_thread(async {
            let (gate, authority) = self.open(&token_file).await?;
            send_test_request(&gate, &authority, self.wait).await
        })
    }

    /// Replaces an earlier token only after the server has accepted the new one.
    fn store_token(&self) -> Result<PathBuf, CommandFailure> {
        let token = ask_secret("Paste your agent's token (it is not shown): ")?;
        if token.is_empty() {
            return Err(usage("nothing was changed, because you gave no token"));
        }
        let directory = state_dir().ok_or_else(|| io::Error::other("HOME is not set"))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let file = directory.join(token_file_name(&self.url));
        let candidate = file.with_extension("unchecked");
        write_private(&candidate, &token)?;
        let stored = on_this_thread(async {
            let (gate, authority) = self.open(&candidate).await?;
            install::check(&gate, &authority).await?;
            self.warn_of_another_owner(&authority.status().await?.principal);
            fs::rename(&candidate, &file).map_err(CommandFailure::from)
        });
        if let Err(failure) = stored {
            drop(fs::remove_file(&candidate));
            return Err(failure.about("the token was not stored"));
        }
        Ok(file)
    }

    /// The server believes `--user`, and `person add` names each token after its person. It is only
    /// a warning, because a team can also share a token such as `prod-agent`.
    fn warn_of_another_owner(&self, principal: &str) {
        let owner = principal.strip_prefix("tokens:").and_then(|name| name.strip_suffix("-agent"));
        if owner.is_some_and(|owner| owner != self.user) {
            print_stderr(&format!(
                "Warning: the token is {}, but --user is {}. With a wrong name, your requests \
                 notify the wrong people, and you could approve them as somebody else's.",
                Visible(principal),
                Visible(&self.user)
            ));
        }
    }

    /// One agent's failure doesn't leave the other agents without their hooks.
    fn install_hooks(&self, token_file: &Path) -> Result<(), CommandFailure> {
        let mut agents = Agent::value_variants().to_vec();
        agents.retain(|agent| agent.is_on_this_machine());
        if agents.is_empty() {
            plain("Found no coding agent. Run this again after you have installed one.\n")?;
        }

        let mut failures = Vec::new();
        for agent in agents {
            let name = agent.name();
            if self.yes || is_yes(&ask(&format!("Install the hook for {name}? [y/N] "))?) {
                let mut words = vec![name.as_str()];
                words.extend((agent == Agent::Claude).then_some("--skip-agent-prompt"));
                let install: Install = self.parse(&words, token_file)?;
                if let Err(failure) = on_this_thread(install.update()) {
                    failures.push(failure.about(&format!("cannot connect {name}")));
                }
            }
        }

        let Some(last) = failures.pop() else { return Ok(()) };
        failures.iter().for_each(CommandFailure::report);
        Err(last)
    }

    /// Parses some words and this laptop's options, so that the defaults are the hook's own.
    fn parse<T: Parser>(&self, words: &[&str], token_file: &Path) -> Result<T, CommandFailure> {
        let mut arguments = vec!["hook".to_owned()];
        arguments.extend(words.iter().map(|word| (*word).to_owned()));
        arguments.extend([
            format!("--server={}", self.url),
            format!("--token-file={}", token_file.display()),
            format!("--workspace={}", self.workspace),
            format!("--user={}", self.user),
        ]);
        arguments.extend(self.tools.iter().map(|pattern| format!("--tool={pattern}")));
        arguments.extend(self.ca.iter().map(|ca| format!("--ca={ca}")));
        T::try_parse_from(arguments).map_err(usage)
    }

    async fn open(&self, token_file: &Path) -> Result<(GateArgs, Authority), CommandFailure> {
        let GateLine { gate, connection } = self.parse(&[], token_file)?;
        Ok((gate, connection.open().await?))
    }
}

/// Leaves no request open, even after Ctrl-C: it would escalate to the whole team.
async fn send_test_request(
    gate: &GateArgs,
    authority: &Authority,
    wait: Duration,
) -> Result<(), CommandFailure> {
    let interrupted = stop_signal().map_err(io::Error::other)?;

    let key = Uuid::new_v4().to_string();
    // The directory makes each test a new operation, so that an earlier denial does not answer it.
    let context =
        json!({ "tool": "Bash", "cwd": format!("/test-{}", &key[..8]), "command": TEST_COMMAND });
    let operation = gate.operation(authority, RUN_COMMAND)?.context(context);
    let request =
        operation.reason("A test from `approvalctl connect`. Nothing runs.").validate()?;

    let response = authority.gate.require_with_key(&request, &key).await;
    let response = response.map_err(|error| authority.failure(error))?;
    let url = response.url.clone();
    let blocked_reason = response.blocked_reason.clone();
    let Answer::Pending(approval) = answer::validate(&request, response)? else {
        return Ok(plain("Connected. The policy decided the test request without a person.\n")?);
    };

    if blocked_reason.is_empty() {
        plain(&format!("Sent a test request. Approve it on your phone: {}\n", Visible(&url)))?;
        tokio::select! {
            _ = is_decided_by(Instant::now() + wait, authority, &approval.id) => {}
            () = interrupted => {}
        }
    }

    let state = authority.get(&approval.id).await?.state();
    if matches!(state, ApprovalState::Pending | ApprovalState::Approved) {
        withdraw_test_request(authority, &approval.id).await?;
    }

    if !blocked_reason.is_empty() {
        let why = format!("the test request cannot be approved: {}", Visible(&blocked_reason));
        return Err(CommandFailure::new(Exit::Refused, why));
    }
    Ok(plain(match state {
        ApprovalState::Approved => "Connected. The test request was approved.\n",
        ApprovalState::Denied => "Connected. The test request was denied.\n",
        _ => "Connected, but nobody decided the test request.\n",
    })?)
}

async fn withdraw_test_request(authority: &Authority, id: &str) -> Result<(), CommandFailure> {
    let withdrawal = WithdrawApprovalRequest {
        namespace: authority.namespace.clone(),
        approval_id: id.to_owned(),
        reason: "it was only a test".to_owned(),
    };
    let withdrawn = authority.call(withdrawal, async |mut approvals, request| {
        approvals.withdraw_approval(request).await
    });
    withdrawn.await?;
    Ok(())
}

/// Other commands can send a token in clear text, for networks that encrypt it. A laptop's don't.
fn safe_url(url: &str) -> Result<String, &'static str> {
    let uri: Uri = url.parse().map_err(|_| "it is not a URL")?;
    if uri.scheme() == Some(&Scheme::HTTP) && !uri.host().is_some_and(is_loopback) {
        return Err("use https, so that nobody can read the token");
    }
    Ok(url.to_owned())
}

/// Each server has its own file, so that a hook never sends one server's token to another.
fn token_file_name(url: &str) -> String {
    let server = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
    let name = server.replace(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c), "_");
    format!("agent-{name}.token")
}

fn is_yes(answer: &str) -> bool {
    answer.eq_ignore_ascii_case("y") || answer.eq_ignore_ascii_case("yes")
}

fn usage(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Usage, why)
}

#[cfg(test)]
mod tests {
    use super::safe_url;

    #[test]
    fn plain_http_is_only_for_this_machine() {
        for url in ["https://approvals.test", "approvals.test:443", "http://127.0.0.1:50051"] {
            assert_eq!(safe_url(url).as_deref(), Ok(url));
        }
        assert!(safe_url("http://approvals.test").is_err_and(|why| why.starts_with("use https")));
    }
}
