//! Parses requests: every field is checked, and one error lists all invalid ones.

use std::fmt::Display;

use approval_api::{
    digest::{Context, RequestHash},
    names::{NameError, Namespace, Text, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{Decision, OperationResult, State, period::Period},
    error::{Error, Violation},
};
use approval_secrets::mask;
use prost_types::{Duration as ProtoDuration, Timestamp as ProtoTimestamp};
use uuid::Uuid;

use super::page_token::PageTokens;

/// The longest wait for a decision.
const MAX_WAIT: std::time::Duration = std::time::Duration::from_secs(60);

/// The maximum number of violations that an error names in one list. The error must fit into HTTP
/// headers and leave room for violations in other fields.
const MAX_VIOLATIONS_PER_LIST: usize = 20;

/// The maximum number of values in a list of enums.
const MAX_ENUM_VALUES: usize = 100;

/// Parses anybody's reason or note, and masks its secrets. A secret never makes it fail.
///
/// Call it where the text enters, before a passkey signs it. Never call it on stored text, whose
/// signature must still verify after the rules for secrets have changed.
pub fn parse_free_text(text: &str) -> Result<Text, NameError> {
    let text = Text::parse(text)?;
    // A mask can be longer than its secret.
    Text::parse(mask(text.as_str()).chars().take(Text::MAX_CHARS).collect::<String>())
}

/// Collects the violations in a request.
#[derive(Debug)]
pub struct FieldParser {
    violations: Vec<Violation>,
}

impl FieldParser {
    /// Runs `parse`, which should check all fields first and use `?` only at the end, so that the
    /// error lists every invalid field.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] with all violations that the parser has recorded.
    pub fn run<T>(parse: impl FnOnce(&mut Self) -> Option<T>) -> Result<T, Error> {
        let mut fields = Self { violations: Vec::new() };
        match parse(&mut fields) {
            Some(parsed) if fields.violations.is_empty() => Ok(parsed),
            Some(_) | None => Err(Error::Invalid(fields.violations)),
        }
    }

    /// Returns the value, or records a violation.
    pub fn check<T, E: Display>(&mut self, field: &str, parsed: Result<T, E>) -> Option<T> {
        parsed.map_err(|error| self.refuse(field, error.to_string())).ok()
    }

    /// As `check`, where an empty string means that the field is unset.
    pub fn optional<T, E: Display>(
        &mut self,
        field: &str,
        text: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<Option<T>> {
        if text.is_empty() {
            return Some(None);
        }
        self.check(field, parse(text)).map(Some)
    }

    /// Records a violation.
    pub fn refuse(&mut self, field: &str, description: impl Into<String>) {
        self.violations
            .push(Violation { field: field.to_owned(), description: description.into() });
    }

    /// A namespace; empty means the default.
    pub fn namespace(&mut self, text: &str) -> Option<Namespace> {
        self.namespace_in("namespace", text)
    }

    /// As `namespace`, in a field of another name.
    pub fn namespace_in(&mut self, field: &str, text: &str) -> Option<Namespace> {
        self.optional(field, text, |text| Namespace::parse(text))
            .map(|name| name.unwrap_or_else(Namespace::default_namespace))
    }

    pub fn approval_id(&mut self, text: &str) -> Option<Uuid> {
        self.check("approval_id", Uuid::try_parse(text).map_err(|_| "must be a UUID".to_owned()))
    }

    /// Like [`Self::free_text`], but it must not be blank.
    pub fn required_text(&mut self, field: &str, text: &str, why: &str) -> Option<Text> {
        let text = self.free_text(field, text)?;
        if text.is_blank() {
            self.refuse(field, why);
            return None;
        }
        Some(text)
    }

    /// The reason for a stop, a resume, or the reversal of a decision.
    pub fn reason(&mut self, text: &str) -> Option<Text> {
        self.required_text("reason", text, "must not be blank")
    }

    /// The optional description of an operation's result.
    pub fn detail(&mut self, text: &str) -> Option<Text> {
        self.free_text("detail", text)
    }

    /// See [`parse_free_text`].
    pub fn free_text(&mut self, field: &str, text: &str) -> Option<Text> {
        self.check(field, parse_free_text(text))
    }

    pub fn stop_id(&mut self, text: &str) -> Option<Uuid> {
        self.check("stop_id", Uuid::try_parse(text).map_err(|_| "must be a UUID".to_owned()))
    }

    pub fn context(&mut self, context: Option<proto::Struct>) -> Option<Context> {
        self.check("context", proto::context::context(&context.unwrap_or_default()))
    }

    pub fn decision(&mut self, decision: i32) -> Option<Decision> {
        let decision = match proto::Decision::try_from(decision) {
            Ok(proto::Decision::Approve) => Ok(Decision::Approve),
            Ok(proto::Decision::Deny) => Ok(Decision::Deny),
            Ok(proto::Decision::Unspecified) | Err(_) => {
                Err("must be DECISION_APPROVE or DECISION_DENY".to_owned())
            }
        };
        self.check("decision", decision)
    }

    pub fn result(&mut self, result: i32) -> Option<OperationResult> {
        let result = match proto::OperationResult::try_from(result) {
            Ok(proto::OperationResult::Succeeded) => Ok(OperationResult::Succeeded),
            Ok(proto::OperationResult::Failed) => Ok(OperationResult::Failed),
            Ok(proto::OperationResult::Unknown) => Ok(OperationResult::Unknown),
            Ok(proto::OperationResult::Unspecified) | Err(_) => {
                Err("must be OPERATION_RESULT_SUCCEEDED, OPERATION_RESULT_FAILED or OPERATION_RESULT_UNKNOWN".to_owned())
            }
        };
        self.check("result", result)
    }

    /// The hash that an approver was shown, if the request names one.
    pub fn request_hash(&mut self, text: &str) -> Option<Option<RequestHash>> {
        self.optional("request_hash", text, RequestHash::parse)
    }

    /// The id of the series' last run, as the approver saw it, if the request has one. A run is an
    /// executed operation, and its id is its time in microseconds.
    pub fn last_run_id(&mut self, id: &str) -> Option<Option<jiff::Timestamp>> {
        self.optional("last_run_id", id, |id| {
            let time = id.parse().ok().and_then(|id| jiff::Timestamp::from_microsecond(id).ok());
            time.ok_or_else(|| "must be the id of an approval's last_run".to_owned())
        })
    }

    pub fn states(&mut self, states: &[i32]) -> Option<Vec<State>> {
        self.check_enum_count("states", states)?;
        let parsed: Result<Vec<State>, String> = states
            .iter()
            .map(|state| match proto::ApprovalState::try_from(*state) {
                Ok(proto::ApprovalState::Pending) => Ok(State::Pending),
                Ok(proto::ApprovalState::Approved) => Ok(State::Approved),
                Ok(proto::ApprovalState::Denied) => Ok(State::Denied),
                Ok(proto::ApprovalState::Consumed) => Ok(State::Consumed),
                Ok(proto::ApprovalState::Expired) => Ok(State::Expired),
                Ok(proto::ApprovalState::Withdrawn) => Ok(State::Withdrawn),
                Ok(proto::ApprovalState::Revoked) => Ok(State::Revoked),
                Ok(proto::ApprovalState::Cancelled) => Ok(State::Cancelled),
                Ok(proto::ApprovalState::Unspecified) | Err(_) => {
                    Err(format!("contains {state}, which is not a valid state"))
                }
            })
            .collect();
        self.check("states", parsed)
    }

    /// The fields `start_time` and `end_time`. Each is unset, or in the years 1 to 9999.
    pub fn period(
        &mut self,
        since: Option<ProtoTimestamp>,
        until: Option<ProtoTimestamp>,
    ) -> Option<Period> {
        /// 0001-01-01, the first time of `google.protobuf.Timestamp`.
        const MIN: jiff::Timestamp = jiff::Timestamp::constant(-62_135_596_800, 0);
        let parse = |ProtoTimestamp { seconds, nanos }| {
            jiff::Timestamp::new(seconds, nanos)
                .ok()
                .filter(|_| (0..1_000_000_000).contains(&nanos))
                .filter(|time| *time >= MIN && time.as_second() < jiff::Timestamp::MAX.as_second())
                .ok_or_else(|| "is not a valid timestamp".to_owned())
        };
        let since = self.check("start_time", since.map(parse).transpose());
        let until = self.check("end_time", until.map(parse).transpose());
        self.check("end_time", Period::new(since?, until?))
    }

    /// Refuses a list of enums with more than `MAX_ENUM_VALUES` values.
    pub fn check_enum_count(&mut self, field: &str, values: &[i32]) -> Option<()> {
        let checked = if values.len() <= MAX_ENUM_VALUES {
            Ok(())
        } else {
            Err(format!("must not have more than {MAX_ENUM_VALUES} values"))
        };
        self.check(field, checked)
    }

    /// Names in a list; at most 1,000. Only the first few invalid ones are reported.
    pub fn names<T, E: Display>(
        &mut self,
        field: &str,
        texts: &[String],
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<Vec<T>> {
        self.names_up_to(1_000, field, texts, parse)
    }

    /// The filter of a list, a stream or statistics. Roles and stops use `*` for all workspaces,
    /// but here it would give a misleading empty result, so it is rejected.
    pub fn workspace_filter(&mut self, ids: &[String]) -> Option<Vec<WorkspaceId>> {
        self.names("workspace_ids", ids, |id| match id {
            "*" => Err("must not be \"*\"; leave the field empty for all workspaces".to_owned()),
            id => WorkspaceId::parse(id).map_err(|error| error.to_string()),
        })
    }

    /// As `names`, with at most `limit` names.
    pub fn names_up_to<T, E: Display>(
        &mut self,
        limit: usize,
        field: &str,
        texts: &[String],
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<Vec<T>> {
        if texts.len() > limit {
            let limit = if limit == 1_000 { "1,000".to_owned() } else { limit.to_string() };
            self.refuse(field, format!("must not have more than {limit} names"));
            return None;
        }
        let mut names = Vec::new();
        let mut invalid = 0;
        for (index, text) in texts.iter().enumerate() {
            match parse(text) {
                Ok(name) => names.push(name),
                Err(_) if invalid == MAX_VIOLATIONS_PER_LIST => break,
                Err(why) => {
                    invalid += 1;
                    self.refuse(&format!("{field}[{index}]"), why.to_string());
                }
            }
        }
        (invalid == 0).then_some(names)
    }

    /// How long to wait for a decision: 0 to 60 s, and zero if unset.
    pub fn wait(&mut self, wait: Option<ProtoDuration>) -> Option<std::time::Duration> {
        let Some(wait) = wait else {
            return Some(std::time::Duration::ZERO);
        };
        let parsed = proto::checked_duration(wait)
            .filter(|wait| *wait <= MAX_WAIT)
            .ok_or_else(|| "must be between 0 and 60 s".to_owned());
        self.check("wait", parsed)
    }

    /// The last item of the previous page. Returns `Some(None)` for the first page, and `None` if
    /// the token is invalid.
    pub fn page_token<T>(
        &mut self,
        token: &str,
        tokens: &PageTokens,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Option<Option<T>> {
        self.optional("page_token", token, |token| {
            let last = tokens.decode(token).and_then(|position| parse(&position));
            last.ok_or_else(|| "is not a next_page_token of a list with these filters".to_owned())
        })
    }

    /// The page size: 50 if unset, and capped at 500.
    pub fn page_size(&mut self, size: i32) -> Option<usize> {
        match usize::try_from(size) {
            Ok(0) => Some(50),
            Ok(size) => Some(size.min(500)),
            Err(_) => {
                self.refuse("page_size", "must not be negative");
                None
            }
        }
    }
}
