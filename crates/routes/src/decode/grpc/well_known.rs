//! Reads well-known types as protobuf's JSON mapping does, where that loses nothing.
//!
//! Source: <https://protobuf.dev/programming-guides/json/>

use jiff::Timestamp;
use prost_reflect::MessageDescriptor;
use serde_json::{Map, Value};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WellKnown {
    /// A scalar with presence, such as `BoolValue`.
    Wrapper,
    /// `Struct`, `Value` or `ListValue`.
    Json,
    Timestamp,
    Duration,
}

impl WellKnown {
    pub(super) fn of(descriptor: &MessageDescriptor) -> Option<Self> {
        match descriptor.full_name().strip_prefix("google.protobuf.")? {
            "BoolValue" | "BytesValue" | "DoubleValue" | "FloatValue" | "Int32Value"
            | "Int64Value" | "StringValue" | "UInt32Value" | "UInt64Value" => Some(Self::Wrapper),
            "ListValue" | "Struct" | "Value" => Some(Self::Json),
            "Timestamp" => Some(Self::Timestamp),
            "Duration" => Some(Self::Duration),
            _ => None,
        }
    }

    /// Converts a decoded message, whose `fields` include their defaults.
    ///
    /// Returns `None` if the message has no JSON form, such as a `Value` that holds NaN. Showing
    /// the raw fields instead would make the message look like a `Struct` with those keys.
    pub(super) fn to_json(self, fields: Map<String, Value>) -> Option<Value> {
        let seconds = fields.get("seconds").and_then(Value::as_i64);
        let nanos = fields.get("nanos").and_then(Value::as_i64);
        let time = if fields.len() == 2 { seconds.zip(nanos) } else { None };

        let text = match self {
            Self::Wrapper | Self::Json if fields.len() == 1 => {
                let (name, value) = fields.into_iter().next()?;
                return match name.as_str() {
                    // A known enum value was decoded to its name, here `NULL_VALUE`.
                    "null_value" => value.is_string().then_some(Value::Null),
                    "number_value" => value.is_number().then_some(value),
                    // `@unknown` stands for fields that the descriptors lack.
                    name => (!name.starts_with('@')).then_some(value),
                };
            }
            Self::Json => return None,
            Self::Wrapper => None,
            Self::Timestamp => time.and_then(timestamp),
            Self::Duration => time.and_then(duration),
        };
        Some(text.map_or(Value::Object(fields), Value::String))
    }
}

fn timestamp((seconds, nanos): (i64, i64)) -> Option<String> {
    if !(0..NANOS_PER_SECOND).contains(&nanos) {
        return None;
    }
    let nanos = i32::try_from(nanos).ok()?;
    Some(Timestamp::new(seconds, nanos).ok()?.to_string())
}

fn duration((seconds, nanos): (i64, i64)) -> Option<String> {
    if nanos.abs() >= NANOS_PER_SECOND || seconds.signum() * nanos.signum() < 0 {
        return None;
    }
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let digits = format!("{}.{:09}", seconds.unsigned_abs(), nanos.abs());
    Some(format!("{sign}{}s", digits.trim_end_matches('0').trim_end_matches('.')))
}
