//! Converts contexts directly between protobuf bytes and canonical JSON, without building a
//! `serde_json::Value`. Clients and the server hash the canonical form.

use std::fmt;

use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::object::{FIELDS_TAG, Struct};
use crate::{
    digest::{CONTEXT_BYTES, Context, ContextError, check_level, check_name, check_number},
    escape::Visible,
};

/// The field numbers of a map entry in a `google.protobuf.Struct`.
const KEY_TAG: u32 = 1;
const VALUE_TAG: u32 = 2;

/// The fields of a `google.protobuf.Value`, of which one is set.
const NULL_TAG: u32 = 1;
const NUMBER_TAG: u32 = 2;
const STRING_TAG: u32 = 3;
const BOOL_TAG: u32 = 4;
const STRUCT_TAG: u32 = 5;
const LIST_TAG: u32 = 6;

/// The field of a `google.protobuf.ListValue` that holds its items.
const ITEMS_TAG: u32 = 1;

/// The shortest possible object field in canonical JSON: `"":1,`.
const MIN_MEMBER_BYTES: usize = 5;

/// Converts a protobuf object to a context.
///
/// It checks the limits while it reads, so that a refused context uses no more memory than its
/// request.
///
/// # Errors
///
/// As for [`Context::new`], and if the encoding is malformed or repeats a field.
pub fn context(object: &Struct) -> Result<Context, ContextError> {
    let mut writer = CanonicalWriter(Vec::new());
    writer.write_object(object.as_encoded(), 1)?;
    str::from_utf8(&writer.0).map(Context::from_canonical).map_err(undecodable)
}

/// Converts a context to a protobuf object.
///
/// # Errors
///
/// Fails on invalid JSON, which a corrupted database could contain.
pub fn object(context: &Context) -> serde_json::Result<Struct> {
    let mut bytes = Vec::new();
    let mut json = serde_json::Deserializer::from_str(context.as_str());
    json.deserialize_map(StructEncoder(&mut bytes))?;
    json.end()?;
    Ok(Struct::from_encoded(bytes))
}

/// Adds a step to the path of an error, such as `items` to `[2].name`.
fn prepend_path(step: &str, error: ContextError) -> ContextError {
    match error {
        ContextError::TooLarge => error,
        ContextError::At { path, error } => {
            let separator = if path.starts_with('[') { "" } else { "." };
            ContextError::At { path: format!("{step}{separator}{path}"), error }
        }
        _ => ContextError::At { path: step.to_owned(), error: Box::new(error) },
    }
}

fn undecodable<E>(_: E) -> ContextError {
    ContextError::Malformed
}

/// Writes the canonical JSON (RFC 8785) of a context.
struct CanonicalWriter(Vec<u8>);

impl CanonicalWriter {
    fn write_object(&mut self, mut encoded: &[u8], level: usize) -> Result<(), ContextError> {
        check_level(level)?;
        let mut members: Vec<(&str, &[u8])> = Vec::new();
        while !encoded.is_empty() {
            if let (FIELDS_TAG, WireType::LengthDelimited, content) = read_field(&mut encoded)? {
                let (name, value) = read_member(content)?;
                members.push((name, value));
                check_name(name)?;
            }
            if members.len() > CONTEXT_BYTES / MIN_MEMBER_BYTES {
                return Err(ContextError::TooLarge);
            }
        }
        members
            .sort_unstable_by(|(one, _), (other, _)| one.encode_utf16().cmp(other.encode_utf16()));
        if members.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(ContextError::DuplicateField);
        }
        self.write_delimited(b'{', b'}', members, |writer, (name, value)| {
            writer.write_string(name)?;
            writer.0.push(b':');
            writer
                .write_value(value, level)
                .map_err(|why| prepend_path(&Visible(name).to_string(), why))
        })
    }

    fn write_list(&mut self, mut encoded: &[u8], level: usize) -> Result<(), ContextError> {
        check_level(level)?;
        let fields = std::iter::from_fn(|| match encoded {
            [] => None,
            _ => Some(read_field(&mut encoded)),
        });
        // Skip unknown fields, but keep errors.
        let items = fields.filter(|field| matches!(field, Ok((ITEMS_TAG, ..)) | Err(_)));
        self.write_delimited(b'[', b']', items.enumerate(), |writer, (index, item)| match item? {
            (_, WireType::LengthDelimited, value) => writer
                .write_value(value, level)
                .map_err(|why| prepend_path(&format!("[{index}]"), why)),
            _ => Err(undecodable(())),
        })
    }

    /// Writes items between brackets, with commas.
    fn write_delimited<T>(
        &mut self,
        open: u8,
        close: u8,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), ContextError>,
    ) -> Result<(), ContextError> {
        self.0.push(open);
        for (index, item) in items.into_iter().enumerate() {
            if index > 0 {
                self.0.push(b',');
            }
            write(self, item)?;
        }
        self.0.push(close);
        self.check_length(0)
    }

    /// Writes a value inside an object or list of this depth.
    fn write_value(&mut self, mut encoded: &[u8], level: usize) -> Result<(), ContextError> {
        let mut value: Option<(u32, WireType, &[u8])> = None;
        while !encoded.is_empty() {
            let field = read_field(&mut encoded)?;
            let is_known = (NULL_TAG..=LIST_TAG).contains(&field.0);
            if !is_known {
                continue;
            }
            if value.is_some() {
                return Err(ContextError::ValueSetTwice);
            }
            value = Some(field);
        }

        match value {
            Some((NULL_TAG, WireType::Varint, _)) => self.write_scalar(&()),
            Some((NUMBER_TAG, WireType::SixtyFourBit, content)) => {
                let number = f64::from_le_bytes(content.try_into().map_err(undecodable)?);
                check_number(number, format_args!("{number:?}"))?;
                self.write_scalar(&number)
            }
            Some((STRING_TAG, WireType::LengthDelimited, content)) => {
                self.write_string(str::from_utf8(content).map_err(undecodable)?)
            }
            Some((BOOL_TAG, WireType::Varint, mut content)) => {
                self.write_scalar(&(decode_varint(&mut content).map_err(undecodable)? != 0))
            }
            Some((STRUCT_TAG, WireType::LengthDelimited, content)) => {
                self.write_object(content, level + 1)
            }
            Some((LIST_TAG, WireType::LengthDelimited, content)) => {
                self.write_list(content, level + 1)
            }
            Some(_) => Err(undecodable(())),
            None => Err(ContextError::ValueNotSet),
        }
    }

    fn write_string(&mut self, text: &str) -> Result<(), ContextError> {
        self.check_length(text.len())?;
        self.write_scalar(text)
    }

    fn write_scalar(
        &mut self,
        scalar: &(impl serde::Serialize + ?Sized),
    ) -> Result<(), ContextError> {
        serde_json_canonicalizer::to_writer(&scalar, &mut self.0).map_err(undecodable)?;
        self.check_length(0)
    }

    fn check_length(&self, more: usize) -> Result<(), ContextError> {
        if self.0.len() + more > CONTEXT_BYTES { Err(ContextError::TooLarge) } else { Ok(()) }
    }
}

/// Reads the next field of a message: its number, type and content.
fn read_field<'a>(encoded: &mut &'a [u8]) -> Result<(u32, WireType, &'a [u8]), ContextError> {
    let (tag, wire_type) = decode_key(encoded).map_err(undecodable)?;
    let mut content = *encoded;
    skip_field(wire_type, tag, encoded, DecodeContext::default()).map_err(undecodable)?;

    // The content is the bytes that `skip_field` has just passed.
    content = &content[..content.len() - encoded.len()];
    if wire_type == WireType::LengthDelimited {
        // Drop the length prefix.
        decode_varint(&mut content).map_err(undecodable)?;
    }
    Ok((tag, wire_type, content))
}

/// Reads the key and the encoded value of a map entry.
fn read_member(mut encoded: &[u8]) -> Result<(&str, &[u8]), ContextError> {
    let mut name = None;
    let mut value = None;
    while !encoded.is_empty() {
        let (tag, wire_type, content) = read_field(&mut encoded)?;
        let part = match tag {
            KEY_TAG => &mut name,
            VALUE_TAG => &mut value,
            _ => continue,
        };
        if wire_type != WireType::LengthDelimited || part.replace(content).is_some() {
            return Err(undecodable(()));
        }
    }
    let name = str::from_utf8(name.unwrap_or_default()).map_err(undecodable)?;
    Ok((name, value.unwrap_or_default()))
}

/// Writes a length-delimited field.
fn write_field<E>(
    bytes: &mut Vec<u8>,
    tag: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    encode_key(tag, WireType::LengthDelimited, bytes);
    let length_at = bytes.len();
    bytes.push(0);
    write(bytes)?;
    let length = bytes.len() - length_at - 1;
    match u8::try_from(length) {
        // Most fields are short.
        Ok(short @ ..0x80) => bytes[length_at] = short,
        _ => {
            let mut long = Vec::with_capacity(4);
            encode_varint(length as u64, &mut long);
            bytes.splice(length_at..=length_at, long);
        }
    }
    Ok(())
}

fn write_text<E>(bytes: &mut Vec<u8>, tag: u32, text: &str) -> Result<(), E> {
    write_field(bytes, tag, |bytes| {
        bytes.extend_from_slice(text.as_bytes());
        Ok(())
    })
}

/// Reads a JSON object, and writes the fields of a `google.protobuf.Struct`.
struct StructEncoder<'a>(&'a mut Vec<u8>);

impl<'de> Visitor<'de> for StructEncoder<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some(name) = members.next_key::<String>()? {
            write_field(self.0, FIELDS_TAG, |bytes| {
                write_text(bytes, KEY_TAG, &name)?;
                write_field(bytes, VALUE_TAG, |bytes| members.next_value_seed(ValueEncoder(bytes)))
            })?;
        }
        Ok(())
    }
}

/// Reads a JSON value, and writes a `google.protobuf.Value`.
struct ValueEncoder<'a>(&'a mut Vec<u8>);

impl<'de> DeserializeSeed<'de> for ValueEncoder<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueEncoder<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        encode_key(NULL_TAG, WireType::Varint, self.0);
        self.0.push(0);
        Ok(())
    }

    fn visit_bool<E>(self, boolean: bool) -> Result<(), E> {
        encode_key(BOOL_TAG, WireType::Varint, self.0);
        self.0.push(boolean.into());
        Ok(())
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        encode_key(NUMBER_TAG, WireType::SixtyFourBit, self.0);
        self.0.extend(number.to_le_bytes());
        Ok(())
    }

    // All numbers in a context are doubles.
    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.visit_f64(number as f64)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        self.visit_f64(number as f64)
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        write_text(self.0, STRING_TAG, text)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        write_field(self.0, LIST_TAG, |bytes| {
            loop {
                let start = bytes.len();
                let mut next_item = None;
                write_field(bytes, ITEMS_TAG, |bytes| {
                    next_item = items.next_element_seed(ValueEncoder(bytes))?;
                    Ok(())
                })?;
                if next_item.is_none() {
                    // The list has ended, but `write_field` has already written the header of
                    // another item. Remove that header.
                    bytes.truncate(start);
                    return Ok(());
                }
            }
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<(), A::Error> {
        write_field(self.0, STRUCT_TAG, |bytes| StructEncoder(bytes).visit_map(members))
    }
}
