//! The tests' principals, and their roles.

/// The tests' subjects. Each token is the subject followed by `-token-for-tests`.
pub const SUBJECTS: &[(&str, &[&str])] = &[
    ("backend", &[]),
    ("backend-2", &[]),
    ("alice", &["approvers"]),
    ("bob", &["approvers"]),
    ("carol", &["approvers"]),
    ("viewer", &[]),
    ("admin", &[]),
    ("stranger", &[]),
    ("acme-only", &[]),
    ("tree-approver", &[]),
    ("secrets-approver", &[]),
];

/// The tests' policy: the sample actions, and a role for each of those above but the stranger.
pub const BINDINGS: &str = r#"
[[bindings]]
role = "requester"
principals = ["tokens:backend", "tokens:backend-2"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "approver"
groups = ["tokens:approvers"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "viewer"
principals = ["tokens:viewer"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "admin"
principals = ["tokens:admin"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:acme-only"]
namespaces = ["acme"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:tree-approver"]
workspaces = ["tree"]
actions = ["*"]

[[bindings]]
role = "approver"
principals = ["tokens:secrets-approver"]
workspaces = ["*"]
actions = ["secret_write"]
"#;

/// A binding for one subject, to append to a policy. `rest` has its scope.
pub fn binding(role: &str, subject: &str, rest: &str) -> String {
    format!(
        r#"
        [[bindings]]
        role = "{role}"
        principals = ["tokens:{subject}"]
        {rest}
"#
    )
}
