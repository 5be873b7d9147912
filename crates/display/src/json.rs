//! Protobuf JSON of API messages, and contexts, safe to print in a terminal.

use std::{fmt::Write, io, sync::LazyLock};

use approval_api::{
    escape::is_invisible,
    proto::{Approval, BudgetUse, DESCRIPTORS, ListApprovalsResponse},
};
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, PrettyFormatter, Serializer};

static DESCRIPTOR_POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).ok());

/// A message on several lines.
pub fn pretty<M: Message + Name>(message: &M) -> io::Result<String> {
    to_json(message, PrettyFormatter::new())
}

/// A message on one line.
pub fn line<M: Message + Name>(message: &M) -> io::Result<String> {
    to_json(message, CompactFormatter)
}

fn to_json<M: Message + Name>(message: &M, formatter: impl Formatter) -> io::Result<String> {
    let descriptor =
        DESCRIPTOR_POOL.as_ref().and_then(|all| all.get_message_by_name(&M::full_name()));
    let descriptor = descriptor.ok_or_else(|| io::Error::other("not in the contract"))?;
    let message = DynamicMessage::decode(descriptor, &*message.encode_to_vec());
    let mut json = Vec::new();
    let formatter = IntegerFormatter(formatter);
    let message = message.map_err(io::Error::other)?;
    message.serialize(&mut Serializer::with_formatter(&mut json, formatter))?;
    String::from_utf8(json).map(|json| escaped(&json)).map_err(io::Error::other)
}

/// Turns the pages of a list into the JSON of one `ListApprovalsResponse`. Write [`Self::START`],
/// all approvals, all budget uses, and then the result of [`Self::finish`]. Only that closes the
/// JSON, so no parser accepts an export that has failed.
#[derive(Default)]
pub struct JsonList {
    open_array: Option<&'static str>,
}

impl JsonList {
    pub const START: &str = "{";

    pub fn approvals(&mut self, rows: &[Approval]) -> io::Result<String> {
        self.elements("approvals", rows)
    }

    pub fn budget_uses(&mut self, rows: &[BudgetUse]) -> io::Result<String> {
        self.elements("budgetUses", rows)
    }

    /// Closes the last array, and adds the fields of `rest`, which must have no rows.
    pub fn finish(self, rest: &ListApprovalsResponse) -> io::Result<String> {
        let object = pretty(rest)?;
        let fields = object.trim_start_matches('{').trim_end_matches(['}', '\n']);
        let array_end = match (self.open_array, fields) {
            (None, _) => "",
            (Some(_), "") => "\n  ]",
            (Some(_), _) => "\n  ],",
        };
        Ok(format!("{array_end}{fields}\n}}\n"))
    }

    fn elements(&mut self, array: &'static str, rows: &[impl Name]) -> io::Result<String> {
        let mut text = String::new();
        for row in rows {
            let prefix = match self.open_array.replace(array) {
                None => format!("\n  \"{array}\": ["),
                Some(open) if open == array => ",".to_owned(),
                Some(_) => format!("\n  ],\n  \"{array}\": ["),
            };
            text += &format!("{prefix}\n    {}", pretty(row)?.replace('\n', "\n    "));
        }
        Ok(text)
    }
}

/// Writes `3` instead of `3.0`, as most tools do.
struct IntegerFormatter<F>(F);

macro_rules! delegate {
    ($($name:ident($($argument:ident: $kind:ty),*))+) => {
        $(fn $name<W: ?Sized + io::Write>(&mut self, writer: &mut W $(, $argument: $kind)*) -> io::Result<()> {
            self.0.$name(writer $(, $argument)*)
        })+
    };
}

impl<F: Formatter> Formatter for IntegerFormatter<F> {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        // A double represents every integer below this exactly.
        if value.fract() == 0.0 && value.abs() < 9_007_199_254_740_992.0 {
            return write!(writer, "{value:.0}");
        }
        self.0.write_f64(writer, value)
    }

    delegate! {
        begin_array()
        end_array()
        begin_array_value(first: bool)
        end_array_value()
        begin_object()
        end_object()
        begin_object_key(first: bool)
        begin_object_value()
        end_object_value()
    }
}

/// Escapes characters that a terminal hides or interprets. They occur only in JSON strings, so the
/// meaning does not change.
pub fn escaped(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if c == '\n' || !(c.is_control() || is_invisible(c)) {
            escaped.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            // Writing to a String cannot fail.
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use approval_api::proto::Event;

    use super::*;

    #[test]
    fn control_characters_are_escaped_without_changing_the_json() {
        let text = "\u{1b}[2J\u{9b}\u{7f}\u{202e}\u{e0041}\n é";
        let json = serde_json::to_string_pretty(&[text]).unwrap();
        let escaped = escaped(&json);
        assert_eq!(escaped, "[\n  \"\\u001b[2J\\u009b\\u007f\\u202e\\udb40\\udc41\\n é\"\n]");
        assert_eq!(serde_json::from_str::<[String; 1]>(&escaped).unwrap(), [text]);
    }

    #[test]
    fn fields_are_named_and_numbers_quoted_as_protobuf_json_requires() {
        let event = Event { revision: 1 << 60, workspace_id: "w".into(), ..Default::default() };
        assert_eq!(
            line(&event).unwrap(),
            r#"{"revision":"1152921504606846976","workspaceId":"w"}"#
        );
    }
}
