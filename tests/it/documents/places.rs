//! Reminds you of the terminal and the page when you add a call or a field. The compiler cannot.
//! See "Where to add" in docs/architecture.md.

use approval_authority::{
    auth::permissions::{GrantedFor, PERMISSIONS},
    contract::DESCRIPTORS,
    policy::Role,
};
use prost_reflect::DescriptorPool;

use super::{read, root, texts};

/// The paths of the calls with which approvers change something.
fn calls_of_approvers() -> Vec<&'static str> {
    let changes = |grant: &(Role, GrantedFor)| {
        matches!(grant, (Role::Approver, GrantedFor::Actions | GrantedFor::AllActions))
    };
    let calls = PERMISSIONS.iter().filter(|call| call.grants.iter().any(changes));
    let paths: Vec<&str> = calls.map(|call| call.path).collect();
    assert!(paths.len() >= 6, "{paths:?}");
    paths
}

#[test]
fn the_terminal_makes_each_call_of_approvers() {
    let terminal = texts(&root().join("clients/cli/src"));
    for path in calls_of_approvers() {
        let (_, name) = path.rsplit_once('/').expect("a name");
        assert!(
            terminal.contains(&format!("{name}Request {{")),
            "add a command for {name} to clients/cli/src/change.rs, and to docs/deciding.md"
        );
    }
}

#[test]
fn the_page_makes_each_call_of_approvers() {
    let page = texts(&root().join("src/inbox"));
    for path in calls_of_approvers() {
        assert!(page.contains(&format!("{path:?}")), "add {path} to src/inbox/change.rs");
    }
}

#[test]
fn each_field_of_an_approval_is_shown_or_left_out_on_purpose() {
    let left_out = ["consume_time", "consumed_by", "cooldown_end_time", "version"];
    let words = texts(&root().join("clients/cli/src/words"));
    let shown = words + &read("clients/cli/src/output/describe.rs");
    let contract = DescriptorPool::decode(DESCRIPTORS).expect("descriptors");
    let approval = contract.get_message_by_name("approvals.v1.Approval").expect("a message");
    for field in approval.fields() {
        let name = field.name();
        assert!(
            shown.contains(&format!("approval.{name}")) || left_out.contains(&name),
            "show {name} in clients/cli/src/words/mod.rs. For a line of its own, also change \
            clients/cli/src/output/describe.rs and src/inbox/pages/operation.html"
        );
    }
}
