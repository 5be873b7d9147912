//! AWS-LC is built without its slow jitter entropy source.

use std::process::Command;

use test_support::program;

/// aws-lc-sys says that any release may change its build variables, such as the one in
/// `.cargo/config.toml`.
#[test]
fn binaries_have_no_jitter_entropy_source() {
    for name in ["approvalctl", "approval-authority"] {
        let has_symbol = |symbol: &str| {
            let mut grep = Command::new("grep");
            grep.args(["-qF", symbol])
                .arg(program::directory().join(name))
                .status()
                .unwrap()
                .success()
        };
        assert!(has_symbol("RAND_bytes"), "{name} has no symbols of AWS-LC");
        assert!(!has_symbol("jent_read_entropy"), "{name}");
    }
}
