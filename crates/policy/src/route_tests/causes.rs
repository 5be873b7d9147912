//! Each check names itself as the cause of its refusal.

use super::*;

#[test]
fn refusal_has_the_cause_of_the_failed_check() {
    let policy = with(&allowing("PUT /files/{name}"));
    let delete = "DELETE /workspaces/w1";
    let nameless_call = r#"{"method":"tools/call"}"#;
    let grpc = [("content-type", "application/grpc"), ("content-length", "23")];

    for (line, headers, body, expected) in [
        ("PUT /other", &[][..], "", Cause::UnlistedRoute),
        ("PUT //files/a", &[], "", Cause::AmbiguousPath),
        ("PUT /files/a%2Fb", &[], "", Cause::EncodedPath),
        (delete, &[("x-http-method", "PUT")], "", Cause::OverridingHeader),
        (delete, &[FORM], "_method=PUT", Cause::OverridingField),
        (delete, &[("content-length", "9")], "a", Cause::IncompleteBody),
        (delete, &[JSON], nameless_call, Cause::AmbiguousBody),
        (delete, &grpc, nameless_call, Cause::UnreadableGrpc),
        (delete, &[FORM], "workspace_id=w2", Cause::InvalidOperation),
    ] {
        let (treatment, _) = full(&policy, (line, headers, body));
        let Treatment::Refused(refusal) = treatment else { panic!("{expected:?}: {treatment:?}") };
        assert_eq!(refusal.cause, expected, "{}", refusal.message);
    }
}
