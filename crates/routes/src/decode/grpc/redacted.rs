//! Finds the fields with the option `debug_redact`, which prost-types drops. The numbers are those
//! of `google/protobuf/descriptor.proto`.

use std::collections::BTreeSet;

use super::wire::{self, Payload};

const SET_FILE: u32 = 1;
const FILE_PACKAGE: u32 = 2;
const FILE_MESSAGE: u32 = 4;
/// The field number of `name` in the descriptor of a message or a field.
const NAME: u32 = 1;
const MESSAGE_FIELD: u32 = 2;
const MESSAGE_NESTED: u32 = 3;
const FIELD_OPTIONS: u32 = 8;
const DEBUG_REDACT: u32 = 16;

/// Their full names. `set` is a valid descriptor set.
pub(super) fn redacted_fields(set: &[u8]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for file in children(set, SET_FILE) {
        let package = text(file, FILE_PACKAGE);
        for message in children(file, FILE_MESSAGE) {
            add_fields(&package, message, &mut found);
        }
    }
    found
}

fn add_fields(scope: &str, message: &[u8], found: &mut BTreeSet<String>) {
    let name = format!("{scope}.{}", text(message, NAME));
    let name = name.trim_start_matches('.');
    for field in children(message, MESSAGE_FIELD) {
        let mut flags = children(field, FIELD_OPTIONS).flat_map(|all| payloads(all, DEBUG_REDACT));
        if flags.any(|flag| matches!(flag, Payload::Varint(1))) {
            found.insert(format!("{name}.{}", text(field, NAME)));
        }
    }
    for nested in children(message, MESSAGE_NESTED) {
        add_fields(name, nested, found);
    }
}

fn payloads(message: &[u8], number: u32) -> impl Iterator<Item = Payload<'_>> {
    let records = wire::records(message).unwrap_or_default().into_iter();
    records.filter(move |record| record.number == number).map(|record| record.payload)
}

fn children(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    payloads(message, number).filter_map(|payload| match payload {
        Payload::Bytes(bytes) => Some(bytes),
        _ => None,
    })
}

fn text(message: &[u8], number: u32) -> String {
    children(message, number).map(String::from_utf8_lossy).collect()
}
