//! Snapshots of terminal output and messages. `make update-snapshots` rewrites them, so guarantees
//! and secrets need explicit assertions instead.

/// Regular expressions for what differs between runs, and their replacements.
const MASKS: &[(&str, &str)] = &[
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "ID"),
    (r"\b[0-9a-f]{64}\b", "HASH"),
    (r"\b[0-9a-f]{8}\b", "SHORT-ID"),
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
    (r"(today|yesterday|tomorrow) \d\d:\d\d", "DAY TIME"),
    (r"\d{1,2} [A-Z][a-z]{2} \d{4}, \d\d:\d\d UTC", "DATE TIME UTC"),
    (r"127\.0\.0\.1:\d+", "ADDRESS"),
    (r"\x1b", "<ESC>"),
];

pub fn settings() -> insta::Settings {
    let mut settings = insta::Settings::new();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    for &(pattern, replacement) in MASKS {
        settings.add_filter(pattern, replacement);
    }
    settings
}

/// Compares a text with `snapshots/NAME.snap` next to the test's file. Ids, hashes, times and ports
/// are masked.
#[macro_export]
macro_rules! assert_snapshot {
    ($name:literal, $text:expr $(,)?) => {{
        let text = $text.to_string();
        $crate::snapshot::settings().bind(|| insta::assert_snapshot!($name, text));
    }};
}
pub use assert_snapshot;
