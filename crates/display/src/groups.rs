//! Groups of pending requests, and the requests in a group that are unlike the rest. The page, the
//! terminal and messages share these rules.
//!
//! The mark is only a hint: a requester chooses what the majority of its requests looks like.

use std::collections::{BTreeMap, HashMap};

use approval_api::{
    digest::Context,
    proto::{ActionPolicy, Approval, ApprovalState},
};

use super::{
    RowRequester, join_names,
    parameters::{Parameters, Row, ValueLine},
};

/// Fewer requests are listed one by one.
const MIN_GROUP_SIZE: usize = 3;

/// A number is unusual if it is more than this many times the median.
const OUTLIER_FACTOR: f64 = 10.0;

/// A shorter run of hexadecimal letters is a word, unless it has a digit.
const MIN_HEX_ID_CHARS: usize = 4;

/// A longer value has no pattern, because a list would spend most of its time computing it.
const MAX_PATTERN_BYTES: usize = 4_096;

/// Stands for the workspace among the fields. No parameter is displayed with an empty name.
pub(crate) const WORKSPACE_FIELD: &str = "";

/// Stands for its display name. A line break in a parameter's name is escaped.
const WORKSPACE_NAME_FIELD: &str = "\n";

/// Precedes each line of a multi-line string, which could otherwise pass for a field.
const VERBATIM_MARK: &str = "| ";

/// The label of a request that [`unusual`] has found.
pub const UNUSUAL: &str = "Unlike the rest";

/// The parameters of an operation by their paths, escaped for display.
pub type Fields = BTreeMap<String, String>;

/// Flattens a context, with amounts formatted as money. A block's value ends with a newline.
pub fn fields(context: &Context, rule: &ActionPolicy) -> Fields {
    // Without the rule's `diff`, which would take its two fields out of the rows.
    let rule = ActionPolicy { money: rule.money.clone(), ..ActionPolicy::default() };
    // Equal texts count as equal values, so a block must keep its structure.
    let text = |line: &ValueLine| {
        let mark = if line.is_verbatim { VERBATIM_MARK } else { "" };
        format!("{}{mark}{}\n", line.indent(), line.text)
    };
    let field = |row: Row| match row.block {
        Some(block) => (row.name, block.lines.iter().map(text).collect()),
        None => (row.name, row.line.text),
    };
    Parameters::new(context, &rule).rows.into_iter().map(field).collect()
}

/// Groups the pending requests of one requester for one action, at the position of the first one.
/// Every other item is a group of one, and so is a request of high severity.
pub fn group<T>(items: Vec<T>, approval: impl Fn(&T) -> &Approval) -> Vec<Vec<T>> {
    let key = |item: &T| {
        let one = approval(item);
        let key = [&one.namespace, &one.action, &one.requested_by, &one.on_behalf_of];
        (one.state() == ApprovalState::Pending && !one.has_high_severity())
            .then(|| key.map(String::clone))
    };
    let sizes = count(items.iter().filter_map(key));
    let mut groups = Vec::<Vec<T>>::new();
    let mut positions = HashMap::new();
    for item in items {
        let position = match key(&item).filter(|key| sizes[key] >= MIN_GROUP_SIZE) {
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
    let action = super::capitalised(&first.action.replace('_', " "));
    let requester = match first.on_behalf_of.as_str() {
        "" => join_names(super::subject(principal), alias, "", name),
        person => name(person),
    };
    let requests = if size == 1 { "request" } else { "requests" };
    format!("{action}: {size} {requests} from {requester}")
}

/// The fields that have the same value in more than half of the operations.
pub fn common_fields(all: &[Fields]) -> Fields {
    let counts = count(all.iter().flatten()).into_iter();
    let common = counts.filter(|(_, count)| count * 2 > all.len());
    common.map(|((name, value), _)| (name.clone(), value.clone())).collect()
}

/// Something that the operations of a group can have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Trait<'a> {
    Value(&'a str),
    /// The value without its numbers and ids: `preview-#`.
    Pattern(String),
    /// The leading letters: `preview`.
    Prefix(&'a str),
}

/// Finds the outliers among operations, each given as an approval and a context. An operation is an
/// outlier if it lacks a value, pattern or prefix that more than half share, has a field that most
/// lack, or has a number far above the median. So `payments-prod` stands out among `preview-1001`,
/// but ids don't. A workspace's id and its name both count, so a name cannot remove a mark.
pub fn unusual<'a>(operations: impl Iterator<Item = (&'a Approval, &'a Context)>) -> Vec<bool> {
    let with_workspace = |(approval, context): (&Approval, &Context)| {
        let name = match approval.workspace_name() {
            "" => &approval.workspace_id,
            name => name,
        };
        let mut fields = fields(context, &ActionPolicy::default());
        fields.insert(WORKSPACE_FIELD.to_owned(), approval.workspace_id.clone());
        fields.insert(WORKSPACE_NAME_FIELD.to_owned(), name.to_owned());
        fields
    };
    let all: Vec<Fields> = operations.map(with_workspace).collect();
    if all.len() < MIN_GROUP_SIZE {
        return vec![false; all.len()];
    }
    let is_majority = |count: usize| count * 2 > all.len();
    let traits: Vec<_> = all.iter().map(traits).collect();
    let trait_counts = count(traits.iter().flatten());
    let majority_traits = trait_counts.values().filter(|count| is_majority(**count)).count();
    let field_counts = count(all.iter().flat_map(Fields::keys));
    let medians = medians(&all);
    let is_outlier = |(name, value): (&String, &String)| {
        let compared = magnitude(value).zip(medians.get(name.as_str()));
        compared.is_some_and(|(value, median)| value > OUTLIER_FACTOR * median)
    };
    let is_unusual = |(fields, traits): (&Fields, &Vec<_>)| {
        traits.iter().filter(|one| is_majority(trait_counts[one])).count() < majority_traits
            || fields.keys().any(|name| !is_majority(field_counts[name]))
            || fields.iter().any(is_outlier)
    };
    all.iter().zip(&traits).map(is_unusual).collect()
}

fn traits(fields: &Fields) -> Vec<(&str, Trait<'_>)> {
    let mut traits = Vec::new();
    for (name, value) in fields {
        let text = value.trim_start_matches(VERBATIM_MARK);
        let prefix = text.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
        traits.push((name.as_str(), Trait::Value(value)));
        if value.len() <= MAX_PATTERN_BYTES {
            traits.push((name.as_str(), Trait::Pattern(pattern(value))));
        }
        traits.extend((!prefix.is_empty()).then_some((name.as_str(), Trait::Prefix(prefix))));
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
/// A list on one line has the size of its largest item.
fn magnitude(value: &str) -> Option<f64> {
    match value.strip_prefix('[') {
        Some(items) => items.split(", ").filter_map(scalar_magnitude).max_by(f64::total_cmp),
        None => scalar_magnitude(value),
    }
}

fn scalar_magnitude(value: &str) -> Option<f64> {
    let is_digit = |c: char| c.is_ascii_digit();
    let start = value.find(is_digit)?;
    let last = value.rfind(is_digit)?;
    let prefix = value[..start].rsplit([' ', '"']).next()?;
    let is_currency = prefix.len() == 3 && prefix.bytes().all(|c| c.is_ascii_uppercase());
    if prefix.contains(char::is_alphabetic) && !is_currency {
        return None;
    }
    value[start..=last].replace([',', '_', '\'', ' '], "").parse().ok()
}

/// Whether a title cuts off the digits of one of its [`fields`]. Money is cut off, or quoted,
/// unless it is a plain number. The title must be without the workspace's name, beside which a UUID
/// has an ellipsis too.
pub fn is_cut_amount(title: &str, (name, value): (&str, &str), rule: &ActionPolicy) -> bool {
    if rule.money.contains_key(name) {
        return value.starts_with('"');
    }
    title.contains('…') && magnitude(value).is_some() && !title.contains(value.trim_matches('"'))
}

/// The median magnitude of each numeric field, or 1 if that is 0.
fn medians(all: &[Fields]) -> HashMap<&str, f64> {
    let mut numbers: HashMap<&str, Vec<f64>> = HashMap::new();
    for (name, value) in all.iter().flatten() {
        if let Some(number) = magnitude(value) {
            numbers.entry(name).or_default().push(number);
        }
    }
    let medians = numbers.into_iter().map(|(name, mut numbers)| {
        numbers.sort_by(f64::total_cmp);
        let median = numbers[numbers.len() / 2];
        (name, if median > 0.0 { median } else { 1.0 })
    });
    medians.collect()
}

fn count<T: Eq + std::hash::Hash>(items: impl Iterator<Item = T>) -> HashMap<T, usize> {
    let mut counts = HashMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests {
    use approval_api::proto::{DisplayHints, ReaderView, Severity};

    use super::*;

    fn unusual_contexts<'a>(contexts: impl IntoIterator<Item = &'a Context>) -> Vec<bool> {
        let approval = Approval::default();
        unusual(contexts.into_iter().map(|context| (&approval, context)))
    }

    fn in_workspace(id: &str, name: &str) -> Approval {
        let view = ReaderView { workspace_display_name: name.to_owned(), ..Default::default() };
        Approval { workspace_id: id.to_owned(), reader_view: Some(view), ..Default::default() }
    }

    fn positions(marks: Vec<bool>) -> Vec<usize> {
        (0..marks.len()).filter(|at| marks[*at]).collect()
    }

    #[test]
    fn name_that_breaks_the_pattern_is_unusual() {
        let context = Context::from_canonical("{}");
        for (names, expected) in [
            (&["preview-9", "preview-1001", "payments-prod", "preview-77"][..], &[2][..]),
            (&["preview-1", "preview-2-prod", "preview-3"], &[1]),
            (&["preview-login", "preview-cart", "prod", "preview-search"], &[2]),
            (&["w1", "w22", "prod1"], &[2]),
            (&["pr-4fa9c1", "pr-abcdef", "pr-001122"], &[]),
            (&["billing", "search", "mail"], &[]),
            (&["preview-1", "prod"], &[]),
        ] {
            let as_id = names.iter().map(|name| in_workspace(name, ""));
            let as_name = names.iter().map(|name| in_workspace("0193b6f2", name));
            let renamed = names.iter().map(|name| in_workspace(name, "Preview"));
            for all in [Vec::from_iter(as_id), as_name.collect(), renamed.collect()] {
                let marks = unusual(all.iter().map(|approval| (approval, &context)));
                assert_eq!(positions(marks), expected, "{names:?}");
            }
        }
    }

    #[test]
    fn parameters_that_differ_from_the_majority_are_unusual() {
        let forced = [
            r#"{"force":false,"id":1}"#,
            r#"{"force":true,"id":2}"#,
            r#"{"force":false,"id":3}"#,
            r#"{"force":false,"id":4,"prod":1}"#,
            r#"{"id":5}"#,
        ];
        let nested =
            [r#"{"a":{"db":"tmp_1"}}"#, r#"{"a":{"db":"orders"}}"#, r#"{"a":{"db":"tmp_2"}}"#];
        for (contexts, expected) in [
            (&[r#"{"id":1}"#, r#"{"id":2}"#, r#"{"id":3}"#][..], &[][..]),
            (&forced, &[1, 3, 4]),
            (&nested, &[1]),
            (&[r#"{"amount":12.5}"#, r#"{"amount":20}"#, r#"{"amount":9000}"#], &[2]),
        ] {
            let parsed: Vec<_> = contexts.iter().map(|one| Context::from_canonical(one)).collect();
            let marks = unusual_contexts(&parsed);
            assert_eq!(positions(marks), expected, "{contexts:?}");
        }
    }

    #[test]
    fn long_value_does_not_share_the_pattern_of_short_ones() {
        let ids = ["1".to_owned(), "2".repeat(MAX_PATTERN_BYTES), "3".to_owned()];
        let contexts = ids.map(|id| Context::from_canonical(&format!(r#"{{"db":"tmp_{id}"}}"#)));
        assert_eq!(positions(unusual_contexts(&contexts)), [1]);
    }

    #[test]
    fn large_amount_is_unusual_in_any_notation() {
        for amounts in [
            ["10.00", "11.00", "90000.00", "12.00"],
            ["10.00", "11.00", "0090000.00", "12.00"],
            ["10", "11", "9e4", "12"],
            ["10,00 EUR", "11,00 EUR", "90000,00 EUR", "12,00 EUR"],
            ["$10", "$11", "$90000", "$12"],
            ["USD10", "USD11", "USD90000", "USD12"],
            ["0.001", "0.002", "9.000", "0.003"],
        ] {
            let json = amounts.map(|amount| format!(r#"{{"amount":"{amount}"}}"#));
            let contexts = json.map(|json| Context::from_canonical(&json));
            let marks = unusual_contexts(&contexts);
            assert_eq!(positions(marks), [2], "{amounts:?}");
        }
    }

    #[test]
    fn large_amount_in_a_list_is_unusual() {
        let amounts = ["10.00", "11.00", "90000.00", "12.00"];
        let json = amounts.map(|amount| format!(r#"{{"amounts":["1.50","{amount}"]}}"#));
        let contexts = json.map(|json| Context::from_canonical(&json));
        assert_eq!(positions(unusual_contexts(&contexts)), [2]);
    }

    #[test]
    fn values_that_differ_only_in_structure_are_not_common() {
        for pair in [
            [r#"{"v":[{"a":{"b":1},"dry_run":true}]}"#, r#"{"v":[{"a":{"b":1,"dry_run":true}}]}"#],
            [r#"{"v":[{"a":1,"b":2}]}"#, r#"{"v":[{"a":1},{"b":2}]}"#],
            [r#"{"v":[{"a":{"b":1,"c":2}}]}"#, r#"{"v":[{"a":"b: 1\nc: 2"}]}"#],
        ] {
            let [usual, odd] = pair.map(Context::from_canonical);
            let rule = ActionPolicy::default();
            assert_ne!(fields(&usual, &rule), fields(&odd, &rule), "{pair:?}");
            let marks = unusual_contexts([&usual, &odd, &usual]);
            assert_eq!(positions(marks), [1], "{pair:?}");
        }
    }

    #[test]
    fn three_requests_of_a_requester_form_a_group_unless_they_are_severe() {
        let request = |(id, requester): (usize, &str)| Approval {
            id: id.to_string(),
            state: ApprovalState::Pending.into(),
            on_behalf_of: requester.to_owned(),
            display_hints: (id == 3)
                .then(|| DisplayHints { severity: Severity::High.into(), ..Default::default() }),
            ..Default::default()
        };
        let requests = ["a", "b", "a", "a", "b", "a"].into_iter().enumerate().map(request);
        let groups = group(requests.collect(), |request| request);
        let ids = groups.iter().map(|group| group.iter().map(|one| &*one.id).collect::<String>());
        assert_eq!(ids.collect::<Vec<_>>(), ["025", "1", "3", "4"]);
    }
}
