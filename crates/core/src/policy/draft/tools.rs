//! Drafts tools from the result of MCP's `tools/list`.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use approval_api::names::BackendName;
use serde_json::Value;

use super::{
    Class, Draft, Entry, MAX_OPERATIONS, check_backend_name,
    output::{self, Kind},
    secrets::SecretFinder,
    words,
};
use crate::approval::case_fold::fold;

/// Drafts a backend that allows the tools with `readOnlyHint`, and holds all others. It ignores
/// `destructiveHint`, which servers set inconsistently.
///
/// Fails if there are more than [`MAX_OPERATIONS`] tools, or none that a policy can name.
pub fn from_tools(tools: &[Value], backend: &BackendName) -> Result<Draft, String> {
    check_backend_name(backend)?;
    if tools.len() > MAX_OPERATIONS {
        return Err(format!("the server has more than {MAX_OPERATIONS} tools"));
    }
    let (mut entries, mut warnings) = (BTreeMap::<String, Entry>::new(), Vec::new());
    for tool in tools {
        let name = tool["name"].as_str().filter(|name| !name.is_empty());
        let name = name.ok_or("the server lists a tool without a name")?;
        // The gate compares names in this form.
        let folded = fold(name);
        if folded.contains('*') {
            warnings.push(format!("left out the tool {name}: in a policy, * is a wildcard"));
            continue;
        }
        let entry = entry(name, tool, &mut warnings)?;
        match entries.entry(folded) {
            btree_map::Entry::Occupied(mut same) => same.get_mut().merge(entry),
            btree_map::Entry::Vacant(place) => drop(place.insert(entry)),
        }
    }
    let mut entries: Vec<Entry> = entries.into_values().collect();
    if entries.is_empty() {
        return Err("the server lists no tools that a policy can name".to_owned());
    }
    entries.sort_by_key(|entry| entry.class);
    Ok(output::write(backend, Kind::Tools, &entries, warnings))
}

fn entry(name: &str, tool: &Value, warnings: &mut Vec<String>) -> Result<Entry, String> {
    let (annotations, schema) = (&tool["annotations"], &tool["inputSchema"]);
    let title = tool["title"].as_str().or(annotations["title"].as_str());
    let words = words::split(name);
    let mut arguments = schema["properties"].as_object().into_iter().flatten();
    let class = match words::classify(annotations["readOnlyHint"] == true, &words, "") {
        Class::Read if arguments.any(|(name, _)| words::is_output(name)) => Class::SuspectRead,
        class => class,
    };
    let mut finder = SecretFinder::new(schema);
    let redact: BTreeSet<String> = finder.sources("arguments", schema)?.into_iter().collect();
    warnings.extend(finder.warnings.iter().map(|warning| format!("the tool {name}: {warning}")));
    let summary = title.map_or_else(|| format!("Call {name}"), str::to_owned);
    Ok(Entry { target: name.to_owned(), summaries: vec![summary], name: words, class, redact })
}
