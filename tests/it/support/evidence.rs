//! The key with which a server signs its logs.

use std::path::Path;

use crate::server::program;

/// Enables proofs.
pub const CONFIG: &str = "[evidence]\nkey_file = \"evidence.key\"\n";

/// Generates a deployment's signing key. Returns the public key.
pub async fn new_key(dir: &Path) -> String {
    let _ = std::fs::remove_file(dir.join("evidence.key"));
    let mut new = program();
    new.current_dir(dir).args(["key", "new", "approvals.example.com", "evidence.key"]);
    let made = new.output().await.expect("the program");
    assert!(made.status.success(), "{made:?}");
    String::from_utf8(made.stdout).expect("text").trim().to_owned()
}
