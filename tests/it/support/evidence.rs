//! The key with which a server signs its logs.

use std::path::Path;

use crate::server::program;

/// Switches the proofs on.
pub const CONFIG: &str = "[evidence]\nkey_file = \"evidence.key\"\n";

/// Makes the key of a deployment. Returns the public half.
pub async fn new_key(dir: &Path) -> String {
    let _ = std::fs::remove_file(dir.join("evidence.key"));
    let mut new = program();
    new.current_dir(dir).args(["key", "new", "approvals.example.com", "evidence.key"]);
    let made = new.output().await.expect("the program");
    assert!(made.status.success(), "{made:?}");
    String::from_utf8(made.stdout).expect("text").trim().to_owned()
}
