//! Readers of exports.

use std::{
    collections::BTreeMap,
    io::{self, Cursor},
};

use regex::Regex;
use serde_json::Value;
use zip::ZipArchive;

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

pub fn csv_ids(csv: impl AsRef<[u8]>) -> Vec<String> {
    rows(str::from_utf8(csv.as_ref()).unwrap()).iter().map(|row| row["id"].clone()).collect()
}

/// The ids of the approvals and the budget uses, newest first.
pub fn json_ids(json: impl AsRef<[u8]>) -> Vec<String> {
    let list: Value = serde_json::from_slice(json.as_ref()).unwrap();
    let arrays = ["approvals", "budgetUses"].into_iter().filter_map(|name| list[name].as_array());
    let mut ids: Vec<_> = arrays.flatten().map(|row| row["id"].as_str().unwrap().into()).collect();
    ids.sort_by(|a: &String, b| b.cmp(a));
    ids
}

/// The XML of a workbook's first sheet.
pub fn sheet(workbook: &[u8]) -> String {
    let mut archive = ZipArchive::new(Cursor::new(workbook)).unwrap();
    io::read_to_string(archive.by_name("xl/worksheets/sheet1.xml").unwrap()).unwrap()
}

pub fn workbook_ids(workbook: &[u8]) -> Vec<String> {
    let first_cell = Regex::new(r#"<c r="A[0-9]+"[^>]*><is><t>([^<]*)"#).unwrap();
    first_cell.captures_iter(&sheet(workbook)).skip(1).map(|cell| cell[1].to_owned()).collect()
}
