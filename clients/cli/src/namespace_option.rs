//! The value of `--namespace`.

use std::ffi::OsStr;

use clap::{
    Arg, Command, Error,
    builder::{NonEmptyStringValueParser, StringValueParser, TypedValueParser},
    parser::ValueSource,
};

/// Refuses `--namespace ""`, which usually comes from an unset shell variable, and would act in the
/// default namespace. An empty environment variable still counts as unset.
#[derive(Clone)]
pub(crate) struct NamespaceParser;

impl TypedValueParser for NamespaceParser {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, Error> {
        StringValueParser::new().parse_ref(command, arg, value)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<String, Error> {
        if source == ValueSource::CommandLine {
            NonEmptyStringValueParser::new().parse_ref(command, arg, value)
        } else {
            self.parse_ref(command, arg, value)
        }
    }
}
