//! Converts a message to JSON, so that two messages with the same JSON mean the same.

use std::collections::BTreeSet;

use approval_api::json;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, prost::encoding::WireType};
use serde_json::{Map, Value, json, value::RawValue};

use super::{
    well_known::WellKnown,
    wire::{self, Payload, WireRecord},
};

pub(super) const ANY: &str = "google.protobuf.Any";

/// Holds the hash of what the descriptors don't describe. No proto field can have this name.
const UNKNOWN_FIELD: &str = "@unknown";

/// Maximum nesting of messages, lists and maps. The result must stay within the 32 levels of
/// [`json::written`].
const MAX_DEPTH: usize = 30;

/// Maximum number of values. A single byte of a message can become a long name in JSON.
const MAX_VALUES: usize = 65_536;

/// Returns what to show for a string, given the fields that lead to it.
type Redact<'a> = &'a dyn Fn(&[FieldDescriptor], String) -> Result<String, String>;

/// A message as JSON.
#[derive(Debug)]
pub struct Decoded {
    /// An object with the fields that were sent, under their names in the proto.
    pub json: Box<RawValue>,
    /// What the descriptors don't describe, such as `field 7 of shop.v1.Order`. It has no values.
    pub unknown: BTreeSet<String>,
}

/// Decodes a message.
///
/// - Integers are numbers with all their digits, enums are names, and maps are objects.
/// - Bytes are strings. A byte that is not UTF-8 reads `\xff`, and a backslash before `x` reads
///   `\x5c`.
/// - Wrappers, `Struct`, `Timestamp` and `Duration` follow protobuf's JSON mapping.
/// - An `Any` has its `type_url`, and the decoded message as its `value`.
/// - Unknown fields, and the value of an `Any` of an unknown type, become an `@unknown` field with
///   the result of `hash`.
/// - A field at one of the paths in `read` gets its default value if its message was sent without
///   it, unless the field tracks presence.
///
/// Fails if the message is malformed, if backends may read it in different ways, or if it has more
/// than 30 levels or 65,536 values.
pub(crate) fn decode(
    descriptor: &MessageDescriptor,
    bytes: &[u8],
    read: &[Vec<String>],
    hash: &dyn Fn(&[u8]) -> String,
    redact: Redact<'_>,
) -> Result<Decoded, String> {
    let mut decoder = Decoder {
        read,
        hash,
        redact,
        fields: Vec::new(),
        path: Vec::new(),
        values: 0,
        unknown: BTreeSet::new(),
    };
    let text = decoder.message(descriptor, bytes)?.to_string();
    let json = json::written(text.as_bytes()).map_err(|_| "has a map key that is reserved")?;
    Ok(Decoded { json: json.to_owned(), unknown: decoder.unknown })
}

struct Decoder<'a> {
    read: &'a [Vec<String>],
    hash: &'a dyn Fn(&[u8]) -> String,
    redact: Redact<'a>,
    /// The fields that lead to the current value.
    fields: Vec<FieldDescriptor>,
    /// The field names, list indices and map keys that lead to the current value.
    path: Vec<String>,
    values: usize,
    unknown: BTreeSet<String>,
}

impl Decoder<'_> {
    /// Runs `decode` one level deeper.
    fn below<T>(&mut self, name: String, decode: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(name);
        let decoded = decode(self);
        self.path.pop();
        decoded
    }

    fn count_value(&mut self) -> Result<(), String> {
        self.values += 1;
        if self.values > MAX_VALUES {
            return Err(format!("has more than {MAX_VALUES} values"));
        }
        Ok(())
    }

    fn message(&mut self, descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<Value, String> {
        if self.path.len() >= MAX_DEPTH {
            return Err(format!("is nested more than {MAX_DEPTH} levels deep"));
        }
        if descriptor.full_name() == ANY {
            return self.any(descriptor, bytes);
        }

        let records = wire::records(bytes)?;
        let mut fields = Map::new();
        let mut zeros = Vec::new();
        let mut oneofs = BTreeSet::new();
        for record in &records {
            let Some(field) = descriptor.get_field(record.number) else {
                self.count_value()?;
                let number = record.number;
                let name = descriptor.full_name();
                self.unknown.insert(format!("field {number} of {name}"));
                // A placeholder, which the hash replaces after the loop.
                fields.insert(UNKNOWN_FIELD.to_owned(), Value::Null);
                continue;
            };

            self.fields.push(field.clone());
            self.below(field.name().to_owned(), |this| {
                this.add(&mut fields, &field, record.payload)
            })?;
            self.fields.pop();

            if !field.supports_presence() && is_zero(record.payload) {
                zeros.push(field.clone());
            }
            if let Some(oneof) = field.containing_oneof()
                && !oneofs.insert(oneof.name().to_owned())
            {
                return Err(format!("has two members of the oneof {}", oneof.full_name()));
            }
        }

        // If a field does not track presence, the backend cannot tell an explicit zero from a
        // missing field. Drop the zero, so that a denial covers both encodings. A list such as
        // `[0]` stays.
        for field in zeros {
            if empty_collection(&field).is_none_or(|empty| fields.get(field.name()) == Some(&empty))
            {
                fields.remove(field.name());
            }
        }

        if let Some(unknown) = fields.get_mut(UNKNOWN_FIELD) {
            *unknown = (self.hash)(&unknown_records(descriptor, &records)).into();
        }
        self.add_defaults(descriptor, &mut fields)?;
        Ok(Value::Object(fields))
    }

    /// Adds one occurrence of a field.
    fn add(
        &mut self,
        fields: &mut Map<String, Value>,
        field: &FieldDescriptor,
        payload: Payload<'_>,
    ) -> Result<(), String> {
        let Some(empty) = empty_collection(field) else {
            return match fields.insert(field.name().to_owned(), self.value(field, payload)?) {
                Some(_) => Err(format!("has the field {} twice", field.full_name())),
                None => Ok(()),
            };
        };

        let wire_type = field.kind().wire_type();
        match (fields.entry(field.name()).or_insert(empty), payload) {
            (Value::Object(entries), Payload::Bytes(entry)) => {
                self.add_entry(entries, field, entry)
            }
            // Backends accept both forms of a list of numbers, whichever the proto declares.
            (Value::Array(items), Payload::Bytes(mut packed))
                if wire_type != WireType::LengthDelimited =>
            {
                while !packed.is_empty() {
                    items.push(self.value(field, Payload::take(&mut packed, wire_type)?)?);
                }
                Ok(())
            }
            (Value::Array(items), payload) => {
                let index = items.len().to_string();
                items.push(self.below(index, |this| this.value(field, payload))?);
                Ok(())
            }
            _ => Err(invalid_value(field)),
        }
    }

    fn add_entry(
        &mut self,
        entries: &mut Map<String, Value>,
        map: &FieldDescriptor,
        bytes: &[u8],
    ) -> Result<(), String> {
        let Kind::Message(entry) = map.kind() else { return Err(invalid_value(map)) };
        let [(key_field, key), (value_field, value)] = pair(&entry, bytes)?;
        let key = match self.value(&key_field, key)? {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let value = self.below(key.clone(), |this| this.value(&value_field, value))?;
        match entries.insert(key, value) {
            Some(_) => Err(format!("has a key twice in the map {}", map.full_name())),
            None => Ok(()),
        }
    }

    fn any(&mut self, any: &MessageDescriptor, bytes: &[u8]) -> Result<Value, String> {
        let [(url_field, url), (value_field, value)] = pair(any, bytes)?;
        let url = self.value(&url_field, url)?;
        let Payload::Bytes(value) = value else { return Err(invalid_value(&value_field)) };
        let name = url.as_str().and_then(|url| url.rsplit_once('/'));
        let value = match name.and_then(|(_, name)| any.parent_pool().get_message_by_name(name)) {
            Some(inner) => self.below("value".to_owned(), |this| this.message(&inner, value))?,
            None if url == "" && value.is_empty() => return Ok(json!({})),
            None => {
                self.unknown.insert("the type of an Any".to_owned());
                json!({ UNKNOWN_FIELD: (self.hash)(value) })
            }
        };
        Ok(json!({ "type_url": url, "value": value }))
    }

    /// Only the fields that a route reads get their defaults. Defaults for all fields would bury
    /// the fields that were sent. They would also count as values that the route does not read,
    /// which keep the policy's cases from matching.
    fn add_defaults(
        &mut self,
        descriptor: &MessageDescriptor,
        fields: &mut Map<String, Value>,
    ) -> Result<(), String> {
        let read = self.read;
        for path in read {
            if let Some([name]) = path.strip_prefix(self.path.as_slice())
                && let Some(field) = descriptor.get_field_by_name(name)
            {
                self.add_default(&field, fields)?;
            }
        }
        Ok(())
    }

    fn add_default(
        &mut self,
        field: &FieldDescriptor,
        fields: &mut Map<String, Value>,
    ) -> Result<(), String> {
        if !field.supports_presence() && !fields.contains_key(field.name()) {
            let value = match empty_collection(field) {
                Some(empty) => empty,
                None => self.value(field, Payload::zero(field.kind().wire_type()))?,
            };
            fields.insert(field.name().to_owned(), value);
        }
        Ok(())
    }

    fn value(&mut self, field: &FieldDescriptor, payload: Payload<'_>) -> Result<Value, String> {
        self.count_value()?;

        match (field.kind(), payload) {
            (Kind::Message(inner), Payload::Bytes(bytes)) if !field.is_group() => {
                match (WellKnown::of(&inner), self.message(&inner, bytes)?) {
                    (Some(known), Value::Object(mut fields)) => {
                        for field in inner.fields() {
                            self.add_default(&field, &mut fields)?;
                        }
                        known.to_json(fields).ok_or_else(|| invalid_value(field))
                    }
                    (_, message) => Ok(message),
                }
            }
            (Kind::Enum(values), Payload::Varint(number)) => {
                let number =
                    i32::try_from(number.cast_signed()).map_err(|_| invalid_value(field))?;
                let Some(value) = values.get_value(number) else {
                    self.unknown.insert(format!("a value of {}", values.full_name()));
                    return Ok(number.into());
                };
                Ok(value.name().into())
            }
            (kind, payload) => match scalar(&kind, payload).ok_or_else(|| invalid_value(field))? {
                // Map keys, and the values that the route reads, are not redacted here.
                Value::String(text) if !is_map_key(field) && !self.read.contains(&self.path) => {
                    (self.redact)(&self.fields, text).map(Value::String)
                }
                value => Ok(value),
            },
        }
    }
}

fn is_zero(payload: Payload<'_>) -> bool {
    match payload {
        Payload::Varint(number) => number == 0,
        Payload::Fixed32(bytes) => bytes == [0; 4],
        Payload::Fixed64(bytes) => bytes == [0; 8],
        Payload::Bytes(bytes) => bytes.is_empty(),
    }
}

fn is_map_key(field: &FieldDescriptor) -> bool {
    field.number() == 1 && field.parent_message().is_map_entry()
}

fn invalid_value(field: &FieldDescriptor) -> String {
    format!("has a value that does not match the type of {}", field.full_name())
}

/// `None` for a singular field.
fn empty_collection(field: &FieldDescriptor) -> Option<Value> {
    if field.is_map() {
        Some(Value::Object(Map::new()))
    } else {
        field.is_list().then(|| Value::Array(Vec::new()))
    }
}

/// The fields 1 and 2 of a map entry or an `Any`, each with its payload or its default.
fn pair<'a>(
    descriptor: &MessageDescriptor,
    bytes: &'a [u8],
) -> Result<[(FieldDescriptor, Payload<'a>); 2], String> {
    let invalid = || format!("has a repeated or an unknown field in {}", descriptor.full_name());
    let mut first = None;
    let mut second = None;
    for WireRecord { number, payload, .. } in wire::records(bytes)? {
        match number {
            1 if first.is_none() => first = Some(payload),
            2 if second.is_none() => second = Some(payload),
            _ => return Err(invalid()),
        }
    }

    let both = with_field(descriptor, 1, first).zip(with_field(descriptor, 2, second));
    both.map(|(first, second)| [first, second]).ok_or_else(invalid)
}

fn with_field<'a>(
    descriptor: &MessageDescriptor,
    number: u32,
    payload: Option<Payload<'a>>,
) -> Option<(FieldDescriptor, Payload<'a>)> {
    let field = descriptor.get_field(number)?;
    let payload = payload.unwrap_or_else(|| Payload::zero(field.kind().wire_type()));
    Some((field, payload))
}

/// The unknown records, with their places among the known ones: an unknown field can be a new
/// member of a `oneof`, in which the last one counts.
fn unknown_records(descriptor: &MessageDescriptor, records: &[WireRecord<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend(record.number.to_be_bytes());
        if descriptor.get_field(record.number).is_none() {
            bytes.extend(record.bytes);
        }
    }
    bytes
}

/// `None`: the payload has another wire type, or is out of range.
fn scalar(kind: &Kind, payload: Payload<'_>) -> Option<Value> {
    Some(match (kind, payload) {
        (Kind::Bool, Payload::Varint(number @ (0 | 1))) => (number == 1).into(),
        (Kind::Int32, Payload::Varint(number)) => i32::try_from(number.cast_signed()).ok()?.into(),
        (Kind::Int64, Payload::Varint(number)) => number.cast_signed().into(),
        (Kind::Uint32, Payload::Varint(number)) => u32::try_from(number).ok()?.into(),
        (Kind::Uint64, Payload::Varint(number)) => number.into(),
        (Kind::Sint32, Payload::Varint(number)) => i32::try_from(zigzag(number)).ok()?.into(),
        (Kind::Sint64, Payload::Varint(number)) => zigzag(number).into(),
        (Kind::Fixed32, Payload::Fixed32(bytes)) => u32::from_le_bytes(bytes).into(),
        (Kind::Fixed64, Payload::Fixed64(bytes)) => u64::from_le_bytes(bytes).into(),
        (Kind::Sfixed32, Payload::Fixed32(bytes)) => i32::from_le_bytes(bytes).into(),
        (Kind::Sfixed64, Payload::Fixed64(bytes)) => i64::from_le_bytes(bytes).into(),
        // By way of its shortest digits, or 0.1 would read 0.10000000149011612.
        (Kind::Float, Payload::Fixed32(bytes)) => {
            float(f32::from_le_bytes(bytes).to_string().parse().ok()?)
        }
        (Kind::Double, Payload::Fixed64(bytes)) => float(f64::from_le_bytes(bytes)),
        (Kind::String, Payload::Bytes(bytes)) => str::from_utf8(bytes).ok()?.into(),
        (Kind::Bytes, Payload::Bytes(bytes)) => escaped(bytes).into(),
        _ => return None,
    })
}

/// Decodes protobuf's ZigZag encoding of a signed integer.
fn zigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

/// JSON has no number for `NaN`, `inf` and `-inf`.
fn float(number: f64) -> Value {
    if number.is_finite() { number.into() } else { number.to_string().into() }
}

/// Only an escape contains `\x`, so different bytes give different strings. The text around an
/// invalid byte stays readable, or that byte could hide a key's prefix from a condition.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += &chunk.valid().replace(r"\x", r"\x5cx");
        text.extend(chunk.invalid().iter().map(|byte| format!(r"\x{byte:02x}")));
    }
    text
}
