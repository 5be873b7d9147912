//! Reads our hooks back from an agent's settings.

use std::{io, time::Duration};

use approval_api::text_file;
use clap::Parser;

use super::{
    agent::{Agent, FAIL_CLOSED},
    binary::{BINARY_NAME, binary, runs_hook},
    gate::GateArgs,
    settings::Handler,
    wake::Wake,
};
use crate::{
    authority::ConnectionArgs,
    exit::{CommandFailure, Exit},
};

/// Options whose loss is not worth a warning: `install` always sets them, or they are its defaults.
const ROUTINE_OPTIONS: [&str; 7] = [
    "--server",
    "--token-file",
    "--workspace",
    "--user",
    "--shell-only",
    "--wait=30s",
    "--resume-within=86400s",
];

/// Our hooks in the user settings of one agent.
pub(super) struct InstalledHooks {
    agent: Agent,
    /// The complete settings file. Empty if there is none.
    pub(super) text: String,
    gates: Vec<Handler>,
    wakes: Vec<Handler>,
    /// Whether another command runs a gate, as `env A=1 approvalctl hook …` does.
    has_wrapped_gate: bool,
}

/// The arguments of an installed gate.
#[derive(Parser)]
pub(super) struct GateLine {
    #[command(flatten)]
    pub(super) gate: GateArgs,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

impl InstalledHooks {
    pub(super) fn read(agent: Agent) -> Result<Self, CommandFailure> {
        let text = match text_file::read(agent.settings_file()?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read?,
        };

        let binary = binary()?;
        let handlers = agent.format().handlers(&text).map_err(problem)?;
        let (ours, others): (Vec<_>, Vec<_>) =
            handlers.into_iter().partition(|handler| runs_hook(handler.command(), &binary));
        let (wakes, gates) = ours
            .into_iter()
            .filter(|handler| !handler.command().contains(" hook report "))
            .partition(|handler| handler.command().contains(" hook wake "));
        let has_wrapped_gate = others.iter().any(|handler| {
            [BINARY_NAME, " hook ", "--workspace"].iter().all(|it| handler.command().contains(it))
        });
        Ok(Self { agent, text, gates, wakes, has_wrapped_gate })
    }

    /// The hook that runs before a tool.
    pub(super) fn gate(&self) -> Result<Option<&Handler>, CommandFailure> {
        at_most_one(&self.gates)
    }

    /// The gate's options and `--resume-within`, if there is a gate. Fails unless a new hook with
    /// these options would hold every call that this one holds.
    pub(super) fn reusable_options(&self) -> Result<Option<(GateLine, Duration)>, CommandFailure> {
        if self.has_wrapped_gate {
            return Err(problem("the hook's command does not start with a plain path"));
        }
        let Some(handler) = self.gate()? else { return Ok(None) };
        let line = GateLine::of(handler)?;

        if self.selects_tools_by_matcher(handler, &line.gate) {
            return Err(problem("the hook selects tools with its matcher instead of --tool"));
        }
        if line.gate.tools.iter().any(|pattern| has_shell_expansion(pattern)) {
            return Err(problem("the hook's --tool has a shell variable or a command in it"));
        }
        Ok(Some((line, self.resume_within()?)))
    }

    /// The options of these hooks that `new` lacks, as `hook install` takes them.
    pub(super) fn options_missing_from(&self, new: &Self) -> Vec<String> {
        let kept = new.options();
        let mut missing = self.options();
        missing.retain(|old| !ROUTINE_OPTIONS.iter().any(|routine| is_option(old, routine)));
        missing.retain(|old| !kept.iter().any(|new| is_option(new, old)));
        missing
    }

    fn options(&self) -> Vec<String> {
        let mut options = Vec::new();
        for handler in &self.gates {
            let Ok(GateLine { gate, connection }) = GateLine::of(handler) else {
                // Only the names, because the value of an unknown option could be a secret.
                let names = handler.command().split([' ', '=', '\'', '"']);
                options.extend(names.filter(|name| name.starts_with("--")).map(str::to_owned));
                continue;
            };
            options.extend(gate.to_arguments());
            options.extend(connection.to_arguments().unwrap_or_default());
            if self.selects_tools_by_matcher(handler, &gate) {
                options.push(format!("matcher={}", handler.matcher().unwrap_or("*")));
            }
        }

        if let Ok(wait) = self.resume_within()
            && !self.gates.is_empty()
        {
            options.push(format!("--resume-within={}s", wait.as_secs()));
        }
        options
    }

    fn resume_within(&self) -> Result<Duration, CommandFailure> {
        let Some(handler) = at_most_one(&self.wakes)? else { return Ok(Duration::ZERO) };
        // clap takes the first word, here `wake`, for the name of the binary.
        Ok(parse::<Wake>(words(handler)?.into_iter().skip(2))?.wait)
    }

    /// Without `--tool` and `--shell-only`, a gate holds every tool that its matcher sends to it.
    fn selects_tools_by_matcher(&self, handler: &Handler, gate: &GateArgs) -> bool {
        let is_for_shells = handler.matcher().is_some_and(|it| self.agent.matches_only_shells(it));
        gate.tools.is_empty() && !gate.shell_only && !is_for_shells
    }
}

impl GateLine {
    pub(super) fn of(handler: &Handler) -> Result<Self, CommandFailure> {
        parse(words(handler)?.into_iter().skip(1))
    }
}

/// A hook's command, without the ending that only a gate has.
pub(super) fn command(handler: &Handler) -> &str {
    let command = handler.command().trim_end();
    command.strip_suffix(FAIL_CLOSED).unwrap_or(command)
}

/// The binary and the arguments of a hook.
pub(super) fn words(handler: &Handler) -> Result<Vec<String>, CommandFailure> {
    shlex::split(command(handler)).ok_or_else(|| problem("a quote is open"))
}

pub(super) fn problem(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Failure, why)
}

fn parse<T: Parser>(words: impl Iterator<Item = String>) -> Result<T, CommandFailure> {
    T::try_parse_from(words).map_err(|error| {
        let error = error.to_string();
        problem(error.lines().next().unwrap_or_default().trim_start_matches("error: "))
    })
}

fn at_most_one(handlers: &[Handler]) -> Result<Option<&Handler>, CommandFailure> {
    match handlers {
        [] => Ok(None),
        [handler] => Ok(Some(handler)),
        _ => Err(problem("the hook is installed more than once")),
    }
}

/// Whether `argument` is `option`, or is `option` with a value.
fn is_option(argument: &str, option: &str) -> bool {
    argument == option || argument.split_once('=').is_some_and(|(name, _)| name == option)
}

/// We would write `$TOOLS` back in quotes, as a pattern that matches nothing. As an anchor, `$` is
/// never followed by a name.
fn has_shell_expansion(pattern: &str) -> bool {
    let starts_name = |c: char| c.is_alphanumeric() || "_{(".contains(c);
    pattern.contains('`') || pattern.split('$').skip(1).any(|rest| rest.starts_with(starts_name))
}
