//! JSON without duplicate keys. With duplicates, one parser takes the first and another the last
//! (RFC 8259, section 4), so an operation could differ from the one that was checked or shown.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
};

use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

pub use self::tree::{Children, Fields, Lists, Tree};
use crate::digest::check_name;

#[cfg(test)]
mod fuzz_tests;
mod tree;

/// Maximum depth of a value that [`written`] returns. Its callers walk it recursively.
const MAX_DEPTH: usize = 32;

/// Parses JSON. A duplicate key is an error of category `Data`.
///
/// # Errors
///
/// If the JSON is malformed, repeats a key, or has a key that JSON parsers reserve.
pub fn parse(json: &[u8]) -> serde_json::Result<Value> {
    check(json, usize::MAX)?;
    serde_json::from_slice(json)
}

/// Checks JSON and returns it as it was written.
///
/// As written, a number keeps all its digits, and a value takes no more memory than its text.
///
/// # Errors
///
/// Fails if a key is duplicated, or if there are more than 32 levels.
pub fn written(json: &[u8]) -> serde_json::Result<&RawValue> {
    check(json, MAX_DEPTH)?;
    serde_json::from_slice(json)
}

/// The fields of an object, or `None` if the value is not an object.
pub fn members(json: &RawValue) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json.get()).ok()
}

/// The items of a list, or `None` if the value is not a list.
pub fn items(json: &RawValue) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json.get()).ok()
}

/// The decoded string, or `None` if the value is not a string.
pub fn text(json: &RawValue) -> Option<String> {
    serde_json::from_str(json.get()).ok()
}

/// Builds an object from fields whose values are already serialised.
pub fn object(members: impl Iterator<Item = (String, String)>) -> String {
    let members = members.map(|(name, value)| format!("{}:{value}", Value::String(name)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

/// A value that [`written`] returned, without white space and with its keys sorted. Numbers stay as
/// they were written.
pub fn compact(json: &RawValue) -> String {
    Tree::new(json).compact()
}

fn check(json: &[u8], levels: usize) -> serde_json::Result<()> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    UniqueKeys { levels }.deserialize(&mut reader)?;
    reader.end()
}

/// Skips over a value, checking that it has no duplicate keys and at most `levels` levels.
#[derive(Clone, Copy)]
struct UniqueKeys {
    levels: usize,
}

impl UniqueKeys {
    fn descend<E: Error>(self) -> Result<Self, E> {
        let levels = self.levels.checked_sub(1);
        levels.map(|levels| Self { levels }).ok_or_else(|| E::custom("is nested too deeply"))
    }
}

impl<'de> DeserializeSeed<'de> for UniqueKeys {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut given: A) -> Result<(), A::Error> {
        let item = self.descend()?;
        while given.next_element_seed(item)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut given: A) -> Result<(), A::Error> {
        let member = self.descend()?;
        let mut names = HashSet::new();
        while let Some(name) = given.next_key::<String>()? {
            check_name(&name).map_err(A::Error::custom)?;
            if !names.insert(name) {
                return Err(A::Error::custom("duplicate field"));
            }
            given.next_value_seed(member)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::error::Category;

    use super::*;

    #[test]
    fn json_without_duplicates_is_parsed_unchanged() {
        let text = r#"{"a":[null,true,-1,18446744073709551615,0.1,"x\n",{"a":{"a":[]}}],"b":{}}"#;
        let value = parse(text.as_bytes()).unwrap();
        assert_eq!(value, serde_json::from_str::<Value>(text).unwrap());
        assert_eq!(value.to_string(), text);
    }

    #[test]
    fn raw_numbers_keep_their_digits() {
        let read = |text: &str| compact(written(text.as_bytes()).expect(text));
        let sent = r#" {"b" : [1.10, 725653563933458433, "\u0041"], "a": {} } "#;
        assert_eq!(read(sent), r#"{"a":{},"b":[1.10,725653563933458433,"A"]}"#);
        assert_eq!(read(" -1e2 "), "-1e2");
        assert!(written(br#"{"a":{"b":1,"b":2}}"#).is_err());
        let nested = |levels| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert!(written(nested(32).as_bytes()).is_ok() && written(nested(33).as_bytes()).is_err());
    }

    #[test]
    fn duplicate_key_is_refused_at_any_depth() {
        for text in [r#"{"a":1,"a":1}"#, r#"[{"x":{"a":1,"b":2,"\u0061":3}}]"#] {
            assert_eq!(parse(text.as_bytes()).expect_err(text).classify(), Category::Data);
        }
        let replaced = r#"{"a":{"$serde_json::private::RawValue":"1"}}"#;
        assert!(parse(replaced.as_bytes()).is_err());
        for text in ["", "{", "{} {}", "[1,]", "nul"] {
            assert_ne!(parse(text.as_bytes()).expect_err(text).classify(), Category::Data);
        }
        let deep = "[".repeat(100_000);
        assert!(parse(deep.as_bytes()).is_err(), "and no stack is used up");
    }
}
