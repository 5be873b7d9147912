//! Groups of pending requests, and the requests in a group that are unlike the rest. The page, the
//! terminal and messages share these rules.
//!
//! The mark is only a hint: a requester chooses what the majority of its requests looks like.

use std::collections::{BTreeMap, HashMap};

use approval_api::proto::{ActionPolicy, Approval, ApprovalState};

pub use self::outliers::{Compared, Outlier, outliers};
use super::{
    RowRequester,
    actor::is_for_reader,
    join_names,
    summary::{Fields, Summary, VERBATIM_MARK, Value},
};

mod outliers;

/// Fewer requests are listed one by one.
pub const MIN_GROUP_SIZE: usize = 3;

/// A number is unusual if it is more than this many times the median.
const OUTLIER_FACTOR: f64 = 10.0;

/// A shorter run of hexadecimal letters is a word, unless it has a digit.
const MIN_HEX_ID_CHARS: usize = 4;

/// Stands for the workspace among the fields. No parameter is displayed with an empty name.
pub(crate) const WORKSPACE_FIELD: &str = "";

/// Stands for its display name. A line break in a parameter's name is escaped.
const WORKSPACE_NAME_FIELD: &str = "\n";

/// The label of a request that [`unusual`] has found.
pub const UNUSUAL: &str = "Unlike the rest";

/// Groups the pending requests of one requester for one action, at the position of the first one.
/// Every other item is a group of one, and so is a request of high severity.
pub fn group<T>(items: Vec<T>, approval: impl Fn(&T) -> &Approval) -> Vec<Vec<T>> {
    let sizes = count(items.iter().filter_map(|item| group_key(approval(item))));

    let mut groups = Vec::<Vec<T>>::new();
    let mut positions = HashMap::new();
    for item in items {
        let position = match group_key(approval(&item)).filter(|key| sizes[key] >= MIN_GROUP_SIZE) {
            Some(key) => *positions.entry(key).or_insert(groups.len()),
            None => groups.len(),
        };
        match groups.get_mut(position) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

/// What the requests of a group share. `None` for an approval that is never grouped.
fn group_key(approval: &Approval) -> Option<[String; 4]> {
    if approval.state() != ApprovalState::Pending || approval.has_high_severity() {
        return None;
    }
    let Approval { namespace, action, requested_by, on_behalf_of, .. } = approval;
    Some([namespace, action, requested_by, on_behalf_of].map(String::clone))
}

/// `Delete workspace: 183 requests from agent-7`. `name` formats a name for use in a sentence.
pub fn heading(first: &Approval, size: usize, name: fn(&str) -> String) -> String {
    heading_with(first, size, &first.requested_by, &first.requester_alias, name)
}

/// The [`heading`] for a row of a list, which shortens the requester.
pub fn row_heading(first: &Approval, size: usize, name: fn(&str) -> String) -> String {
    let RowRequester { principal, alias, .. } = RowRequester::new(first);
    heading_with(first, size, &principal, &alias, name)
}

fn heading_with(
    first: &Approval,
    size: usize,
    principal: &str,
    alias: &str,
    name: fn(&str) -> String,
) -> String {
    let action = match first.display_hints.as_ref().map(|hints| hints.action_label.as_str()) {
        Some("") | None => super::capitalised(&first.action.replace('_', " ")),
        Some(label) => label.to_owned(),
    };
    let requester = match first.on_behalf_of.as_str() {
        "" => join_names(super::subject(principal), alias, "", name),
        _ if is_for_reader(first) => "your agent".to_owned(),
        person => name(person),
    };
    let requests = if size == 1 { "request" } else { "requests" };
    format!("{action}: {size} {requests} from {requester}")
}

/// The fields that have the same value in more than half of the operations.
pub fn common_fields(all: &[&Summary]) -> Fields {
    let counts = count(all.iter().flat_map(|summary| summary.fields())).into_iter();
    let common = counts.filter(|(_, count)| count * 2 > all.len());
    common.map(|((name, value), _)| (name.clone(), value.clone())).collect()
}

/// Something that the operations of a group can have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Trait<'a> {
    Value(&'a str),
    /// The value without its numbers and ids: `preview-#`.
    Pattern(String),
    /// The leading letters: `preview`.
    Prefix(String),
}

/// How much a request stands out in its group. The rarest difference sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rarity {
    Unusual {
        /// How many requests differ from the majority in the same respect.
        differing: usize,
        /// How many of those have a value with the same pattern, or a number at least as large.
        alike: usize,
    },
    Ordinary,
}

impl Rarity {
    pub fn is_unusual(self) -> bool {
        self != Self::Ordinary
    }
}

/// Finds the outliers among operations, each given as an approval and a summary. An operation is an
/// outlier if it lacks a value, pattern or prefix that more than half share, has a field that most
/// lack, or has a number far above the median. So `payments-prod` stands out among `preview-1001`,
/// but ids don't. A workspace's id and its name both count, so a name cannot remove a mark.
pub fn unusual<'a>(operations: impl Iterator<Item = (&'a Approval, &'a Summary)>) -> Vec<Rarity> {
    let all: Vec<Fields> = operations.map(with_workspace).collect();
    marks(&all).into_iter().map(|mark| mark.rarity).collect()
}

/// How much an operation stands out, and in which fields.
#[derive(Clone)]
struct Mark<'a> {
    rarity: Rarity,
    paths: Vec<&'a str>,
}

impl<'a> Mark<'a> {
    fn add(&mut self, path: &'a str, rarity: Rarity) {
        self.rarity = self.rarity.min(rarity);
        if self.paths.last() != Some(&path) {
            self.paths.push(path);
        }
    }
}

fn marks(all: &[Fields]) -> Vec<Mark<'_>> {
    let mut marks = vec![Mark { rarity: Rarity::Ordinary, paths: Vec::new() }; all.len()];
    if all.len() < MIN_GROUP_SIZE {
        return marks;
    }

    let majority = all.len() / 2 + 1;
    for (path, column) in columns(all) {
        let found = if column.len() < majority {
            let having: Vec<usize> = column.iter().map(|(operation, _)| *operation).collect();
            rank_differing(&having, &column)
        } else {
            [missing_traits(&column, majority, all.len()), large_numbers(&column)].concat()
        };
        for (operation, rarity) in found {
            marks[operation].add(path, rarity);
        }
    }
    marks
}

fn with_workspace((approval, summary): (&Approval, &Summary)) -> Fields {
    let name = match approval.workspace_name() {
        "" => &approval.workspace_id,
        name => name,
    };
    let mut fields = summary.fields().clone();
    fields.insert(WORKSPACE_FIELD.to_owned(), Value::of_string(&approval.workspace_id));
    fields.insert(WORKSPACE_NAME_FIELD.to_owned(), Value::of_string(name));
    fields
}

/// One field's values, as (operation index, value). Omits operations without the field.
pub(crate) type Column<'a> = Vec<(usize, &'a Value)>;

/// The columns of some operations, by the field's path.
pub(crate) fn columns(operations: &[Fields]) -> BTreeMap<&str, Column<'_>> {
    let mut columns: BTreeMap<&str, Column<'_>> = BTreeMap::new();
    for (index, fields) in operations.iter().enumerate() {
        for (path, value) in fields {
            columns.entry(path).or_default().push((index, value));
        }
    }
    columns
}

/// The operations, out of `total`, that lack a trait which at least `majority` of them share.
fn missing_traits(column: &Column<'_>, majority: usize, total: usize) -> Vec<(usize, Rarity)> {
    let mut owners: BTreeMap<Trait<'_>, Vec<usize>> = BTreeMap::new();
    for (operation, value) in column {
        for value_trait in traits(value) {
            owners.entry(value_trait).or_default().push(*operation);
        }
    }

    let mut found = Vec::new();
    for sharing in owners.values().filter(|sharing| sharing.len() >= majority) {
        let lacking: Vec<usize> =
            (0..total).filter(|operation| sharing.binary_search(operation).is_err()).collect();
        found.extend(rank_differing(&lacking, column));
    }
    found
}

/// The rarities of some operations that differ from the majority in one column.
fn rank_differing(operations: &[usize], column: &Column<'_>) -> Vec<(usize, Rarity)> {
    let patterns: Vec<Option<String>> =
        operations.iter().map(|operation| pattern_in(column, *operation)).collect();
    let counts = count(patterns.iter());

    let mut found = Vec::new();
    for (&operation, pattern) in operations.iter().zip(&patterns) {
        let rarity = Rarity::Unusual { differing: operations.len(), alike: counts[&pattern] };
        found.push((operation, rarity));
    }
    found
}

/// The pattern of an operation's value. `None` if the value is missing or long.
fn pattern_in(column: &Column<'_>, operation: usize) -> Option<String> {
    let position = column.binary_search_by_key(&operation, |(index, _)| *index).ok()?;
    let (_, value) = column[position];
    value.text_as_sent().as_deref().map(pattern)
}

/// The operations whose number is far above the median. A median of 0 counts as 1.
fn large_numbers(column: &Column<'_>) -> Vec<(usize, Rarity)> {
    let mut numbers: Vec<(usize, f64)> = column
        .iter()
        .filter_map(|(operation, value)| Some((*operation, magnitude(value)?)))
        .collect();
    numbers.sort_by(|(_, left), (_, right)| left.total_cmp(right));

    let Some(&(_, median)) = numbers.get(numbers.len() / 2) else { return Vec::new() };
    let threshold = OUTLIER_FACTOR * if median > 0.0 { median } else { 1.0 };
    numbers.retain(|(_, number)| *number > threshold);

    let mut found = Vec::new();
    for &(operation, number) in &numbers {
        let smaller = numbers.partition_point(|(_, other)| *other < number);
        let rarity = Rarity::Unusual { differing: numbers.len(), alike: numbers.len() - smaller };
        found.push((operation, rarity));
    }
    found
}

fn traits(value: &Value) -> Vec<Trait<'_>> {
    let mut traits = vec![Trait::Value(value.json())];
    let text = value.text_as_sent();
    traits.extend(text.as_deref().map(pattern).map(Trait::Pattern));

    let start = match &text {
        Some(text) => text.trim_start_matches(VERBATIM_MARK),
        None => value.json().trim_start_matches('"'),
    };
    let prefix: String = start.chars().take_while(|c| c.is_alphabetic()).collect();
    if !prefix.is_empty() {
        traits.push(Trait::Prefix(prefix));
    }
    traits
}

fn pattern(value: &str) -> String {
    if serde_json::from_str::<f64>(value).is_ok() {
        return if value.starts_with('-') { "-#" } else { "#" }.to_owned();
    }

    let mut pattern = String::new();
    for part in value.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
        let is_id = word.chars().all(|c| c.is_ascii_hexdigit())
            && (word.len() >= MIN_HEX_ID_CHARS || word.contains(|c: char| c.is_ascii_digit()));
        for (at, c) in part.char_indices() {
            if !(c.is_ascii_digit() || is_id && at < word.len()) {
                pattern.push(c);
            } else if !pattern.ends_with('#') {
                pattern.push('#');
            }
        }
    }
    pattern
}

/// The size of the number in a value. Amounts are often strings, so it may have quotes, separators
/// and a unit: `"$90,000.00"`. `None` if the digits are part of a name, such as `preview-1001`.
/// A short list has the size of its largest item.
fn magnitude(value: &Value) -> Option<f64> {
    if let Some(items) = value.scalar_items() {
        return items.into_iter().filter_map(scalar_magnitude).max_by(f64::total_cmp);
    }
    let text = value.text_as_sent()?;
    // In a nested list, a comma separates items and not thousands.
    if value.is_collection() {
        text.split([',', ':']).filter_map(scalar_magnitude).max_by(f64::total_cmp)
    } else {
        scalar_magnitude(&text)
    }
}

fn scalar_magnitude(value: &str) -> Option<f64> {
    let start = value.find(|c: char| c.is_ascii_digit())?;
    let last = value.rfind(|c: char| c.is_ascii_digit())?;
    let prefix = value[..start].rsplit([' ', '"']).next()?;
    let is_currency = prefix.len() == 3 && prefix.bytes().all(|c| c.is_ascii_uppercase());
    if prefix.contains(char::is_alphabetic) && !is_currency {
        return None;
    }
    value[start..=last].replace([',', '_', '\'', ' '], "").parse().ok()
}

/// Whether a title cuts off the digits of one of its fields. Money is cut off, or quoted,
/// unless it is a plain number. The title must be without the workspace's name, beside which a UUID
/// has an ellipsis too.
pub fn is_cut_amount(title: &str, name: &str, value: &Value, rule: &ActionPolicy) -> bool {
    let Some(text) = value.text() else { return true };
    if rule.money.contains_key(name) {
        return text.starts_with('"');
    }
    title.contains('…') && magnitude(value).is_some() && !title.contains(text.trim_matches('"'))
}

fn count<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests;
