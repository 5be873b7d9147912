//! Readers of a CSV export.

use std::collections::BTreeMap;

/// The rows of an export, each by column name.
pub fn rows(csv: &str) -> Vec<BTreeMap<String, String>> {
    let mut reader = csv::Reader::from_reader(csv.as_bytes());
    reader.deserialize().map(|row| row.unwrap()).collect()
}

pub fn order(title: &str) -> String {
    title.split(' ').nth(2).unwrap().to_owned()
}

/// The order number of each row.
pub fn orders(csv: &str) -> Vec<String> {
    rows(csv).iter().map(|row| order(&row["title"])).collect()
}
