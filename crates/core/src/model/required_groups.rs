//! The wording of a quorum, for everything that prints a request's terms.

use std::fmt::Display;

use approval_api::escape::quoted;

/// Appends the required groups to a count: `2 approvals, at least one from each of: corp:finance`.
/// The other approvers can come from any group, so the count and the groups must stay separate.
pub fn describe_quorum(count: impl Display, required_groups: &[impl Display]) -> String {
    if required_groups.is_empty() {
        return count.to_string();
    }
    let names: Vec<String> =
        required_groups.iter().map(|group| quoted(&group.to_string())).collect();
    format!("{count}, at least one from each of: {}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_is_quoted_separately() {
        assert_eq!(describe_quorum(2, &[""; 0]), "2");
        assert_eq!(
            describe_quorum(2, &["corp:finance", "corp:a, b"]),
            r#"2, at least one from each of: corp:finance, "corp:a, b""#
        );
    }
}
