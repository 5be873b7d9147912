//! Block Kit's limits (`reference/block-kit`).

use std::collections::HashSet;

use serde_json::Value;

pub(super) const MAX_MESSAGE_BLOCKS: usize = 50;

/// Checks the blocks of a message or a modal, and says what is wrong.
pub(super) fn check(blocks: &Value, max_blocks: usize) -> Result<(), String> {
    let blocks = list(blocks, max_blocks)?;

    let mut block_ids = HashSet::new();
    for block in blocks {
        if block["block_id"].as_str().is_some_and(|id| !block_ids.insert(id)) {
            return Err(format!("two blocks have the id {}", block["block_id"]));
        }

        match block["type"].as_str().unwrap_or_default() {
            "section" => text(&block["text"]["text"], 3_000)?,
            "header" => text(&block["text"]["text"], 150)?,
            "input" => text(&block["label"]["text"], 2_000)?,
            "context" => drop(list(&block["elements"], 10)?),
            "actions" => drop(list(&block["elements"], 25)?),
            "rich_text" => drop(list(&block["elements"], usize::MAX)?),
            "divider" => {}
            other => return Err(format!("unknown block type {other:?}")),
        }
        check_elements(block, &mut HashSet::new())?;
    }
    Ok(())
}

/// Checks every object in a block. Action ids must differ within it.
fn check_elements<'a>(value: &'a Value, action_ids: &mut HashSet<&'a str>) -> Result<(), String> {
    match value["type"].as_str() {
        Some("plain_text" | "mrkdwn") => text(&value["text"], 3_000)?,
        Some("text") => text(&value["text"], usize::MAX)?,
        Some("button") => {
            if value["text"]["type"] != "plain_text" {
                return Err("a button's label must be plain_text".to_owned());
            }
            text(&value["text"]["text"], 75)?;
            value.get("value").map_or(Ok(()), |value| text(value, 2_000))?;
        }
        _ => {}
    }
    if value["action_id"].as_str().is_some_and(|id| !action_ids.insert(id)) {
        return Err(format!("two elements have the action id {}", value["action_id"]));
    }

    let fields = value.as_object().into_iter().flat_map(|object| object.values());
    let items = value.as_array().into_iter().flatten();
    fields.chain(items).try_for_each(|child| check_elements(child, action_ids))
}

fn list(value: &Value, max_items: usize) -> Result<&[Value], String> {
    match value.as_array() {
        Some(items) if (1..=max_items).contains(&items.len()) => Ok(items),
        _ => Err(format!("expected 1 to {max_items} items: {value}")),
    }
}

fn text(value: &Value, max_chars: usize) -> Result<(), String> {
    match value.as_str() {
        Some(text) if (1..=max_chars).contains(&text.chars().count()) => Ok(()),
        _ => Err(format!("expected 1 to {max_chars} characters: {value}")),
    }
}
