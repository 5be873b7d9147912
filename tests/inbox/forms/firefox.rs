//! Firefox restores forms differently from Chromium.

use serde_json::{Value, json};
use test_support::tool::tool;

use super::{back, sequences, tab::Tab};

fn firefox(has_script: bool) -> Value {
    json!({ "firefox": tool("firefox"), "javaScriptEnabled": has_script })
}

#[tokio::test]
#[ignore = "needs Firefox"]
async fn ticks_stay_with_their_requests() {
    for has_script in [true, false] {
        back::arrival_in_a_group(firefox(has_script)).await;
        back::decision_in_the_inbox(firefox(has_script)).await;
    }
}

#[tokio::test]
#[ignore = "needs Firefox"]
async fn sequence_records_only_what_she_chose() {
    sequences::run(Tab::new(firefox(true)).await).await;
}
