//! Formats amounts of money by moving the decimal point in their digits, without rounding.
//!
//! The scale belongs to the backend that sends the amount, not to the currency: 500 ISK in minor
//! units is 500 krónur by ISO 4217, and 5 at Stripe. So there is no built-in table and no default.

use std::collections::BTreeMap;

use serde_json::Value;

/// Maximum decimal places of a currency. Budgets sum amounts with the same precision.
pub const MAX_DECIMALS: u32 = 18;

/// Longest currency code, and longest amount, that is shown without quotes.
const MAX_PLAIN_CHARS: usize = 24;

/// The declaration of a context field that holds an amount of money.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Money {
    /// The context field that holds the currency code.
    pub currency: String,
    /// The decimals of each currency, by upper-case code, for amounts in minor units such as cents.
    /// Empty: amounts are in major units, such as `14.99`.
    pub decimals: BTreeMap<String, u32>,
}

/// The currency and the scale of one operation's amount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    code: String,
    scale: Scale,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scale {
    Major,
    Minor { decimals: u32 },
    Unlisted,
}

/// Whether a string can be a currency code, such as `EUR` or `usdc`.
pub fn is_currency_code(code: &str) -> bool {
    code.len() <= MAX_PLAIN_CHARS
        && code.starts_with(|c: char| c.is_ascii_alphabetic())
        && code.chars().all(|c| c.is_ascii_alphanumeric())
}

impl Money {
    /// The unit for a currency code in any case.
    pub fn unit(&self, currency: &str) -> Unit {
        let code = if is_currency_code(currency) {
            currency.to_ascii_uppercase()
        } else {
            quote(currency)
        };
        let scale = match self.decimals.get(&code) {
            Some(&decimals) => Scale::Minor { decimals: decimals.min(MAX_DECIMALS) },
            None if self.decimals.is_empty() => Scale::Major,
            None => Scale::Unlisted,
        };
        Unit { code, scale }
    }

    /// Formats a field of a context as [`Unit::format`] does. `None` if the context lacks the
    /// amount or the currency.
    pub fn format(&self, field: &str, context: &serde_json::Map<String, Value>) -> Option<String> {
        let unit = self.unit(context.get(&self.currency)?.as_str()?);
        match context.get(field)? {
            Value::Number(amount) => Some(unit.format(&amount.to_string())),
            Value::String(amount) => Some(unit.format(amount)),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
        }
    }
}

impl Unit {
    /// An amount with its currency: `14.99 EUR`. If the currency is not listed, or an amount in
    /// minor units has a fraction, it is not scaled: `1999 minor units of XYZ`.
    ///
    /// The result is printable ASCII. Anything but a number or a code is quoted and shortened.
    pub fn format(&self, amount: &str) -> String {
        match self.in_major_units(amount) {
            Some(number) => format!("{number} {}", self.code),
            None => self.unscaled(amount),
        }
    }

    /// Formats an amount, and related numbers on the same scale without the currency:
    /// `("14.99 EUR", ["2.00", "50.00"])`. If one of them cannot be scaled, none is.
    pub fn format_with<const N: usize>(
        &self,
        amount: &str,
        related: [&str; N],
    ) -> (String, [String; N]) {
        let scaled = related.map(|number| self.in_major_units(number));
        match self.in_major_units(amount) {
            Some(_) if scaled.iter().all(Option::is_some) => {
                (self.format(amount), scaled.map(Option::unwrap_or_default))
            }
            Some(_) | None => (self.unscaled(amount), related.map(as_sent)),
        }
    }

    fn unscaled(&self, amount: &str) -> String {
        format!("{} minor units of {}", as_sent(amount), self.code)
    }

    fn in_major_units(&self, amount: &str) -> Option<String> {
        let decimals = match self.scale {
            Scale::Major => return Some(as_sent(amount)),
            Scale::Minor { decimals } if is_decimal(amount) && !amount.contains('.') => decimals,
            Scale::Minor { .. } | Scale::Unlisted => return None,
        };
        let (sign, digits) = amount.split_at(usize::from(amount.starts_with('-')));
        let digits = format!("{digits:0>width$}", width = decimals as usize + 1);
        let (whole, fraction) = digits.split_at(digits.len() - decimals as usize);
        let point = if fraction.is_empty() { "" } else { "." };
        Some(format!("{sign}{whole}{point}{fraction}"))
    }
}

fn is_decimal(amount: &str) -> bool {
    let unsigned = amount.strip_prefix('-').unwrap_or(amount);
    amount.len() <= MAX_PLAIN_CHARS && unsigned.splitn(2, '.').all(is_digits)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit())
}

fn as_sent(amount: &str) -> String {
    if is_decimal(amount) { amount.to_owned() } else { quote(amount) }
}

/// Keeps a string, such as the currency `000 EUR`, from passing for a part of the amount.
fn quote(text: &str) -> String {
    let start: String = text.chars().take(MAX_PLAIN_CHARS).collect();
    let ellipsis = if start.len() < text.len() { "..." } else { "" };
    format!("\"{}\"{ellipsis}", start.escape_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn money(decimals: &[(&str, u32)]) -> Money {
        let decimals = decimals.iter().map(|(code, count)| ((*code).to_owned(), *count)).collect();
        Money { currency: "currency".to_owned(), decimals }
    }

    #[test]
    fn only_the_declared_decimals_move_the_point() {
        let money = money(&[("USD", 2), ("JPY", 0), ("KWD", 3), ("ISK", 2)]);

        for (amount, currency, shown) in [
            ("1999", "USD", "19.99 USD"),
            ("1999", "usd", "19.99 USD"),
            ("5", "USD", "0.05 USD"),
            ("-5", "USD", "-0.05 USD"),
            ("0", "USD", "0.00 USD"),
            ("9007199254740991", "USD", "90071992547409.91 USD"),
            ("500", "JPY", "500 JPY"),
            ("1500", "KWD", "1.500 KWD"),
            ("500", "ISK", "5.00 ISK"),
            ("1999", "EUR", "1999 minor units of EUR"),
            ("14.99", "USD", "14.99 minor units of USD"),
            ("1e-7", "USD", "\"1e-7\" minor units of USD"),
        ] {
            assert_eq!(money.unit(currency).format(amount), shown);
        }

        assert_eq!(self::money(&[("ISK", 0)]).unit("ISK").format("500"), "500 ISK");
    }

    #[test]
    fn major_units_are_shown_as_sent() {
        assert_eq!(money(&[]).unit("huf").format("10.50"), "10.50 HUF");
    }

    #[test]
    fn requester_cannot_forge_an_amount() {
        for (amount, currency, shown) in [
            ("5", "000 EUR", r#"5 "000 EUR""#),
            ("5 EUR, not 900", "EUR", r#""5 EUR, not 900" EUR"#),
            ("\u{202e}001", "", r#""\u{202e}001" """#),
            (&"9".repeat(99), "EUR", &format!("\"{}\"... EUR", "9".repeat(24))),
        ] {
            assert_eq!(money(&[]).unit(currency).format(amount), shown);
        }
    }

    #[test]
    fn related_numbers_share_one_scale() {
        let euros = money(&[("EUR", 2)]).unit("EUR");
        let (amount, related) = euros.format_with("1499", ["200", "5000"]);
        assert_eq!(amount, "14.99 EUR");
        assert_eq!(related, ["2.00", "50.00"]);
        let (amount, related) = euros.format_with("1499", ["199.5", "5000"]);
        assert_eq!(amount, "1499 minor units of EUR");
        assert_eq!(related, ["199.5", "5000"]);
    }
}
