//! Checks `diff`, `highlight` and `money`, which change only what approvers see.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::{
    escape::{is_blank, is_invisible},
    money::{MAX_DECIMALS, Money, is_currency_code},
};
use serde::Deserialize;
use toml::Spanned;

use super::FileErrors;
use crate::{
    condition::{FieldType, FieldTypes},
    title::Title,
};

/// Every response about an approval searches its context for each string.
const MAX_HIGHLIGHTS: usize = 32;
const MAX_HIGHLIGHT_CHARS: usize = 100;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MoneyTable {
    currency: String,
    #[serde(default)]
    decimals: BTreeMap<String, u32>,
    #[serde(default)]
    major_units: bool,
}

pub(super) fn diff(written: &Spanned<Vec<String>>, errors: &mut FileErrors) -> Option<[String; 2]> {
    let paths = <[String; 2]>::try_from(written.get_ref().clone()).ok().filter(|[old, new]| {
        old.split('.').chain(new.split('.')).all(is_field_name)
            && !path_contains(old, new)
            && !path_contains(new, old)
    });
    if paths.is_none() {
        let message =
            "diff must name two separate fields or paths, such as [\"before\", \"after\"]";
        errors.add(&written.span(), message);
    }
    paths
}

fn is_field_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
}

/// `plan` contains both `plan` and `plan.before`.
fn path_contains(outer: &str, inner: &str) -> bool {
    format!("{inner}.").starts_with(&format!("{outer}."))
}

pub(super) fn highlight(written: &Spanned<Vec<String>>, errors: &mut FileErrors) -> Vec<String> {
    let texts = written.get_ref();
    if texts.len() > MAX_HIGHLIGHTS || !texts.iter().all(|text| is_valid_highlight(text)) {
        let message = format!(
            "highlight takes at most {MAX_HIGHLIGHTS} strings, each of 1 to {MAX_HIGHLIGHT_CHARS} \
             visible characters on one line"
        );
        errors.add(&written.span(), message);
    }
    texts.clone()
}

fn is_valid_highlight(text: &str) -> bool {
    !is_blank(text)
        && text.chars().count() <= MAX_HIGHLIGHT_CHARS
        && !text.contains(|c: char| c.is_control() || is_invisible(c))
}

pub(super) fn money(
    tables: &BTreeMap<Spanned<String>, MoneyTable>,
    fields: &FieldTypes,
    title: Option<&Title>,
    errors: &mut FileErrors,
) -> BTreeMap<String, Money> {
    let in_title: BTreeSet<&str> = title.into_iter().flat_map(Title::fields).collect();
    let fields = tables.iter().map(|(field, table)| {
        let name = field.get_ref();
        let currency = &table.currency;
        let decimals =
            table.decimals.iter().map(|(code, count)| (code.to_ascii_uppercase(), *count));
        let decimals: BTreeMap<String, u32> = decimals.collect();

        for (is_valid, problem) in [
            (
                matches!(fields.get(name), Some(FieldType::Number | FieldType::String)),
                "the amount must be a number or string field in `fields`",
            ),
            (
                fields.get(currency) == Some(&FieldType::String) && currency != name,
                "currency must name another string field in `fields`",
            ),
            (
                decimals.is_empty() == table.major_units,
                "set either decimals, such as { EUR = 2, JPY = 0 }, or major_units = true",
            ),
            (
                decimals.len() == table.decimals.len()
                    && decimals.keys().all(|code| is_currency_code(code)),
                "decimals must list each currency code once",
            ),
            (
                decimals.values().all(|count| *count <= MAX_DECIMALS),
                "a currency has at most 18 decimals",
            ),
            (
                !(in_title.contains(name.as_str()) && in_title.contains(currency.as_str())),
                "the amount is shown with its currency, so remove the currency from the title",
            ),
        ] {
            if !is_valid {
                errors.add(&field.span(), format!("money.{name}: {problem}"));
            }
        }

        (name.clone(), Money { currency: currency.clone(), decimals })
    });
    fields.collect()
}
