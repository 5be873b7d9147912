//! The top-level `--help`, which lists commands by task. clap has no headings for subcommands.

use std::fmt::Write;

use clap::Command;

/// Each heading with its commands, in the order of display.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Get started", &["dev", "init", "login", "logout", "status", "completions", "man"]),
    (
        "Decide",
        &["pending", "show", "approve", "deny", "revoke", "lift-denial", "stop", "resume", "stops"],
    ),
    (
        "Gate",
        &[
            "require",
            "withdraw",
            "report-result",
            "hook",
            "mcp",
            "proxy",
            "observed",
            "policy",
            "explain",
        ],
    ),
    (
        "Operate",
        &[
            "serve",
            "health",
            "migrate",
            "backup",
            "restore",
            "token",
            "invite",
            "passkeys",
            "key",
            "notify",
            "force-resume",
        ],
    ),
    ("Audit", &["list", "watch", "stats", "receipt", "audit", "erase"]),
];

/// Replaces the flat list of commands in the help of `root`. A command that is in no group appears
/// under "Other".
pub(super) fn with_groups(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let other = ungrouped(&root);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    // Writing to a String cannot fail.
    for (heading, names) in GROUPS.into_iter().chain([("Other", other.as_slice())]) {
        if !names.is_empty() {
            let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        }
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, summary) = (command.get_name(), summary(command));
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {summary}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

fn ungrouped(root: &Command) -> Vec<&str> {
    let names = root.get_subcommands().map(Command::get_name);
    names.filter(|name| !GROUPS.iter().any(|(_, group)| group.contains(name))).collect()
}

/// The first sentence of a command's description. Its own `--help` has the rest.
fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.split(". ").next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::{super::CommandLine, *};

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = CommandLine::command();
        assert_eq!(ungrouped(&root), [""; 0], "add these to GROUPS");
        let grouped: usize = GROUPS.iter().map(|(_, names)| names.len()).sum();
        assert_eq!(grouped, root.get_subcommands().count(), "a name is unknown or repeated");
    }

    #[test]
    fn command_without_a_group_is_still_listed() {
        let root = CommandLine::command().subcommand(Command::new("new").about("First. Second"));
        let help = with_groups(root).render_help().to_string();
        let (_, other) = help.split_once("\nOther:\n").expect(&help);
        assert_eq!(
            other.split_whitespace().take(3).collect::<Vec<_>>(),
            ["new", "First", "Options:"]
        );
    }
}
