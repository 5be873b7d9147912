//! Reminds you of the terminal and the page when you add a field. The compiler cannot.
//! See "Where a change goes" in CONTRIBUTING.md.

use approval_authority::proto::DESCRIPTORS;
use prost_reflect::DescriptorPool;

use super::{read, root, texts};

#[test]
fn each_field_of_an_approval_is_shown_or_left_out_on_purpose() {
    let left_out = ["consume_time", "consumed_by", "version"];
    let words = texts(&root().join("crates/api/src/display"));
    let shown = words + &read("clients/cli/src/output/describe.rs");
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("descriptors");
    for (message, variable) in [("Approval", "approval"), ("SeriesStatus", "series")] {
        let message = pool.get_message_by_name(&format!("approvals.v1.{message}"));
        let message = message.expect("a message");
        for field in message.fields() {
            let name = field.name();
            assert!(
                shown.contains(&format!("{variable}.{name}")) || left_out.contains(&name),
                "show {name} in crates/api/src/display/mod.rs. For a line of its own, also change \
                clients/cli/src/output/describe.rs and src/inbox/templates/operation.html"
            );
        }
    }
}
