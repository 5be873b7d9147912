//! Drafts tools from the result of MCP's `tools/list`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use approval_core::approval::case_fold::fold;
use serde_json::Value;

use super::{
    Draft, DraftError, Options,
    output::{Writer, plain, shorten},
    secrets::{SecretFinder, may_be_secret},
    words::{self, Wording},
};

const INTRODUCTION: &str = "\
# Tools with readOnlyHint pass, and the others are held. Before you enforce this, review each allowed
# tool: hints are the server's own claim, and nothing verifies them.
";

/// Nobody would review more, and policy load time is quadratic in the number of tools.
const MAX_TOOLS: usize = 5_000;

/// The arguments that say most about a call, best first.
const MAIN_ARGUMENTS: [&str; 9] =
    ["sql", "query", "statement", "command", "cmd", "script", "code", "path", "name"];

/// Titles reach notifications, so they name no payload. `request` and `workspace` are reserved.
const UNTITLED_ARGUMENTS: &str = "value content contents body data text request workspace";

/// Leaves room for the tool's name in a title.
const MAX_ARGUMENT_CHARS: usize = 24;

/// Drafts a backend that allows the tools with `readOnlyHint`, and holds all others. It ignores
/// `destructiveHint`, which servers set inconsistently.
///
/// # Errors
///
/// Fails if the options are invalid, if there are more than 5,000 tools, or if a policy can name
/// none of them.
pub fn from_tools(tools: &[Value], options: &Options) -> Result<Draft, DraftError> {
    let mut draft = Writer::new(options, INTRODUCTION).map_err(DraftError)?;
    if tools.len() > MAX_TOOLS {
        return Err(DraftError(format!("the server has more than {MAX_TOOLS} tools")));
    }
    // The gate compares folded names, so it cannot tell some tools apart.
    let mut by_name = BTreeMap::<String, (&str, Vec<&Value>)>::new();
    let mut secrets = BTreeSet::new();
    let mut uses = HashMap::<&str, usize>::new();
    for tool in tools {
        let name = tool["name"].as_str().filter(|name| !name.is_empty());
        let name =
            name.ok_or_else(|| DraftError("the server lists a tool without a name".to_owned()))?;
        if fold(name).contains('*') {
            draft.warn(&format!("left out the tool {name}: in a policy, * is a wildcard"));
            continue;
        }
        by_name.entry(fold(name)).or_insert((name, Vec::new())).1.push(tool);
        let mut finder = SecretFinder::new(&tool["inputSchema"]);
        finder.search(&tool["inputSchema"]);
        secrets.extend(finder.names);
        required_strings(tool).for_each(|argument| *uses.entry(argument).or_default() += 1);
    }
    if by_name.is_empty() {
        return Err(DraftError("the server lists no tools that a policy can name".to_owned()));
    }
    draft.redact(&secrets);
    let only_reads = |tool: &&Value| tool["annotations"]["readOnlyHint"] == true;
    let (allowed, held): (Vec<_>, Vec<_>) =
        by_name.into_values().partition(|(_, same)| same.iter().all(only_reads));
    for (name, same) in held {
        let argument = match same[..] {
            [tool] => main_argument(tool, &secrets, &uses),
            _ => None,
        };
        hold(&mut draft, name, argument);
    }
    for (name, same) in allowed {
        let schemas = same.iter().filter_map(|tool| tool["inputSchema"]["properties"].as_object());
        let has_output = schemas.flatten().any(|(argument, _)| words::is_output(argument));
        if has_output || Wording::new("GET", "", "", name).is_write() {
            draft.warn(&format!("{name} is allowed, but sounds like a write"));
        }
        draft.table("", "tools", "tool", name);
        draft.allowed();
    }
    Ok(draft.finish())
}

fn hold(draft: &mut Writer<'_>, name: &str, argument: Option<&str>) {
    let [placeholder, keys, action_keys] = argument.map_or_else(Default::default, |argument| {
        [
            format!(" {{{argument}}}"),
            format!("context = {{ {argument} = \"arguments:/{argument}\" }}\n"),
            format!("fields = {{ {argument} = \"string\" }}\n"),
        ]
    });
    // Braces would be placeholders.
    let shown = format!("Call {}", plain(&name.replace(['{', '}'], "")));
    let subject = shorten(&shown, draft.subject_chars() - placeholder.len()) + &placeholder;
    draft.table("", "tools", "tool", name);
    draft.gate(name, &subject, &keys, &action_keys);
}

/// The argument for the title. The action requires it, so the tool must, too. Unless one has a
/// known name, it is the one that fewest tools have: `branch` says more than `project_id`.
fn main_argument<'a>(
    tool: &'a Value,
    secrets: &BTreeSet<String>,
    uses: &HashMap<&str, usize>,
) -> Option<&'a str> {
    let is_shown = |name: &&str| {
        name.len() <= MAX_ARGUMENT_CHARS
            && name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            && !(secrets.contains(*name) || may_be_secret(name))
            && !words::is_in(UNTITLED_ARGUMENTS, name)
    };
    required_strings(tool).filter(is_shown).min_by_key(|name| {
        let rank = MAIN_ARGUMENTS.iter().position(|main| main == name);
        (rank.unwrap_or(usize::MAX), uses.get(*name).copied())
    })
}

fn required_strings(tool: &Value) -> impl Iterator<Item = &str> {
    let schema = &tool["inputSchema"];
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    required.filter(move |name| schema["properties"][*name]["type"] == "string")
}
