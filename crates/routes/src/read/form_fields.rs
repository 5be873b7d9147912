//! The fields of a query, a form or an object, as backends may parse them.

use std::collections::BTreeMap;

use approval_api::json;
use approval_core::approval::case_fold::fold;
use serde_json::value::RawValue;

/// A field's name, and its value as a string.
pub(crate) type Field = (String, String);

/// The fields of a query or a form. Some backends also separate them with `;`.
pub fn pairs(text: &str) -> Vec<Field> {
    text.split(';').flat_map(|part| form_urlencoded::parse(part.as_bytes()).into_owned()).collect()
}

/// Whether a backend may treat two names as equal: some read `workspace-id[]` or
/// `model.WorkspaceId` as `workspace_id`.
pub fn is_same_field(one: &str, other: &str) -> bool {
    let one_normalised = normalise_name(one);
    let other_normalised = normalise_name(other);
    one_normalised == other_normalised
        || normalise_last_part(one) == Some(other_normalised)
        || normalise_last_part(other) == Some(one_normalised)
}

fn normalise_last_part(name: &str) -> Option<String> {
    name.rsplit('.').next().map(normalise_name)
}

/// Whether a name equals a pattern, in which a final `*` matches any suffix.
pub(crate) fn matches_pattern(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix))
}

/// Normalises a name for comparison: `Workspace-Id[0]` becomes `workspaceid`. Keeps the case-folded
/// letters and digits up to the first `[` that is closed. Some backends truncate a name at U+0000,
/// and read `[a]` as `a`.
pub(crate) fn normalise_name(name: &str) -> String {
    let name = name.trim_start_matches('[').split('\0').next().unwrap_or_default();
    let closed = name.split_once('[').filter(|(_, rest)| rest.contains(']'));
    let name = closed.map_or(name, |(before, _)| before);
    fold(name).chars().filter(|c| c.is_alphanumeric()).collect()
}

/// Looks up a field of an object. Fails if another field has nearly the same name, because backends
/// disagree about which one counts.
pub(crate) fn member<'a>(
    members: &BTreeMap<String, &'a RawValue>,
    name: &str,
) -> Result<Option<&'a RawValue>, String> {
    match members.keys().find(|other| *other != name && is_same_field(other, name)) {
        Some(other) => Err(format!("has {other:?}, which some backends treat as {name:?}")),
        None => Ok(members.get(name).copied()),
    }
}

/// The value at a JSON pointer, such as `/user/name`.
pub(crate) fn at<'a>(
    mut value: &'a RawValue,
    pointer: &str,
) -> Result<Option<&'a RawValue>, String> {
    for name in names(pointer) {
        let found = match json::items(value) {
            Some(items) => name.parse().ok().and_then(|index: usize| items.get(index).copied()),
            None => member(&json::members(value).unwrap_or_default(), &name)?,
        };
        let Some(found) = found else { return Ok(None) };
        value = found;
    }
    Ok(Some(value))
}

/// The names in a JSON pointer (RFC 6901).
pub(crate) fn names(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"))
}

/// The JSON pointers to the parts of a value that none of `pointers` leads to. In
/// `{"a":{"b":1,"c":2}}`, the pointer `["a", "b"]` leaves `/a/c` uncovered. An empty pointer, in
/// the argument or in the result, means the entire value.
pub(crate) fn uncovered(value: &RawValue, pointers: &[Vec<String>]) -> Vec<String> {
    if pointers.iter().any(Vec::is_empty) {
        return Vec::new();
    }
    let Some(members) = json::members(value) else { return vec![String::new()] };
    let mut found = Vec::new();
    for (name, value) in members {
        let inner_pointers: Vec<_> = pointers
            .iter()
            .filter(|pointer| pointer[0] == name)
            .map(|pointer| pointer[1..].to_vec())
            .collect();
        let escaped_name = name.replace('~', "~0").replace('/', "~1");
        if inner_pointers.is_empty() {
            // Even an empty object is reported, because it can be meaningful.
            found.push(format!("/{escaped_name}"));
        } else {
            for inner in uncovered(value, &inner_pointers) {
                found.push(format!("/{escaped_name}{inner}"));
            }
        }
    }
    found
}

/// How many times a field occurs in a value, at any depth. Backends disagree about which one
/// counts.
pub(crate) fn count(value: &RawValue, name: &str) -> usize {
    count_in_tree(&json::Tree::new(value), name)
}

fn count_in_tree(value: &json::Tree<'_>, name: &str) -> usize {
    match &value.children {
        json::Children::Fields(fields) => fields
            .iter()
            .map(|(own, value)| usize::from(is_same_field(own, name)) + count_in_tree(value, name))
            .sum(),
        json::Children::Items(items) => items.iter().map(|item| count_in_tree(item, name)).sum(),
        json::Children::None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> &RawValue {
        json::written(text.as_bytes()).expect(text)
    }

    #[test]
    fn a_query_is_read_as_any_backend_may_read_it() {
        let expected = [("a", "1"), ("B", "x y+"), ("a", ""), ("c", "2"), ("d", "")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(pairs("a=1&B=x+y%2B&a;c=2&%64="), expected);
    }

    #[test]
    fn a_field_is_found_however_a_backend_reads_its_name() {
        for field in [
            "a_b",
            "A.b",
            " a b",
            "a-b",
            "aB",
            "a_b[]",
            "a.b[c][d]",
            "a_b\0c",
            "[a_b]",
            "a_b]",
            "a[b",
            "x.a_b",
        ] {
            assert!(is_same_field(field, "a_b"), "{field}");
        }

        assert!(
            !is_same_field("a_c", "a_b")
                && !is_same_field("x_a_b", "a_b")
                && !is_same_field("b[a_b]", "a_b")
        );
    }

    #[test]
    fn a_pointer_leads_to_one_value_or_none() {
        let body = written(r#"{"user":{"name":"sam","a/b":[1,2]},"id":1,"ID":2,"dryRun":true}"#);
        let find = |pointer| at(body, pointer).map(|value| value.map(RawValue::get));
        assert_eq!(find("/user/name"), Ok(Some(r#""sam""#)));
        assert_eq!(find("/user/a~1b/1"), Ok(Some("2")));
        assert_eq!((find("/user/x"), find("/user/name/x")), (Ok(None), Ok(None)));
        assert!(find("/id").is_err() && find("/dry_run").is_err() && find("/user/Name").is_err());
    }

    #[test]
    fn nested_duplicate_field_is_counted() {
        for (text, expected) in [
            (r#"{"amount":30,"refund":{"amount":5000}}"#, true),
            (r#"{"amount":30,"refunds":[{"Amount":5000}]}"#, true),
            (r#"{"amount":30,"refund":{"currency":"EUR"}}"#, false),
        ] {
            assert_eq!(count(written(text), "amount") > 1, expected, "{text}");
        }
    }

    #[test]
    fn values_that_no_pointer_leads_to_are_listed() {
        for (text, expected) in [
            ("{}", &[][..]),
            (r#"{"a":1}"#, &[]),
            (r#"{"a":{"x":[1]},"b":{"c":1}}"#, &[]),
            (r#"{"b":{"c":1,"d":2},"x/y":1}"#, &["/b/d", "/x~1y"]),
            (r#"{"b":2}"#, &["/b"]),
            (r#"{"d":{}}"#, &["/d"]),
            (r#"{"A":1}"#, &["/A"]),
            (r#"[{"a":1}]"#, &[""]),
            ("1", &[""]),
        ] {
            let pointers: Vec<Vec<String>> =
                ["/a", "/b/c"].iter().map(|pointer| names(pointer).collect()).collect();
            assert_eq!(uncovered(written(text), &pointers), expected, "{text}");
        }
    }
}
