//! Edits of a policy, a configuration or another fixture. Unlike `str::replace`, each panics if
//! its target is missing, so a test cannot silently stop testing when the fixture changes.

use toml_edit::{DocumentMut, Item, TableLike, Value};

/// A path has keys and array indexes, as in `actions.refund.cases.0.when`.
pub trait Edit {
    /// Changes a TOML key that exists.
    #[must_use]
    fn set(&self, path: &str, value: impl Into<Value>) -> String;

    /// Adds a new key to a TOML table that exists.
    #[must_use]
    fn add_key(&self, path: &str, value: impl Into<Value>) -> String;

    /// Removes a TOML key or table that exists.
    #[must_use]
    fn unset(&self, path: &str) -> String;

    /// Replaces every match, of which there must be at least one. Use it for text that is not
    /// valid TOML, or to change a name everywhere.
    #[must_use]
    fn must_replace(&self, from: &str, to: &str) -> String;
}

impl Edit for str {
    fn set(&self, path: &str, value: impl Into<Value>) -> String {
        edit_table(self, path, |table, key| {
            let item = table.get_mut(key).unwrap_or_else(|| panic!("{path} is missing"));
            *item = Item::Value(value.into());
        })
    }

    fn add_key(&self, path: &str, value: impl Into<Value>) -> String {
        edit_table(self, path, |table, key| {
            assert!(table.insert(key, Item::Value(value.into())).is_none(), "{path} exists");
        })
    }

    fn unset(&self, path: &str) -> String {
        edit_table(self, path, |table, key| {
            assert!(table.remove(key).is_some(), "{path} is missing")
        })
    }

    #[track_caller]
    fn must_replace(&self, from: &str, to: &str) -> String {
        assert!(self.contains(from), "{from:?} is missing in:\n{self}");
        self.replace(from, to)
    }
}

/// Parses an array or an inline table, such as `['a', 'b']`.
pub fn inline(toml: &str) -> Value {
    toml.parse().expect(toml)
}

/// Calls `change` with the table that holds the path's last key, and with that key.
fn edit_table(toml: &str, path: &str, change: impl FnOnce(&mut dyn TableLike, &str)) -> String {
    let mut document: DocumentMut = toml.parse().unwrap();
    let mut segments = path.split('.');
    let key = segments.next_back().unwrap();
    let mut item = document.as_item_mut();
    for segment in segments {
        let child = match segment.parse::<usize>() {
            Ok(index) => item.get_mut(index),
            // `Item::get_mut` would create a missing key.
            Err(_) => item.as_table_like_mut().and_then(|table| table.get_mut(segment)),
        };
        item = child.unwrap_or_else(|| panic!("{segment} of {path} is missing"));
    }
    change(item.as_table_like_mut().expect(path), key);
    document.to_string()
}

#[test]
fn edit_fails_unless_it_finds_its_target() {
    const TOML: &str = "[[cases]]\nlimit = 1\n";
    assert_eq!(TOML.set("cases.0.limit", 2), "[[cases]]\nlimit = 2\n");
    assert_eq!(TOML.unset("cases.0.limit").add_key("cases.0.limit", 1), TOML);
    let mistakes: [fn() -> String; 6] = [
        || TOML.set("cases.0.other", 2),
        || TOML.set("cases.1.limit", 2),
        || TOML.add_key("other.limit", 2),
        || TOML.add_key("cases.0.limit", 2),
        || TOML.unset("cases.0.other"),
        || TOML.must_replace("other", ""),
    ];
    for mistake in mistakes {
        std::panic::catch_unwind(mistake).unwrap_err();
    }
}
