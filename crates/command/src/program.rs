//! Which program has which command.

use std::{ffi::OsString, fmt};

/// One of the two binaries. It displays as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// Has the commands that need the database, or the server's configuration and keys.
    Server,
    /// Has all other commands.
    Ctl,
}

/// Shorter names that people try, with the commands that they mean.
const ALIASES: [(&[&str], Program, &str); 3] = [
    (&["explain"], Program::Ctl, "policy explain"),
    (&["invite"], Program::Server, "passkeys invite"),
    (&["receipt", "check"], Program::Ctl, "verify"),
];

impl Program {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Server => "approval-authority",
            Self::Ctl => "approvalctl",
        }
    }

    /// The headings of `--help` with their commands, in the order of display.
    pub(crate) fn groups(self) -> &'static [(&'static str, &'static [&'static str])] {
        match self {
            Self::Server => &[
                ("Get started", &["dev", "init", "completions", "man"]),
                (
                    "Operate",
                    &[
                        "serve",
                        "reload",
                        "health",
                        "migrate",
                        "backup",
                        "restore",
                        "notify",
                        "force-resume",
                    ],
                ),
                ("Credentials", &["person", "token", "passkeys", "key"]),
                ("Audit", &["receipt", "audit", "erase"]),
            ],
            Self::Ctl => &[
                ("Get started", &["connect", "login", "logout", "status", "completions", "man"]),
                (
                    "Decide",
                    &[
                        "pending",
                        "show",
                        "approve",
                        "deny",
                        "revoke",
                        "lift-denial",
                        "stop",
                        "resume",
                        "stops",
                    ],
                ),
                (
                    "Gate",
                    &[
                        "require",
                        "run",
                        "withdraw",
                        "report-result",
                        "hook",
                        "mcp",
                        "proxy",
                        "observed",
                        "policy",
                        "workspace",
                    ],
                ),
                ("Audit", &["list", "watch", "stats", "verify"]),
            ],
        }
    }

    pub(crate) fn commands(self) -> impl Iterator<Item = &'static str> {
        self.groups().iter().flat_map(|(_, commands)| commands.iter().copied())
    }

    /// A line that names the right command, if `arguments` start with a command of the other
    /// program, or with one that belongs under a noun. `arguments` exclude the binary's name.
    pub fn pointer(self, arguments: &[OsString]) -> Option<String> {
        let words: Vec<&str> = arguments.iter().map_while(|word| word.to_str()).collect();
        let alias = ALIASES.iter().find(|(alias, ..)| words.starts_with(alias));
        let (program, command) = match (alias, words.first()) {
            (Some(&(_, program, command)), _) => (program, command),
            (None, Some(&word)) if !self.commands().any(|command| command == word) => {
                let other = if self == Self::Server { Self::Ctl } else { Self::Server };
                (other, other.commands().find(|command| *command == word)?)
            }
            (None, _) => return None,
        };
        Some(format!("{self}: use `{program} {command}` instead"))
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::{Program::*, *};

    fn pointer(program: Program, typed: &str) -> Option<String> {
        program.pointer(&typed.split_whitespace().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn misplaced_command_gets_a_pointer() {
        for (program, typed, meant) in [
            (Server, "approve w1", "approvalctl approve"),
            (Server, "list --state denied", "approvalctl list"),
            (Server, "receipt check r.json", "approvalctl verify"),
            (Server, "invite alice", "approval-authority passkeys invite"),
            (Ctl, "serve", "approval-authority serve"),
            (Ctl, "receipt 2233aabb", "approval-authority receipt"),
            (Ctl, "explain", "approvalctl policy explain"),
        ] {
            assert_eq!(pointer(program, typed), Some(format!("{program}: use `{meant}` instead")));
        }
    }

    #[test]
    fn own_and_unknown_commands_get_no_pointer() {
        for program in [Server, Ctl] {
            for typed in program.commands().chain(["", "--help", "unknown serve"]) {
                assert_eq!(pointer(program, typed), None, "{program} {typed}");
            }
        }
    }

    #[test]
    fn programs_share_only_the_commands_that_describe_themselves() {
        let shared = Server.commands().filter(|one| Ctl.commands().any(|other| other == *one));
        assert_eq!(shared.collect::<Vec<_>>(), ["completions", "man"]);
    }
}
