use std::collections::BTreeSet;

use approval_api::{
    names::{Principal, Text},
    proto::ErrorReason,
};
use approval_core::{
    approval::{CancelCause, OperationResult, State},
    error::Violation,
    test_util::example_principal,
};
use tonic_types::RetryInfo;

use super::*;

/// The parts of a status without its message, as a client reads them.
#[derive(Debug, PartialEq, Eq)]
struct StatusParts {
    code: Code,
    reason: &'static str,
    metadata: Option<(&'static str, &'static str)>,
    retry: bool,
}

/// One row for each error: `expected` is exhaustive, so an error without a row does not compile.
macro_rules! table {
    ($($pattern:pat, $example:expr => $code:ident, $reason:literal, $metadata:expr, $retry:literal;)+) => {
        fn examples() -> Vec<Error> {
            $(assert!(matches!($example, $pattern), "a row's example is of its own error");)+
            vec![$($example),+]
        }

        fn expected(error: &Error) -> StatusParts {
            match error {
                $($pattern => StatusParts {
                    code: Code::$code,
                    reason: $reason,
                    metadata: $metadata,
                    retry: $retry,
                },)+
            }
        }
    };
}

#[rustfmt::skip]
table! {
    Error::Invalid(_), Error::invalid("context", "is too long")
        => InvalidArgument, "FIELD_INVALID", None, false;
    Error::Unauthenticated, Error::Unauthenticated
        => Unauthenticated, "UNAUTHENTICATED", None, false;
    Error::RoleMissing, Error::RoleMissing
        => PermissionDenied, "ROLE_MISSING", None, false;
    Error::TermsOutdated, Error::TermsOutdated
        => FailedPrecondition, "TERMS_OUTDATED", None, false;
    Error::LiftedByCaller, Error::LiftedByCaller
        => PermissionDenied, "SELF_APPROVAL", None, false;
    Error::Stale, Error::Stale
        => Aborted, "APPROVAL_STALE", None, false;
    Error::PolicyReloaded, Error::PolicyReloaded
        => Unavailable, "POLICY_RELOADED", None, true;
    Error::NotAnApprover, Error::NotAnApprover
        => PermissionDenied, "NOT_AN_APPROVER", None, false;
    Error::SelfApproval, Error::SelfApproval
        => PermissionDenied, "SELF_APPROVAL", None, false;
    Error::RequestedForCaller, Error::RequestedForCaller
        => PermissionDenied, "SELF_APPROVAL", None, false;
    Error::SamePerson, Error::SamePerson
        => PermissionDenied, "SELF_APPROVAL", None, false;
    Error::LoginRequired, Error::LoginRequired
        => PermissionDenied, "LOGIN_REQUIRED", None, false;
    Error::ApprovalNotFound, Error::ApprovalNotFound
        => NotFound, "APPROVAL_NOT_FOUND", None, false;
    Error::NotPending(_), Error::NotPending(State::Expired)
        => FailedPrecondition, "NOT_PENDING", Some(("state", "EXPIRED")), false;
    Error::NotApproved(_), Error::NotApproved(State::Consumed)
        => FailedPrecondition, "NOT_APPROVED", Some(("state", "CONSUMED")), false;
    Error::NotDenied(_), Error::NotDenied(State::Expired)
        => FailedPrecondition, "NOT_DENIED", Some(("state", "EXPIRED")), false;
    Error::NotConsumed(_), Error::NotConsumed(State::Pending)
        => FailedPrecondition, "NOT_CONSUMED", Some(("state", "PENDING")), false;
    Error::ResultRecorded(_), Error::ResultRecorded(OperationResult::Failed)
        => FailedPrecondition, "RESULT_RECORDED", Some(("result", "FAILED")), false;
    Error::HashMismatch, Error::HashMismatch
        => Aborted, "HASH_MISMATCH", None, false;
    Error::OtherOperation, Error::OtherOperation
        => Aborted, "OPERATION_MISMATCH", None, false;
    Error::Stopped { .. }, Error::Stopped { by: Principal::parse("corp:alice").unwrap(), reason: Text::empty() }
        => FailedPrecondition, "STOPPED", None, false;
    Error::StoppedAfterUse { .. }, Error::StoppedAfterUse { by: Principal::parse("corp:alice").unwrap(), reason: Text::empty() }
        => FailedPrecondition, "STOPPED_AFTER_USE", None, false;
    Error::Refused { .. }, Error::Refused { reason: "never".to_owned() }
        => FailedPrecondition, "REFUSED_BY_POLICY", None, false;
    Error::RefusedAfterUse { .. }, Error::RefusedAfterUse { reason: "never".to_owned() }
        => FailedPrecondition, "REFUSED_AFTER_USE", None, false;
    Error::OwnStop, Error::OwnStop
        => PermissionDenied, "OWN_STOP", None, false;
    Error::OwnMergedStop, Error::OwnMergedStop
        => PermissionDenied, "OWN_STOP", None, false;
    Error::StopNotFound, Error::StopNotFound
        => NotFound, "STOP_NOT_FOUND", None, false;
    Error::LogLocked, Error::LogLocked
        => Unavailable, "LOG_LOCKED", None, true;
    Error::IdempotencyKeyReused, Error::IdempotencyKeyReused
        => Aborted, "IDEMPOTENCY_KEY_REUSED", None, false;
    Error::IdempotencyKeySpent, Error::IdempotencyKeySpent
        => Aborted, "IDEMPOTENCY_KEY_SPENT", None, false;
    Error::TooManyPending { .. }, Error::TooManyPending { limit: 100 }
        => ResourceExhausted, "TOO_MANY_PENDING", Some(("limit", "100")), false;
    Error::ActionUnknown(_), Error::ActionUnknown(approval_api::names::Action::parse("reboot").unwrap())
        => FailedPrecondition, "ACTION_UNKNOWN", None, false;
    Error::CursorInvalid, Error::CursorInvalid
        => InvalidArgument, "CURSOR_INVALID", None, false;
    Error::CursorExpired, Error::CursorExpired
        => OutOfRange, "CURSOR_EXPIRED", None, false;
    Error::HistoryChanged, Error::HistoryChanged
        => FailedPrecondition, "HISTORY_CHANGED", None, false;
    Error::WorkspaceDeleted, Error::WorkspaceDeleted
        => FailedPrecondition, "WORKSPACE_DELETED", None, false;
    Error::WorkspaceHasChildren, Error::WorkspaceHasChildren
        => FailedPrecondition, "WORKSPACE_HAS_CHILDREN", None, false;
    Error::TreeTooDeep, Error::TreeTooDeep
        => FailedPrecondition, "TREE_TOO_DEEP", None, false;
    Error::Cancelled(_), Error::Cancelled(CancelCause::Restore)
        => FailedPrecondition, "NOT_APPROVED", Some(("state", "CANCELLED")), false;
    Error::AlreadyCounted { .. }, Error::AlreadyCounted { approver: example_principal("alex") }
        => FailedPrecondition, "ALREADY_COUNTED", None, false;
    Error::GroupRequired, Error::GroupRequired
        => FailedPrecondition, "GROUP_REQUIRED", None, false;
    Error::ParentNotFound, Error::ParentNotFound
        => FailedPrecondition, "PARENT_NOT_FOUND", None, false;
    Error::WorkspaceCycle, Error::WorkspaceCycle
        => InvalidArgument, "WORKSPACE_CYCLE", None, false;
    Error::StoreUnavailable, Error::StoreUnavailable
        => Unavailable, "STORE_UNAVAILABLE", None, true;
    Error::NeedsNewHistory, Error::NeedsNewHistory
        => Unavailable, "STORE_UNAVAILABLE", None, true;
    Error::TimedOut, Error::TimedOut
        => Unavailable, "STORE_UNAVAILABLE", None, true;
    Error::TimedOutAfterRequest, Error::TimedOutAfterRequest
        => Unavailable, "STORE_UNAVAILABLE", None, true;
    Error::StoreFull, Error::StoreFull
        => Unavailable, "STORE_FULL", None, true;
    Error::OutcomeUnknown, Error::OutcomeUnknown
        => Unavailable, "OUTCOME_UNKNOWN", None, true;
    Error::Overloaded, Error::Overloaded
        => Unavailable, "OVERLOADED", None, true;
    Error::TooManyCalls, Error::TooManyCalls
        => ResourceExhausted, "TOO_MANY_CALLS", None, true;
    Error::Draining, Error::Draining
        => Unavailable, "DRAINING", None, true;
    Error::SubscriberTooSlow, Error::SubscriberTooSlow
        => Unavailable, "SUBSCRIBER_TOO_SLOW", None, true;
    Error::CertificateExpired, Error::CertificateExpired
        => Unavailable, "CERTIFICATE_EXPIRED", None, true;
    Error::IssuerKeysUnavailable, Error::IssuerKeysUnavailable
        => Unavailable, "ISSUER_KEYS_UNAVAILABLE", None, true;
    Error::Internal(_), Error::internal("a fault")
        => Internal, "INTERNAL", None, false;
}

fn details(error: &Error) -> ErrorDetails {
    to_status(error.clone()).get_error_details()
}

fn reason(error: &Error) -> String {
    details(error).error_info().unwrap().reason.clone()
}

fn contains_text(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

#[test]
fn every_error_maps_to_its_specified_status() {
    for error in examples() {
        let expected = expected(&error);
        let status = to_status(error.clone());
        assert_eq!(status.code(), expected.code, "{error:?}");
        let details = status.get_error_details();
        let info = details.error_info().unwrap();
        assert_eq!(info.reason, expected.reason, "{error:?}");
        let metadata = expected.metadata.map(|(k, v)| (k.to_owned(), v.to_owned()));
        assert_eq!(info.metadata, HashMap::from_iter(metadata), "{error:?}");
        assert_eq!(details.retry_info().is_some(), expected.retry, "{error:?}");
    }
}

#[test]
fn all_errors_have_the_same_domain() {
    for error in examples() {
        assert_eq!(details(&error).error_info().unwrap().domain, "approvals.v1");
    }
}

#[test]
fn every_status_has_a_message() {
    for error in examples() {
        assert!(!error.to_string().is_empty());
        if !matches!(error, Error::Internal(_)) {
            assert_eq!(to_status(error.clone()).message(), error.to_string());
        }
    }
}

#[test]
fn every_api_reason_is_used_by_an_error() {
    let given: BTreeSet<String> = examples().iter().map(reason).collect();
    let reasons = (1..100).filter_map(|number| ErrorReason::try_from(number).ok());
    for each in reasons {
        let name = each.as_str_name().trim_start_matches("ERROR_REASON_");
        assert!(given.contains(name), "{name}");
    }
}

#[test]
fn retry_info_has_a_nonzero_delay() {
    let advised: Vec<RetryInfo> =
        examples().iter().filter_map(|error| details(error).retry_info().cloned()).collect();
    assert!(!advised.is_empty());
    for RetryInfo { retry_delay } in advised {
        assert!(retry_delay.is_some_and(|delay| !delay.is_zero()));
    }
}

#[test]
fn the_metadata_names_the_state() {
    for &state in State::ALL {
        for error in
            [Error::NotPending(state), Error::NotApproved(state), Error::NotConsumed(state)]
        {
            let details = details(&error);
            let metadata = &details.error_info().unwrap().metadata;
            assert_eq!(metadata["state"], state.as_str());
        }
    }
}

#[test]
fn the_metadata_names_the_result() {
    for &result in OperationResult::ALL {
        let details = details(&Error::ResultRecorded(result));
        let metadata = &details.error_info().unwrap().metadata;
        assert_eq!(metadata["result"], result.as_str());
    }
}

#[test]
fn invalid_input_reports_every_violation() {
    let violations = [
        ("workspace_id", "must be 1 to 128 bytes"),
        ("action", "must not be empty"),
        ("context", "is too long"),
    ];
    let error = Error::Invalid(
        violations
            .iter()
            .map(|(field, description)| Violation {
                field: (*field).to_owned(),
                description: (*description).to_owned(),
            })
            .collect(),
    );
    let details = details(&error);
    let reported: Vec<(&str, &str)> = details
        .bad_request()
        .unwrap()
        .field_violations
        .iter()
        .map(|v| (v.field.as_str(), v.description.as_str()))
        .collect();
    assert_eq!(reported, violations);
    for (field, description) in violations {
        assert!(error.to_string().contains(&format!("{field} {description}")));
    }
}

#[test]
fn internal_error_reveals_only_its_trace_id() {
    let error = Error::internal("password=hunter2 at 10.0.0.7");
    let status = to_status(error.clone());
    let trace_id = status.message().strip_prefix("internal error ");
    let trace_id = trace_id.and_then(|rest| rest.strip_suffix("; nothing was allowed"));
    assert!(uuid::Uuid::parse_str(trace_id.expect("an id")).is_ok(), "{status:?}");
    assert!(!contains_text(status.details(), "hunter2"));
    assert_eq!(details(&error).error_info().unwrap().metadata, HashMap::new());
}

#[test]
fn each_internal_error_has_its_own_trace_id() {
    let message = || to_status(Error::internal("one")).message().to_owned();
    assert_ne!(message(), message());
}

#[test]
fn unreachable_store_has_a_fixed_message() {
    assert_eq!(
        to_status(Error::StoreUnavailable).message(),
        "the database is unavailable; this attempt changed nothing"
    );
}

/// AIP-193: a client chooses what to do by the reason alone.
#[test]
fn errors_with_different_remedies_have_different_reasons() {
    let same_remedy = [
        // Somebody else must decide.
        vec![
            Error::SelfApproval,
            Error::SamePerson,
            Error::RequestedForCaller,
            Error::LiftedByCaller,
        ],
        // Somebody else must resume.
        vec![Error::OwnStop, Error::OwnMergedStop],
        // Nothing was used or decided, so retry.
        vec![
            Error::StoreUnavailable,
            Error::NeedsNewHistory,
            Error::TimedOut,
            Error::TimedOutAfterRequest,
        ],
        // The named approval is closed.
        vec![Error::NotApproved(State::Consumed), Error::Cancelled(CancelCause::Restore)],
    ];
    for one in examples() {
        for other in examples().into_iter().filter(|other| *other != one) {
            let is_same = same_remedy.iter().any(|all| all.contains(&one) && all.contains(&other));
            assert_eq!(reason(&one) == reason(&other), is_same, "{one:?} and {other:?}");
        }
    }
}

/// `docs/reference/errors.md` has exactly one row for each existing code and reason.
#[test]
fn error_documentation_matches_the_code() {
    let name = |code: Code| {
        let mut name = String::new();
        for letter in format!("{code:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
        }
        name
    };
    let sent: BTreeSet<[String; 4]> = examples()
        .iter()
        .map(|error| {
            let StatusParts { code, reason, metadata, retry } = expected(error);
            let metadata = metadata.map_or("", |(key, _)| key).to_owned();
            let retry = if retry { "yes" } else { "no" };
            [name(code), reason.to_owned(), metadata, retry.to_owned()]
        })
        .collect();
    let text = include_str!("../../../docs/reference/errors.md");
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    let described: BTreeSet<[String; 4]> = rows
        .map(|row| {
            let mut cells =
                row.split('|').skip(1).map(|cell| cell.trim().trim_matches('`').to_owned());
            std::array::from_fn(|_| cells.next().expect("a cell"))
        })
        .collect();
    assert_eq!(described, sent);
}
