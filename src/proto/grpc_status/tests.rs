use std::collections::{BTreeMap, BTreeSet};

use approval_api::{
    names::{Action, Text},
    proto::ErrorReason,
};
use approval_core::{
    approval::{CancelCause, OperationResult, State},
    error::Violation,
    test_util::example_principal,
};
use tonic_types::RetryInfo;

use super::*;

/// Defines `examples`, which does not compile unless it has one of each error.
macro_rules! examples {
    ($($name:ident $(($($value:tt)*))? $({ $($fields:tt)* })?,)+) => {
        fn examples() -> Vec<Error> {
            vec![$(Error::$name $(($($value)*))? $({ $($fields)* })?),+]
        }

        fn variant_name(error: &Error) -> &'static str {
            match error {
                $(Error::$name { .. } => stringify!($name)),+
            }
        }
    };
}

examples! {
    Invalid(vec![Violation { field: "context".into(), description: "is too long".into() }]),
    Unauthenticated,
    RoleMissing,
    TermsOutdated,
    NotReviewable { reason: "it is stale" },
    LiftedByCaller,
    NoComparableName,
    Stale,
    PolicyReloaded,
    NotAnApprover,
    NotTheRequester,
    SelfApproval,
    RequestedForCaller,
    SamePerson,
    LoginRequired,
    ApprovalNotFound,
    NotPending(State::Expired),
    NotApproved(State::Consumed),
    NotDenied(State::Expired),
    NotConsumed(State::Pending),
    ResultRecorded(OperationResult::Failed),
    HashMismatch,
    OtherOperation,
    Stopped { id: Uuid::nil(), by: "tokens:alice".to_owned(), reason: Text::empty() },
    StoppedAfterUse { id: Uuid::nil(), by: "tokens:alice".to_owned(), reason: Text::empty() },
    Refused { reason: "never".to_owned() },
    RefusedAfterUse { reason: "never".to_owned() },
    OwnStop,
    OwnMergedStop,
    StopNotFound,
    TooManyStops { limit: 1_000 },
    LogLocked,
    IdempotencyKeyReused,
    IdempotencyKeySpent,
    TooManyPending { limit: 100 },
    ActionUnknown(Action::parse("reboot").unwrap()),
    NoRoutes,
    CursorInvalid,
    CursorExpired,
    HistoryChanged,
    WorkspaceDeleted,
    WorkspaceHasChildren,
    TreeTooDeep,
    Cancelled(CancelCause::Restore),
    AlreadyCounted { approver: example_principal("alex") },
    GroupRequired,
    ParentNotFound,
    WorkspaceCycle,
    StoreUnavailable,
    NeedsNewHistory,
    DatabaseRestored,
    TimedOut,
    TimedOutAfterRequest,
    StoreFull,
    OutcomeUnknown,
    Overloaded("calls"),
    TooManyCalls("reads"),
    RequestIncomplete,
    DeadlineTooShort,
    Draining,
    SubscriberTooSlow,
    CertificateExpired,
    IssuerKeysUnavailable,
    Internal("a fault".into()),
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
    let rows = examples().into_iter().map(|error| {
        let details = details(&error);
        let info = details.error_info().unwrap();
        let code = to_status(error.clone()).code();
        let mut words = vec![format!("{}: {code:?} {}", variant_name(&error), info.reason)];
        let metadata: BTreeMap<_, _> = info.metadata.iter().collect();
        words.extend(metadata.iter().map(|(key, value)| format!("{key}={value}")));
        words.extend(details.retry_info().map(|_| "retry".to_owned()));
        words.join(" ")
    });
    insta::assert_snapshot!("statuses", Vec::from_iter(rows).join("\n"));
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
            // Advice for gRPC callers may follow.
            assert!(to_status(error.clone()).message().starts_with(&error.to_string()), "{error}");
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
    assert!(uuid::Uuid::parse_str(trace_id.unwrap()).is_ok(), "{status:?}");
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
            Error::NoComparableName,
        ],
        // Somebody else must resume.
        vec![Error::OwnStop, Error::OwnMergedStop],
        // Nothing was used or decided, so retry.
        vec![
            Error::StoreUnavailable,
            Error::NeedsNewHistory,
            Error::DatabaseRestored,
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
            let details = details(error);
            // The row of `NOT_APPROVED` describes `cause`, which only some of its errors have.
            let keys = details.error_info().unwrap().metadata.keys();
            let metadata = keys.filter(|key| *key != "cause").cloned().collect();
            let retry = if details.retry_info().is_some() { "yes" } else { "no" };
            [name(to_status(error.clone()).code()), reason(error), metadata, retry.to_owned()]
        })
        .collect();

    let text = include_str!("../../../docs/reference/errors.md");
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    let described: BTreeSet<[String; 4]> = rows
        .map(|row| {
            let mut cells =
                row.split('|').skip(1).map(|cell| cell.trim().trim_matches('`').to_owned());
            std::array::from_fn(|_| cells.next().unwrap())
        })
        .collect();

    assert_eq!(described, sent);
}
