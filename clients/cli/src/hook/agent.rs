//! The differences between the coding agents. `docs/guides/coding-agents.md` names the tested
//! versions.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::ValueEnum;
use serde_json::{Value, json};

use super::{
    message::WAITING,
    settings::{Entry, Format, GATE_NAME, REPORT_NAME},
};
use crate::{
    environment::{directory, search_path},
    exit::{CommandFailure, Exit},
};

/// The extra time that the agent gives a hook beyond its wait. The hook needs at most 15 s, to read
/// stdin and make its last two calls.
pub(super) const TIMEOUT_MARGIN: Duration = Duration::from_secs(30);

/// Ends the gate's command. Agents run the call after any other exit code, such as that of a
/// missing binary.
pub(super) const FAIL_CLOSED: &str = " || exit 2";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Agent {
    /// Claude Code
    Claude,
    /// Codex
    Codex,
    /// Gemini CLI
    Gemini,
    /// Copilot CLI
    Copilot,
    /// Qwen Code
    Qwen,
    /// Kimi Code
    Kimi,
}

/// A shell command, and how long it waits for a decision.
pub(super) struct HookLine {
    pub(super) command: String,
    pub(super) wait: Duration,
}

impl Agent {
    /// The name on our command line, which is also that of the agent's binary.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Whether the agent is in `PATH`, or has the directory of its settings, as with an editor's
    /// extension.
    pub(crate) fn is_on_this_machine(self) -> bool {
        search_path().iter().any(|directory| directory.join(self.name()).is_file())
            || self.settings_file().is_ok_and(|file| file.parent().is_some_and(Path::is_dir))
    }

    /// The user's settings file.
    pub(super) fn settings_file(self) -> Result<PathBuf, CommandFailure> {
        let (variable, default, file) = match self {
            Self::Claude => ("CLAUDE_CONFIG_DIR", ".claude", "settings.json"),
            Self::Codex => ("CODEX_HOME", ".codex", "hooks.json"),
            Self::Gemini => ("GEMINI_CLI_HOME", "", ".gemini/settings.json"),
            Self::Copilot => ("COPILOT_HOME", ".copilot", "hooks/approval-authority.json"),
            Self::Qwen => ("QWEN_HOME", ".qwen", "settings.json"),
            Self::Kimi => ("KIMI_CODE_HOME", ".kimi-code", "config.toml"),
        };
        let base = directory(variable).or_else(|| Some(directory("HOME")?.join(default)));
        Ok(base.ok_or_else(|| CommandFailure::new(Exit::Failure, "HOME is not set"))?.join(file))
    }

    pub(super) fn format(self) -> Format {
        match self {
            Self::Claude | Self::Codex => Format::Json { has_comments: false, empty: "{}\n" },
            Self::Gemini | Self::Qwen => Format::Json { has_comments: true, empty: "{}\n" },
            Self::Copilot => {
                Format::Json { has_comments: false, empty: "{\n  \"version\": 1\n}\n" }
            }
            Self::Kimi => Format::Toml,
        }
    }

    /// The longest `--wait`, if the agent limits a hook's timeout.
    pub(super) fn max_wait(self) -> Option<Duration> {
        (self == Self::Kimi).then(|| Duration::from_secs(600) - TIMEOUT_MARGIN)
    }

    /// The cases in which the agent would run a call without the hook's answer.
    pub(super) fn warnings(self) -> &'static [&'static str] {
        const TIMEOUT: &str = "If the hook ever exceeds its timeout, for example on a frozen \
            machine, this agent runs the call. It has no setting to prevent that.";
        match self {
            Self::Claude => &[],
            Self::Codex => &[
                "Start `codex` now, and trust the hooks when it asks. Until then, and after every \
                 change to them, Codex runs all commands without asking for approval.",
                TIMEOUT,
            ],
            Self::Gemini => {
                &["Gemini CLI runs hooks only in directories that you have trusted.", TIMEOUT]
            }
            Self::Copilot | Self::Qwen | Self::Kimi => &[TIMEOUT],
        }
    }

    /// The hooks for the settings file. With `all_tools`, they also run for tools other than the
    /// shell. `wake` is left out if the agent cannot be resumed.
    pub(super) fn entries(
        self,
        all_tools: bool,
        gate: HookLine,
        report: HookLine,
        wake: Option<HookLine>,
    ) -> Vec<Entry> {
        let after: &[_] = match self {
            Self::Gemini => &["AfterTool"],
            Self::Codex => &["PostToolUse"],
            Self::Claude | Self::Copilot | Self::Qwen | Self::Kimi => {
                &["PostToolUse", "PostToolUseFailure"]
            }
        };
        let matcher = self.matcher(all_tools);
        let mut entries = vec![self.gate_entry(all_tools, gate)];
        let report = match self {
            Self::Gemini => self.handler(&report, &[("name", REPORT_NAME.into())]),
            _ => self.handler(&report, &[]),
        };
        entries.extend(after.iter().map(|event| self.entry(event, matcher, report.clone())));
        let wake_option = match self {
            Self::Claude => Some(("asyncRewake", true.into())),
            Self::Codex => Some(("statusMessage", WAITING.into())),
            Self::Gemini | Self::Copilot | Self::Qwen | Self::Kimi => None,
        };
        if let (Some(wake), Some(option)) = (wake, wake_option) {
            entries.push(self.entry("Stop", None, self.handler(&wake, &[option])));
        }
        entries
    }

    /// The one of the [`entries`](Self::entries) that runs before a tool.
    pub(super) fn gate_entry(self, all_tools: bool, gate: HookLine) -> Entry {
        let gate = HookLine { command: gate.command + FAIL_CLOSED, ..gate };
        let handler = match self {
            Self::Claude => self.handler(
                &gate,
                // `onFailure` also covers a timeout, in the versions that support it.
                &[("onFailure", "block".into()), ("statusMessage", WAITING.into())],
            ),
            Self::Gemini => self.handler(&gate, &[("name", GATE_NAME.into())]),
            // After any change to its entry, Codex skips a hook until the user trusts it again.
            _ => self.handler(&gate, &[]),
        };
        let event = if self == Self::Gemini { "BeforeTool" } else { "PreToolUse" };
        self.entry(event, self.matcher(all_tools), handler)
    }

    /// A matcher only saves time. The hook applies `--tool` and `--shell-only` itself, because the
    /// agents' regular expressions differ.
    fn matcher(self, all_tools: bool) -> Option<&'static str> {
        (!all_tools).then_some(match self {
            // Cursor reads these settings too. It translates `Bash` to its own `Shell`, but not
            // inside a regular expression.
            Self::Claude => "^(Bash|Monitor|PowerShell|Shell)$",
            Self::Codex | Self::Copilot | Self::Kimi => "^Bash$",
            Self::Gemini => "^run_shell_command$",
            Self::Qwen => "^(run_shell_command|monitor)$",
        })
    }

    /// Whether a matcher is a list of this agent's shell tools, such as `Bash` or `^(Bash|Shell)$`.
    pub(super) fn matches_only_shells(self, matcher: &str) -> bool {
        let shells = self.matcher(false).unwrap_or_default();
        tool_names(matcher).all(|name| tool_names(shells).any(|shell| shell == name))
    }

    fn handler(self, line: &HookLine, options: &[(&str, Value)]) -> Value {
        let command = &line.command;
        let seconds = (line.wait + TIMEOUT_MARGIN).as_secs();
        let mut handler = match self {
            Self::Claude | Self::Codex => {
                json!({ "type": "command", "command": command, "timeout": seconds })
            }
            // Qwen Code reads values of 1000 or more as milliseconds, and smaller ones as seconds.
            Self::Gemini | Self::Qwen => {
                json!({ "type": "command", "command": command, "timeout": seconds * 1_000 })
            }
            Self::Copilot => json!({ "type": "command", "bash": command, "timeoutSec": seconds }),
            Self::Kimi => json!({ "command": command, "timeout": seconds }),
        };
        for (name, value) in options {
            handler[*name] = value.clone();
        }
        handler
    }

    fn entry(self, event: &'static str, matcher: Option<&str>, handler: Value) -> Entry {
        let mut value = match self {
            Self::Claude | Self::Codex | Self::Gemini | Self::Qwen => json!({ "hooks": [handler] }),
            Self::Copilot | Self::Kimi => handler,
        };
        if let Some(matcher) = matcher {
            value["matcher"] = matcher.into();
        }
        Entry { event, value }
    }
}

fn tool_names(matcher: &str) -> impl Iterator<Item = &str> {
    matcher.trim_matches(['^', '(', ')', '$']).split('|')
}
