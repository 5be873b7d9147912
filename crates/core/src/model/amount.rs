//! Exact decimals. With floating point, three refunds of 0.1 would exceed a budget of 0.3.

use std::{fmt, ops::Add, str::FromStr};

use bigdecimal::BigDecimal;
use serde::{Deserialize, Serialize};

const MAX_FRACTION_DIGITS: usize = 18;

/// Enough for any sum that a budget allows.
const MAX_INTEGER_DIGITS: usize = 21;

/// The largest number allowed in a context (RFC 7493, section 2.2).
const MAX_SAFE_INTEGER: f64 = 9_007_199_254_740_991.0;

/// A non-negative decimal with at most 18 decimal places.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Amount(BigDecimal);

impl Amount {
    /// The shortest decimal that stands for a number, as in RFC 8785. `None` if it is negative,
    /// above 2^53 - 1, or has too many digits.
    pub fn of(number: f64) -> Option<Self> {
        if !(0.0..=MAX_SAFE_INTEGER).contains(&number) {
            return None;
        }
        // The range includes -0.0, which would print with a sign.
        number.abs().to_string().parse().ok()
    }

    /// The difference, or 0.
    pub fn saturating_sub(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0).max(Self::default())
    }
}

impl From<u32> for Amount {
    fn from(count: u32) -> Self {
        Self(count.into())
    }
}

impl Add for &Amount {
    type Output = Amount;

    fn add(self, other: Self) -> Amount {
        Amount(&self.0 + &other.0)
    }
}

/// Text that is not a plain decimal number within the limits of an [`Amount`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an amount")]
pub struct InvalidAmount(String);

impl FromStr for Amount {
    type Err = InvalidAmount;

    fn from_str(text: &str) -> Result<Self, InvalidAmount> {
        // `BigDecimal` also accepts signs and exponents. Receipts are untrusted input, and printing
        // `1e9999999999` would exhaust memory.
        let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
        let is_valid = (1..=MAX_INTEGER_DIGITS).contains(&integer.len())
            && fraction.len() <= MAX_FRACTION_DIGITS
            && integer.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
        let decimal = if is_valid { text.parse().ok() } else { None };
        decimal.map(Self).ok_or_else(|| InvalidAmount(text.to_owned()))
    }
}

/// No exponent and no trailing zeros. This string is stored and signed, so it must never change.
impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.normalized().write_plain_string(f)
    }
}

impl TryFrom<String> for Amount {
    type Error = InvalidAmount;

    fn try_from(text: String) -> Result<Self, InvalidAmount> {
        text.parse()
    }
}

impl From<Amount> for String {
    fn from(amount: Amount) -> Self {
        amount.to_string()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_amount_is_exact_or_none() {
        for (number, text) in [
            (0.0, "0"),
            (-0.0, "0"),
            (200.0, "200"),
            (19.99, "19.99"),
            (1e-18, "0.000000000000000001"),
            (MAX_SAFE_INTEGER, "9007199254740991"),
        ] {
            assert_eq!(Amount::of(number).unwrap().to_string(), text);
        }
        for number in [-0.01, 1e-19, 1e16, f64::NAN, f64::INFINITY] {
            assert_eq!(Amount::of(number), None, "{number}");
        }
        assert_eq!(Some(&Amount::of(0.1).unwrap() + &Amount::of(0.2).unwrap()), Amount::of(0.3));
    }

    #[test]
    fn only_plain_decimals_within_the_limits_are_parsed() {
        let too_long = "1".repeat(MAX_INTEGER_DIGITS + 1);
        for text in ["", ".5", "-1", "1e3", "1_000", "1.2.3", "0.0000000000000000001", &too_long] {
            assert!(text.parse::<Amount>().is_err(), "{text}");
        }
    }

    #[test]
    fn subtraction_stops_at_zero() {
        let [small, large] = [0.25, 10.25].map(|number| Amount::of(number).unwrap());
        assert_eq!(large.saturating_sub(&small).to_string(), "10");
        assert_eq!(small.saturating_sub(&small).to_string(), "0");
        assert_eq!(small.saturating_sub(&large).to_string(), "0");
    }

    proptest! {
        /// PostgreSQL returns sums with trailing zeros, such as `20.00`.
        #[test]
        fn serialized_form_has_no_exponent_or_trailing_zeros(
            integer in "0|[1-9][0-9]{0,3}0{0,17}",
            fraction in "0{0,9}[0-9]{0,4}0{0,5}",
        ) {
            let amount: Amount = format!("{integer}.{fraction}").parse().unwrap();
            let expected = format!("{integer}.{}", fraction.trim_end_matches('0'));
            prop_assert_eq!(serde_json::to_value(amount).unwrap(), expected.trim_end_matches('.'));
        }
    }
}
