//! A list of required groups, as in `approvers_from`. Each entry is a *place* for a different
//! person, so `[dba, dba, leads]` needs two DBAs and a lead. The order means nothing.

use std::{collections::BTreeMap, fmt::Display};

use approval_api::{escape::quoted, names::Principal};

/// Each group, with its number of places.
pub fn places_by_group<G: Ord>(groups: impl IntoIterator<Item = G>) -> BTreeMap<G, usize> {
    let mut places = BTreeMap::new();
    for group in groups {
        *places.entry(group).or_default() += 1;
    }
    places
}

/// Whether any group has more places in `groups` than in `other`. `[a, a]` has more than `[a, b]`,
/// and the reverse is true as well.
pub fn has_more_places(groups: &[Principal], other: &[Principal]) -> bool {
    let other = places_by_group(other);
    places_by_group(groups)
        .into_iter()
        .any(|(group, places)| places > other.get(group).copied().unwrap_or(0))
}

/// Appends the required groups to a count: `3, including 2 from corp:dba and 1 from corp:leads`.
/// The groups are sorted, so equal terms have equal texts.
pub fn describe_quorum(count: impl Display, required_groups: &[impl Display]) -> String {
    let parts: Vec<String> = places_by_group(required_groups.iter().map(ToString::to_string))
        .into_iter()
        .map(|(group, places)| format!("{places} from {}", quoted(&group)))
        .collect();
    match &parts[..] {
        [] => count.to_string(),
        [only] => format!("{count}, including {only}"),
        [others @ .., last] => format!("{count}, including {} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_counted_sorted_and_quoted() {
        assert_eq!(describe_quorum(2, &[""; 0]), "2");
        assert_eq!(describe_quorum(2, &["corp:a, b"]), r#"2, including 1 from "corp:a, b""#);
        assert_eq!(
            describe_quorum(3, &["corp:leads", "corp:dba", "corp:dba"]),
            "3, including 2 from corp:dba and 1 from corp:leads"
        );
    }

    #[test]
    fn places_are_compared_for_each_group() {
        let groups = |letters: &str| -> Vec<Principal> {
            letters.chars().map(|name| Principal::parse(format!("corp:{name}")).unwrap()).collect()
        };
        for (new, old, expected) in
            [("aa", "ab", true), ("ab", "aa", true), ("aba", "aab", false), ("a", "aa", false)]
        {
            assert_eq!(has_more_places(&groups(new), &groups(old)), expected, "{new} {old}");
        }
    }
}
