//! The key with which a server signs its logs.

use std::path::Path;

use crate::{edit::Edit, server::program};

/// Enables proofs.
pub const CONFIG: &str = r#"
[evidence]
key_file = "evidence.key"
"#;

/// [`CONFIG`] with the key that [`new_key`] made in another directory.
pub fn config_with_key_in(dir: &Path) -> String {
    CONFIG.set("evidence.key_file", dir.join("evidence.key").to_str().unwrap())
}

/// Generates a deployment's signing key. Returns the public key.
pub async fn new_key(dir: &Path) -> String {
    let _ = std::fs::remove_file(dir.join("evidence.key"));
    let mut new = program();
    new.current_dir(dir).args(["key", "new", "approvals.example.com", "evidence.key"]);
    let made = new.output().await.unwrap();
    assert!(made.status.success(), "{made:?}");
    String::from_utf8(made.stdout).unwrap().trim().to_owned()
}
