//! `hook install` and `hook uninstall`: edit the settings of a coding agent.

use std::{
    cell::Cell,
    fmt::Display,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use approval_api::{escape::Sentence, text_file};
use approval_client::{ApprovalError, ShownApproval, Verdict, proto::UnlistedActions};
use approval_command::shell;
use approval_shell::field::{RUN_COMMAND, USE_TOOL};
use clap::{Args, Parser};
use serde_json::json;
use uuid::Uuid;

use super::{
    agent::{Agent, HookLine},
    binary::{BINARY_NAME, binary, runs_hook},
    gate::GateArgs,
    installed::{GateLine, InstalledHooks},
    settings::Entry,
};
use crate::{
    ask::{ask, is_interactive},
    authority::{Authority, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{paged, plain, print_stderr},
};

#[derive(Parser)]
#[command(after_help = "\
The hook holds the commands that a built-in rule finds dangerous, and those that it cannot \
parse. This checks the server, the token and the policy first. It replaces a previously \
installed hook, names the options that this drops, and keeps the rest of the file.

Examples:
  approvalctl hook install claude --server https://approvals.example.com \\
    --token-file agent.token --workspace prod --user sam
  approvalctl hook install codex --token-file agent.token --workspace prod \\
    --user sam --rules team-rules.toml --print")]
pub(super) struct Install {
    /// The coding agent.
    agent: Agent,
    #[command(flatten)]
    gate: GateArgs,
    /// How long Claude Code and Codex wait for a decision after their turn, so that they can resume
    /// automatically. 0s disables this.
    #[arg(long, value_name = "DURATION", value_parser = crate::wait::up_to_a_day, default_value = "24h")]
    resume_within: Duration,
    /// Print the settings instead of installing them. Needs no server.
    #[arg(long)]
    print: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Args)]
#[command(after_help = "Examples:\n  approvalctl hook uninstall claude")]
pub(super) struct Uninstall {
    /// The coding agent.
    agent: Agent,
}

impl Install {
    pub(super) async fn run(mut self) -> Result<(), CommandFailure> {
        // The matcher is not enough, because VS Code ignores it.
        self.gate.shell_only = self.gate.tools.is_empty();
        self.gate.selection.make_path_absolute()?;
        if self.gate.user.is_none() {
            self.gate.user = Some(ask_for_user()?);
        }
        self.apply("Replaced the existing hook").await
    }

    /// Like [`run`](Self::run), but an existing hook gets only the binary, the connection, the
    /// workspace, the user and additional tools. It keeps its other options.
    pub(super) async fn update(self) -> Result<(), CommandFailure> {
        let file = self.agent.settings_file()?;
        let hooks =
            InstalledHooks::read(self.agent).map_err(|why| not_changed(&file, why.message()))?;
        let options = hooks.reusable_options().map_err(|why| {
            not_changed(&file, why.message())
                .with_advice("correct the hook, or remove it and run `approvalctl hook install`")
        })?;
        let Some((GateLine { mut gate, connection }, resume_within)) = options else {
            return self.run().await;
        };

        gate.workspace = self.gate.workspace;
        gate.user = self.gate.user;
        for pattern in self.gate.tools {
            if !gate.tools.contains(&pattern) {
                gate.tools.push(pattern);
            }
            gate.shell_only = false;
        }

        // `connect` has no --namespace, and a tenant's stop would miss a hook that has lost it.
        let connection = self.connection.or_namespace_of(connection);
        Self { gate, connection, resume_within, ..self }.apply("Updated the existing hook").await
    }

    /// `replaced` starts the message if the agent already had a hook.
    async fn apply(self, replaced: &str) -> Result<(), CommandFailure> {
        let agent = self.agent;
        let entries = self.entries()?;
        if self.print {
            let setting = agent.format().replace("", &entries, &|_| false);
            plain(&setting.map_err(|why| CommandFailure::new(Exit::Failure, why))?)?;
        } else {
            let checked = check(&self.gate, &self.connection.open().await?).await;
            checked.map_err(|failure| failure.about("nothing was installed"))?;

            // `edit` has the better error for a file that cannot be read.
            let old_hooks = InstalledHooks::read(agent);
            let (file, had_hook) = edit(agent, &entries)?;
            let done = if had_hook { replaced } else { "Installed the hook" };
            paged(&format!("{done} in {}. It applies to new sessions.\n", file.display()))?;

            for option in old_hooks?.options_missing_from(&InstalledHooks::read(agent)?) {
                warn(&format!("The hook no longer has {}", Sentence(&option)));
            }
        }
        agent.warnings().iter().for_each(|warning| warn(warning));
        Ok(())
    }

    fn entries(&self) -> Result<Vec<Entry>, CommandFailure> {
        let name = self.agent.name();
        if let Some(max) = self.agent.max_wait().filter(|max| self.gate.wait > *max) {
            let why = format!("--wait can be at most {}s for {name}", max.as_secs());
            return Err(CommandFailure::new(Exit::Usage, why));
        }
        if self.gate.skip_agent_prompt && self.agent != Agent::Claude {
            let why = format!("--skip-agent-prompt works only for claude, not for {name}");
            return Err(CommandFailure::new(Exit::Usage, why));
        }
        self.gate.validate()?;

        let binary = binary()?;
        let connection = self.connection.to_arguments()?;
        let line = |subcommand: &str, options: &[String], wait: Duration| {
            let words = connection.iter().chain(options).map(|word| shell::quote(word));
            let words = words.collect::<Vec<_>>().join(" ");
            HookLine { command: format!("{binary} {subcommand} {words}"), wait }
        };
        let gate = line("hook", &self.gate.to_arguments(), self.gate.wait);
        let report = line(&format!("hook report {name}"), &[], Duration::ZERO);
        let wake = (!self.resume_within.is_zero()).then(|| {
            let wait = format!("--wait={}s", self.resume_within.as_secs());
            line(&format!("hook wake {name}"), &[wait], self.resume_within)
        });
        Ok(self.agent.entries(!self.gate.tools.is_empty(), gate, report, wake))
    }
}

impl Uninstall {
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        let text = match edit(self.agent, &[])? {
            (file, true) => format!("Removed the hook from {}.\n", file.display()),
            (file, false) => format!("The hook is not in {}.\n", file.display()),
        };
        Ok(paged(&text)?)
    }
}

/// The system user is no default: for a name such as `root`, the agent's real owner could approve.
fn ask_for_user() -> Result<String, CommandFailure> {
    let name = if is_interactive() {
        ask("Who does the agent work for? Enter the name or address that they approve with: ")?
    } else {
        String::new()
    };
    if name.is_empty() {
        let why = "nothing was installed, because the agent's owner is unknown: add --user with the \
             name or address that they approve with";
        return Err(CommandFailure::new(Exit::Usage, why));
    }
    Ok(name)
}

/// Checks that the hook's requests would be accepted and gated. Each call names an approval that
/// does not exist, so it changes nothing, and `NOT_FOUND` means that all other checks passed.
pub(super) async fn check(gate: &GateArgs, authority: &Authority) -> Result<(), CommandFailure> {
    let unknown_id = Uuid::new_v4().to_string();
    let mut actions = vec![(
        RUN_COMMAND,
        "{command}",
        json!({ "tool": "Bash", "cwd": "/", "command": "approvalctl hook install" }),
    )];
    if !gate.tools.is_empty() {
        actions.push((USE_TOOL, "{tool}", json!({ "tool": BINARY_NAME, "cwd": "/", "input": {} })));
    }

    let policy = authority.policy().await?;
    for (action, placeholder, context) in actions {
        let rule = policy.actions.iter().find(|rule| rule.action == action);
        if rule.is_none() && policy.unlisted_actions() != UnlistedActions::Gate {
            let why = format!("the policy does not gate {action}; add [actions.{action}] to it");
            return Err(CommandFailure::new(Exit::Refused, why));
        }

        let operation = gate.operation(authority, action)?.context(context).reason("a test");
        let outcome = authority.gate.require(operation).approval_id(&unknown_id).await;
        if let Err(ApprovalError::Call(error)) = outcome
            && error.reason() != "APPROVAL_NOT_FOUND"
        {
            let what = format!("cannot request {action} in {}", gate.workspace);
            return Err(authority.request_failure(error).await.about(&what));
        }

        if !rule.is_some_and(|rule| rule.title.contains(placeholder)) {
            warn(&format!(
                "Add {placeholder} to the title of {action} in the policy, so that approvers see \
                 it in lists and notifications."
            ));
        }
    }

    check_cannot_decide(authority, unknown_id).await
}

/// Fails if the credential has the approver role. `unknown_id` must not name an approval.
async fn check_cannot_decide(
    authority: &Authority,
    unknown_id: String,
) -> Result<(), CommandFailure> {
    let unknown = ShownApproval {
        namespace: authority.namespace.clone(),
        id: unknown_id,
        request_hash: String::new(),
        last_run_id: String::new(),
    };
    let denial = Verdict::Deny { reason: "a test".to_owned(), allow_retry: false };
    let denied = authority.gate.decide(unknown, denial);
    if denied.await.is_err_and(|error| error.reason() == "APPROVAL_NOT_FOUND") {
        let why = "this credential has the approver role, and the agent could read it; use one that \
             has only the requester role";
        return Err(CommandFailure::new(Exit::Refused, why));
    }
    Ok(())
}

fn warn(text: &str) {
    print_stderr(&format!("Warning: {text}"));
}

/// Replaces our hooks in the agent's settings. Returns the file, and whether it had any.
fn edit(agent: Agent, entries: &[Entry]) -> Result<(PathBuf, bool), CommandFailure> {
    let file = agent.settings_file()?;
    let old = match text_file::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| not_changed(&file, error))?,
    };

    let binary = binary()?;
    let had_hook = Cell::new(false);
    let is_ours = |command: &str| {
        let is_ours = runs_hook(command, &binary);
        had_hook.set(had_hook.get() || is_ours);
        is_ours
    };
    let new =
        agent.format().replace(&old, entries, &is_ours).map_err(|why| not_changed(&file, why))?;
    if new != old && (had_hook.get() || !entries.is_empty()) {
        write(&file, &new).map_err(|error| not_changed(&file, error))?;
    }
    Ok((file, had_hook.get()))
}

fn not_changed(file: &Path, why: impl Display) -> CommandFailure {
    CommandFailure::new(Exit::Failure, format!("{} was not changed: {why}", file.display()))
}

/// Replaces a file atomically, preserving its mode and any symbolic link to it.
fn write(file: &Path, text: &str) -> io::Result<()> {
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    let temporary = file.with_extension(Uuid::new_v4().to_string());
    let mut new = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    fill_replacement(&mut new, &file, text)
        .and_then(|()| fs::rename(&temporary, &file))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Gives `new` the permissions of the file that it will replace, and writes `text` to disk.
fn fill_replacement(new: &mut File, replaced: &Path, text: &str) -> io::Result<()> {
    if let Ok(old) = fs::metadata(replaced) {
        new.set_permissions(old.permissions())?;
    }
    new.write_all(text.as_bytes())?;
    new.sync_all()
}
