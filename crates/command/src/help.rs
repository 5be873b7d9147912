//! The layout of `--help`. clap has no headings for subcommands, and it wraps examples like prose,
//! which breaks them.

use std::fmt::Write;

use clap::{Command, error::ErrorKind};

use crate::Program;

/// Starts the last section of a command's `after_help`.
const EXAMPLES: &str = "Examples:\n";

const USAGE: &str = "{about-with-newline}\n{usage-heading} {usage}\n";

/// Lists the commands of `root` by task, and prints all examples exactly as they are written.
pub fn styled(program: Program, root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = program.commands().map(str::len).max().unwrap_or(0);
    let mut template = USAGE.to_owned();
    // Writing to a String cannot fail.
    for (heading, names) in program.groups() {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let summary = summary(command);
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {summary}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}");
    with_verbatim_examples(root, &template)
}

/// The first sentence of a command's description. Its own `--help` has the rest.
fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.split(". ").next().unwrap_or_default().to_owned()
}

/// Moves the examples into the template, which clap does not wrap.
fn with_verbatim_examples(command: Command, template: &str) -> Command {
    let (prose, examples) = after_help(&command);
    let command = match prose.as_str() {
        "" => command.after_help(None::<&str>),
        _ => command.after_help(prose),
    };
    let heading = if examples.is_empty() { "" } else { EXAMPLES };
    let standard = format!("{USAGE}\n{{all-args}}");
    command
        .help_template(format!("{template}{{after-help}}\n\n{heading}{examples}"))
        .mut_subcommands(|command| with_verbatim_examples(command, &standard))
}

/// The prose and the examples that follow a command's options.
fn after_help(command: &Command) -> (String, String) {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (prose, examples) = text.split_once(EXAMPLES).unwrap_or((&text, ""));
    (prose.trim_end().to_owned(), examples.to_owned())
}

/// For each program's tests: the commands that `--help` omits, and the examples that are missing
/// or would fail if they were pasted from a narrow terminal.
pub fn problems(program: Program, root: &Command) -> Vec<String> {
    let mut listed: Vec<&str> = program.commands().collect();
    let mut defined: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    listed.sort_unstable();
    defined.sort_unstable();
    let mut problems = Vec::new();
    if listed != defined {
        problems.push(format!("the groups list {listed:?}, but the commands are {defined:?}"));
    }

    let parser = styled(program, root.clone()).term_width(40);
    let mut commands = vec![(vec![program.name()], root)];
    while let Some((path, command)) = commands.pop() {
        let name = path.join(" ");
        let (_, examples) = after_help(command);
        if !command.has_subcommands() && !examples.contains(&name) {
            problems.push(format!("{name} has no example"));
        }
        let help = parser.clone().try_get_matches_from(path.iter().copied().chain(["--help"]));
        if !help.is_err_and(|help| help.to_string().contains(&examples)) {
            problems.push(format!("{name} --help changes its examples"));
        }
        for example in examples.replace("\\\n", "").lines() {
            problems.extend(parse(&parser, example).err().map(|why| format!("{example}: {why}")));
        }

        let below = command.get_subcommands();
        commands.extend(below.map(|below| ([&path[..], &[below.get_name()]].concat(), below)));
    }
    problems
}

/// Parses the first command in a line for a shell.
fn parse(parser: &Command, example: &str) -> Result<(), String> {
    let mut words = shlex::split(example).ok_or("a quote is not closed")?;
    let end = words.iter().position(|word| ["|", ">", ">>", "&&"].contains(&word.as_str()));
    words.truncate(end.unwrap_or(words.len()));
    if words.first().is_none_or(|first| first != parser.get_name()) {
        return Err("it runs another program".to_owned());
    }
    match parser.clone().try_get_matches_from(words) {
        // Only the reader's shell knows the value.
        Err(error) if error.kind() == ErrorKind::ValueValidation && example.contains('$') => Ok(()),
        parsed => parsed.map(drop).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_examples_and_unlisted_commands_are_reported() {
        let examples = "Examples:\n  approvalctl new --unknown\n  approvalctl\n    new";
        let root = Command::new("approvalctl")
            .subcommands([Command::new("new").after_help(examples), Command::new("bare")]);
        let problems = problems(Program::Ctl, &root).join("\n");
        for expected in ["the groups list", "bare has no example", "'--unknown'", "another program"]
        {
            assert!(problems.contains(expected), "{expected}: {problems}");
        }
    }
}
