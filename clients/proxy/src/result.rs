//! The result that the proxy reports for an approved request.

use approval_api::proto::OperationResult;
use http::StatusCode;
use tonic::Code;

use super::{graphql::Answer, response::Ending, upstream::Failure};

/// The outcome of an approved request.
#[derive(Clone, Copy)]
pub(super) enum BackendOutcome {
    Http(StatusCode),
    /// The status was a success, but the body broke off, or the proxy stopped waiting for its end.
    Incomplete(StatusCode),
    /// A gRPC response has the status 200, whatever its result is.
    Grpc(StatusCode, Ending),
    Graphql(StatusCode, Answer),
    /// An MCP server also returns its errors with the status 200.
    Tool(StatusCode),
    /// A Connect stream has its result in its last message.
    ConnectStream(StatusCode),
    Failure(Failure),
}

/// What the proxy tells the authority about an approved request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// A result, and its evidence.
    Send(OperationResult, String),
    /// Nothing, because the backend has only queued a job, which can report its own result.
    Queued,
    /// Nothing, because this request was not sent, but another one with the same key may have run,
    /// or still can.
    InDoubt,
}

impl BackendOutcome {
    /// `is_exclusive`: no other request can pass on the approval.
    pub(super) fn report(self, is_exclusive: bool) -> Report {
        // A backend refuses a request while another one with its key runs, whose success can
        // replace only an unknown result.
        let refused = if is_exclusive { OperationResult::Failed } else { OperationResult::Unknown };

        let (result, detail) = match self {
            Self::Http(StatusCode::ACCEPTED) => return Report::Queued,
            Self::Incomplete(status) => (
                OperationResult::Unknown,
                format!("{}, the response did not complete", describe(status)),
            ),
            Self::Tool(status) if status.is_success() => (
                OperationResult::Unknown,
                format!("{}, the tool's result was not read", describe(status)),
            ),
            Self::ConnectStream(status) => (
                OperationResult::Unknown,
                format!("{}, the stream's result was not read", describe(status)),
            ),
            Self::Http(status) | Self::Tool(status) => {
                let result = if is_completed(status) {
                    OperationResult::Succeeded
                } else if is_refusal(status) {
                    refused
                } else {
                    // A backend can fail after it has done the work, and a redirect can lead to
                    // the result or to a login page.
                    OperationResult::Unknown
                };
                (result, describe(status))
            }
            Self::Grpc(StatusCode::OK, Ending { code: Some(code), has_message }) => {
                let result = match code {
                    Code::Ok => OperationResult::Succeeded,
                    _ if means_nothing_ran(code) && !has_message => refused,
                    _ => OperationResult::Unknown,
                };
                (result, format!("gRPC {} {code:?}", i32::from(code)))
            }
            Self::Grpc(status, _) => {
                (OperationResult::Unknown, format!("{}, no gRPC status", describe(status)))
            }
            Self::Graphql(status, answer) => {
                let (result, what) = match answer {
                    Answer::Data if is_completed(status) => (OperationResult::Succeeded, ""),
                    Answer::Errors { has_data: false } | Answer::Unreadable
                        if is_refusal(status) =>
                    {
                        (refused, "")
                    }
                    Answer::Errors { .. } => (OperationResult::Unknown, ", GraphQL errors"),
                    Answer::Incomplete | Answer::Unreadable => {
                        (OperationResult::Unknown, ", no GraphQL result")
                    }
                    Answer::Data => (OperationResult::Unknown, ""),
                };
                (result, format!("{}{what}", describe(status)))
            }
            Self::Failure(Failure::NoResponse) => {
                (OperationResult::Unknown, "no response".to_owned())
            }
            Self::Failure(Failure::NotSent(why)) if is_exclusive => {
                (OperationResult::Failed, format!("not sent: {why}"))
            }
            Self::Failure(Failure::NotSent(_)) => return Report::InDoubt,
        };
        Report::Send(result, detail)
    }
}

/// 202 has only accepted the work, and 207 can list failures in its body.
pub(super) fn is_completed(status: StatusCode) -> bool {
    status.is_success() && !matches!(status.as_u16(), 202 | 207)
}

/// A call that timed out (408) or was cancelled (499) may have run.
fn is_refusal(status: StatusCode) -> bool {
    status.is_client_error() && !matches!(status.as_u16(), 408 | 499)
}

/// Describes a status, such as "HTTP 404 Not Found", or "HTTP 499" for a status without a standard
/// name.
fn describe(status: StatusCode) -> String {
    match status.canonical_reason() {
        Some(name) => format!("HTTP {} {name}", status.as_str()),
        None => format!("HTTP {}", status.as_str()),
    }
}

fn means_nothing_ran(code: Code) -> bool {
    match code {
        Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::NotFound
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented => true,
        // Libraries use these two for a response that is too large, after the work is done.
        Code::OutOfRange | Code::ResourceExhausted => false,
        Code::Aborted
        | Code::Cancelled
        | Code::DataLoss
        | Code::DeadlineExceeded
        | Code::Internal
        | Code::Ok
        | Code::Unavailable
        | Code::Unknown => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(status: StatusCode, ending: Ending, is_exclusive: bool) -> OperationResult {
        sent_result(BackendOutcome::Grpc(status, ending).report(is_exclusive))
    }

    fn sent_result(report: Report) -> OperationResult {
        let Report::Send(result, _) = report else { panic!("{report:?}") };
        result
    }

    #[test]
    fn graphql_operation_succeeds_only_with_data_and_without_errors() {
        use OperationResult::{Failed, Succeeded, Unknown};

        for (status, body, expected) in [
            (200, r#"{"data":{"a":true}}"#, Succeeded),
            (200, r#"{"data":{"errors":[1]},"errors":[ ]}"#, Succeeded),
            (200, r#"{"data":{"a":true},"errors":[{}]}"#, Unknown),
            (200, r#"{"errors":[{}]}"#, Unknown),
            (200, r#"{"data":null}"#, Unknown),
            (200, r#"{"data":{"a":true}"#, Unknown),
            (202, r#"{"data":{"a":true}}"#, Unknown),
            (207, r#"{"data":{"a":true}}"#, Unknown),
            (400, r#"{"errors":[{}]}"#, Failed),
            (401, "Unauthorized", Failed),
            (403, r#"{"data":null,"errors":[{}]}"#, Unknown),
            (403, r#"{"errors":[{}],"data":{"a":"#, Unknown),
            (500, r#"{"data":{"a":true}}"#, Unknown),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let report = BackendOutcome::Graphql(status, Answer::of(body.as_bytes())).report(true);
            assert_eq!(sent_result(report), expected, "{status} {body}");
        }
    }

    #[test]
    fn status_without_a_name_is_only_a_number() {
        let outcome = BackendOutcome::Http(StatusCode::from_u16(499).unwrap());
        assert_eq!(
            outcome.report(true),
            Report::Send(OperationResult::Unknown, "HTTP 499".to_owned())
        );
    }

    #[test]
    fn cancelled_call_may_have_run() {
        let status = StatusCode::from_u16(499).unwrap();
        for outcome in
            [BackendOutcome::Http(status), BackendOutcome::Graphql(status, Answer::Unreadable)]
        {
            assert_eq!(sent_result(outcome.report(true)), OperationResult::Unknown);
        }
    }

    #[test]
    fn grpc_call_has_failed_only_if_nothing_ran() {
        let failed = |has_message: bool, is_exclusive: bool| {
            let is_failed = |code: &i32| {
                let ending = Ending { code: Some(Code::from_i32(*code)), has_message };
                result(StatusCode::OK, ending, is_exclusive) == OperationResult::Failed
            };
            (0..20).filter(is_failed).collect::<Vec<i32>>()
        };
        assert_eq!(failed(false, true), [3, 5, 6, 7, 9, 12, 16]);
        assert!(failed(true, true).is_empty() && failed(false, false).is_empty());
    }

    #[test]
    fn grpc_call_succeeds_only_by_its_status() {
        let ok = Ending { code: Some(Code::Ok), has_message: true };
        assert_eq!(result(StatusCode::OK, ok, true), OperationResult::Succeeded);
        assert_eq!(result(StatusCode::BAD_GATEWAY, ok, true), OperationResult::Unknown);
        for status in [StatusCode::OK, StatusCode::NOT_FOUND] {
            assert_eq!(result(status, Ending { code: None, ..ok }, true), OperationResult::Unknown);
        }
    }
}
