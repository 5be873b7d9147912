//! Drafts tools from the result of MCP's `tools/list`.

use std::collections::{BTreeMap, BTreeSet};

use approval_core::approval::case_fold::fold;
use approval_routes::advice::words::{self, Wording};
use serde_json::Value;

use super::{Draft, DraftError, Options, output::Writer, secrets::SecretFinder};

const INTRODUCTION: &str = "\
# Tools with readOnlyHint pass, and the others are held. Review each allowed tool: hints are the
# server's own claim, and nothing verifies them.
";

/// Nobody would review more, and policy load time is quadratic in the number of tools.
const MAX_TOOLS: usize = 5_000;

/// Drafts a backend that allows the tools with `readOnlyHint`, and holds all others. It ignores
/// `destructiveHint`, which servers set inconsistently.
///
/// # Errors
///
/// Fails if the options are invalid, if there are more than 5,000 tools, or if a policy can name
/// none of them.
pub(crate) fn from_tools(tools: &[Value], options: &Options) -> Result<Draft, DraftError> {
    let mut draft = Writer::new(options, INTRODUCTION).map_err(DraftError)?;
    if tools.len() > MAX_TOOLS {
        return Err(DraftError(format!("the server has more than {MAX_TOOLS} tools")));
    }

    // The gate compares folded names, so it cannot tell some tools apart.
    let mut by_name = BTreeMap::<String, (&str, Vec<&Value>)>::new();
    let mut secrets = BTreeSet::new();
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
    }
    if by_name.is_empty() {
        return Err(DraftError("the server lists no tools that a policy can name".to_owned()));
    }

    draft.redact(&secrets);

    let (allowed, held): (Vec<_>, Vec<_>) =
        by_name.into_values().partition(|(_, same)| same.iter().all(|tool| is_read_only(tool)));
    for (name, _) in held {
        draft.table("", "tools", "tool", name);
        draft.gate("call");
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

fn is_read_only(tool: &Value) -> bool {
    tool["annotations"]["readOnlyHint"] == true
}
