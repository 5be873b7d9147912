//! The ids, codes and commands that a reader copies or compares.

use approval_api::{escape::Visible, names::Namespace, proto::Approval};

/// The length of a short id in hexadecimal digits. Among a thousand approvals, two share one with a
/// probability of 1 in 10,000.
pub const SHORT_ID_DIGITS: usize = 8;

/// An approval's short id: its random suffix. Ids begin with a timestamp, so those from the same
/// minute look alike.
pub fn short_id(id: &str) -> &str {
    id.len().checked_sub(SHORT_ID_DIGITS).and_then(|at| id.get(at..)).unwrap_or(id)
}

/// The namespace. Empty if it is the default one, which needs no mention.
pub fn namespace(approval: &Approval) -> &str {
    match approval.namespace.as_str() {
        name if name == Namespace::default_namespace().as_str() => "",
        name => name,
    }
}

/// The approval's exact identifiers with their labels, for looking it up in other systems.
pub fn identifiers(approval: &Approval) -> Vec<(&'static str, String)> {
    let all = [
        ("namespace", namespace(approval)),
        ("workspace", approval.workspace_id.as_str()),
        ("action", &approval.action),
        ("id", &approval.id),
        ("hash", if approval.erase_time.is_some() { "" } else { &approval.request_hash }),
        ("policy", &approval.policy_digest),
        ("condition", &approval.condition),
        ("budget", approval.budget_excess.as_ref().map_or("", |excess| &excess.budget)),
    ];
    let named = all.into_iter().filter(|(_, name)| !name.is_empty());
    named.map(|(label, name)| (label, Visible(name).to_string())).collect()
}

/// A command for the reader to paste: `approvalctl resume 2233aabb --namespace acme`. An empty
/// namespace means the default one, which needs no option.
///
/// `arguments` must not contain a reason or a confirmation, because those are the reader's to give.
pub fn suggested_command(namespace: &str, arguments: &str) -> String {
    let arguments = Visible(arguments);
    if namespace.is_empty() || namespace == Namespace::default_namespace().as_str() {
        format!("approvalctl {arguments}")
    } else {
        format!("approvalctl {arguments} --namespace {}", Visible(namespace))
    }
}

/// The first characters of a terminal's challenge. The page and the terminal both show them so that
/// the user can compare.
pub fn confirmation_code(challenge: &str) -> String {
    challenge.chars().filter(char::is_ascii_alphanumeric).take(6).collect::<String>().to_uppercase()
}
