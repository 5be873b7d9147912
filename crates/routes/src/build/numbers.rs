//! Keeps a request's numbers exact in a context, which holds them as doubles.

use approval_api::{digest::LARGEST_INTEGER, json};
use serde_json::{Number, Value};

/// The number of decimal digits that a double always preserves (`f64::DIGITS`).
const EXACT_DIGITS: usize = f64::DIGITS as usize;

/// Converts a value for a context. A number that a double cannot represent becomes a string, as
/// written.
pub(super) fn shown(value: &json::Tree<'_>) -> Value {
    match &value.children {
        json::Children::Fields(fields) => {
            fields.iter().map(|(name, value)| (name.as_ref(), shown(value))).collect()
        }
        json::Children::Items(items) => items.iter().map(shown).collect(),
        json::Children::None => match serde_json::from_str(value.text) {
            Ok(Value::Number(number)) if !is_exact(&number, value.text) => value.text.into(),
            Ok(value) => value,
            Err(_) => value.text.into(),
        },
    }
}

/// The number in a plain decimal string, such as `5.00`, if a double holds it exactly. Backends
/// disagree about other notations: `010` can be 8, and `1e3` can be 1.
pub(crate) fn decimal(text: &str) -> Option<Number> {
    if !text.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte)) {
        return None;
    }
    // JSON's grammar refuses leading zeros, and a point without digits on both sides.
    serde_json::from_str::<Number>(text).ok()?;
    let text =
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text };
    serde_json::from_str(text).ok().filter(|number| is_exact(number, text))
}

/// Whether the `written` number is within a double's precision, and does not underflow. Subnormal
/// doubles have fewer digits: `3e-324` would be shown as `5e-324`.
fn is_exact(number: &Number, written: &str) -> bool {
    let value = number.as_f64().unwrap_or(f64::NAN);
    let mantissa = written.split(['e', 'E']).next().unwrap_or_default();
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    let digits = digits.trim_start_matches('0').len();
    let underflows = value.abs() < f64::MIN_POSITIVE && digits > 0;
    let may_be_rounded = number.is_f64() && (digits > EXACT_DIGITS || underflows);
    value.abs() <= LARGEST_INTEGER && !may_be_rounded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_a_double_cannot_hold_is_shown_as_text() {
        for (written, is_number) in [
            ("20", true),
            ("-1.50", true),
            ("9007199254740991", true),
            ("9007199254740992", false),
            ("725653563933458433", false),
            ("123456789012345678901234567890", false),
            ("0.1234567890123456789", false),
            ("1e-400", false),
            ("3e-324", false),
            ("-3e-324", false),
            ("3e-308", true),
            ("0.000", true),
        ] {
            let list = format!("[{written}]");

            let value = shown(&json::Tree::new(json::written(list.as_bytes()).unwrap()));

            assert_eq!(value[0].is_number(), is_number, "{written}: {value}");
            assert!(is_number || value[0] == written, "{written}: {value}");
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::run;
    use proptest::prelude::*;

    use super::decimal;

    /// A limit in a policy must compare the amount that the backend will read.
    #[test]
    fn decimal_keeps_its_exact_value() {
        let texts = prop_oneof![
            "-?[0-9]{1,18}(\\.[0-9]{1,18})?",
            "-?[019]{1,3}\\.0{0,330}[19]?0{0,3}",
            "[-+. 01e9x]{0,6}",
        ];
        run("decimals", &["number", "text"], texts, |text| {
            let Some(number) = decimal(&text) else { return Ok("text") };

            // Rust prints the fewest digits that identify a double, and no exponent.
            let printed = number.as_f64().unwrap().to_string();
            let rest = text.strip_prefix(&printed);
            let padding =
                if printed.contains('.') { rest } else { rest.map(|r| r.trim_start_matches('.')) };
            prop_assert!(
                padding.is_some_and(|zeros| zeros.bytes().all(|b| b == b'0')),
                "{printed}"
            );
            prop_assert_eq!(text.parse().ok(), number.as_f64());
            Ok("number")
        });
    }
}
