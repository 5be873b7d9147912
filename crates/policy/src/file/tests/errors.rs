//! Errors and their lines.

use std::collections::HashSet;

use super::*;

/// Asserts that the policy has exactly one error, on `line`, whose message contains `words`.
fn assert_error(text: &str, line: usize, words: &str) {
    let found = parse(text).unwrap_err();
    let [error] = found.as_slice() else {
        panic!("not one fault: {found:?}");
    };
    assert_eq!(error.line, line, "{error}");
    assert!(error.message.contains(words), "{error}");
}

/// A policy that requires three approvers, on line 2, and has these bindings.
fn three_approvers_for_deploy(bindings: &[&str]) -> String {
    let rule = "\n[actions.deploy]\napprovals_required = 3\n";
    let binding =
        |who: &&str| format!("[[bindings]]\nrole = \"approver\"\nworkspaces = [\"*\"]\n{who}\n");
    rule.to_owned() + &bindings.iter().map(binding).collect::<String>()
}

#[test]
fn unknown_keys_are_refused_wherever_they_are() {
    assert_error("\nunlisted = \"allow\"\n", 2, "unknown field `unlisted`");
    assert_error("[defaults]\nquorum = 2\n", 2, "unknown field `quorum`");
    assert_error("[actions.deploy]\n\nttl = \"1h\"\n", 3, "unknown field `ttl`");
    let misspelt = binding(&[r#"role = "viewer""#, r#"principal = ["corp:alice"]"#]);
    assert_error(&misspelt, 4, "unknown field `principal`");
}

#[test]
fn misspelt_key_gets_the_nearest_key_instead_of_all() {
    for (typed, advice) in [
        ("aprovals_required", "; did you mean `approvals_required`?"),
        ("approvals", "; did you mean `approvals_required`?"),
        ("self-approval", "; did you mean `self_approval`?"),
        ("titel", "; did you mean `title`?"),
        ("colour", ", expected one of"),
    ] {
        let text = format!("[actions.deploy]\n{typed} = 2\n");
        assert_error(&text, 2, &format!("unknown field `{typed}`{advice}"));
    }
}

/// A value may be a misplaced secret.
#[test]
fn typos_are_reported_without_their_values() {
    for (text, line, message) in [
        (binding(&[r#"role = "s3cret""#]), 3, "expected one of `requester`, `approver`"),
        ("\nunlisted_actions = \"s3cret\"\n".to_owned(), 2, "expected one of `allow`, `gate`"),
        ("[defaults]\nmax_pending = \"s3cret\"\n".to_owned(), 2, "expected a count"),
        ("[defaults]\npending_ttl = \"s3cret\"\n".to_owned(), 2, "must be a duration, such as"),
        ("actions.restart = \"s3cret\"\n".to_owned(), 1, "expected a table"),
        ("[defaults]\nmax_pending = s3cret\n".to_owned(), 2, "quoted"),
    ] {
        let errors = parse(&text).expect_err(&text);
        assert_error(&text, line, message);
        assert!(!errors[0].message.contains("s3cret"), "{errors:?}");
    }
}

#[test]
fn empty_file_is_refused_but_no_final_newline_is_needed() {
    assert_error("", 1, "the file is empty");
    crate::file::parse("[actions.deploy]\napprovals_required = 2").unwrap();
}

#[test]
fn a_count_is_at_least_one() {
    for (key, max) in [("approvals_required", 10), ("max_pending", 10_000)] {
        for count in [0, -1, max + 1, 4_294_967_297_i64] {
            let words = format!("{key} must be between 1 and {max}");
            assert_error(&format!("[defaults]\n{key} = {count}\n"), 2, &words);
            assert_error(&format!("[actions.deploy]\n{key} = {count}\n"), 2, &words);
        }
    }
}

#[test]
fn a_time_to_live_is_at_least_a_second_and_at_most_a_year() {
    for key in ["pending_ttl", "approved_ttl"] {
        for duration in ["0s", "-1h", "999ms", "8785h"] {
            let words = format!("{key} must be between");
            assert_error(&format!("[defaults]\n{key} = \"{duration}\"\n"), 2, &words);
            assert_error(&format!("[actions.deploy]\n{key} = \"{duration}\"\n"), 2, &words);
        }
        policy(&format!("[defaults]\n{key} = \"1s\"\n"));
    }
}

#[test]
fn a_cooldown_may_be_zero_and_not_negative() {
    policy("[defaults]\ndeny_cooldown = \"0s\"\n");
    assert_error("[defaults]\ndeny_cooldown = \"-1s\"\n", 2, "deny_cooldown must be between");
}

#[test]
fn escalation_steps_rise_and_are_positive() {
    for steps in [r#"["4h", "1h"]"#, r#"["1h", "1h"]"#, r#"["0s", "1h"]"#, r#"["-1h"]"#] {
        let text = format!("[actions.deploy]\nescalate_after = {steps}\n");
        assert_error(
            &text,
            2,
            "escalate_after must be at most 16 positive durations in increasing order",
        );
    }
}

#[test]
fn there_are_at_most_sixteen_escalation_steps() {
    let steps = |count| {
        let each: Vec<String> = (1..=count).map(|hours| format!("\"{hours}h\"")).collect();
        format!("[defaults]\nescalate_after = [{}]\n", each.join(","))
    };
    policy(&steps(16));
    assert_error(&steps(17), 2, "escalate_after must be at most 16");
}

#[test]
fn invalid_action_name_is_rejected() {
    assert_error("\n[actions.\"Deploy now\"]\n", 2, "must be 1 to 64 characters of a-z");
}

#[test]
fn binding_needs_principals_or_groups() {
    let text = binding(&[r#"role = "viewer""#, r#"workspaces = ["*"]"#]);
    assert_error(&text, 2, "needs principals or groups");
}

#[test]
fn a_binding_needs_workspaces() {
    let text = binding(&[r#"role = "requester""#, r#"principals = ["tokens:backend"]"#]);
    assert_error(&text, 2, "a binding needs workspaces");
}

#[test]
fn an_approver_needs_actions() {
    let text =
        binding(&[r#"role = "approver""#, r#"groups = ["corp:admins"]"#, r#"workspaces = ["*"]"#]);
    assert_error(&text, 2, "needs actions");
}

#[test]
fn only_an_approver_is_narrowed_by_actions() {
    let text = binding(&[
        r#"role = "requester""#,
        r#"groups = ["corp:admins"]"#,
        r#"workspaces = ["*"]"#,
        r#"actions = ["deploy"]"#,
    ]);
    assert_error(&text, 2, "only an approver binding or a reviewer binding can have actions");
}

#[test]
fn empty_or_invalid_selector_is_rejected() {
    for (line, words) in [
        ("namespaces = []", "the list must not be empty"),
        (r#"namespaces = ["acme", "acme!"]"#, "entry 2 of the list must be"),
        (r#"namespaces = ["*", "acme"]"#, "\"*\" means all, so it must be the only entry"),
        (r#"namespaces = [""]"#, "entry 1 of the list must be"),
    ] {
        let viewer = [r#"role = "viewer""#, r#"groups = ["corp:all"]"#, r#"workspaces = ["*"]"#];
        assert_error(&binding(&[&viewer[..], &[line]].concat()), 6, words);
    }
}

#[test]
fn wildcard_cannot_be_combined_with_workspace_names() {
    let text = binding(&[
        r#"role = "viewer""#,
        r#"groups = ["corp:all"]"#,
        r#"workspaces = ["*", "ws-1"]"#,
    ]);
    assert_error(&text, 5, "\"*\" means all, so it must be the only entry");
}

#[test]
fn allowing_unlisted_actions_needs_an_actions_table() {
    let allow = "\nunlisted_actions = \"allow\"\n";
    assert_error(allow, 2, "there is no [actions] table");
    assert!(parse(&format!("{allow}[actions]\n")).is_ok());
    assert!(parse(&allow.replace("allow", "gate")).is_ok());
}

#[test]
fn gated_unlisted_actions_need_an_approver() {
    let approver = binding(&[
        r#"role = "approver""#,
        r#"principals = ["corp:alice"]"#,
        r#"workspaces = ["*"]"#,
        r#"actions = ["delete_workspace", "deprovision_workspace", "secret_write"]"#,
    ]);
    let listed = "[actions.delete_workspace]\n";
    let text = format!("unlisted_actions = \"gate\"\n{listed}{approver}");
    assert_error(
        &text,
        1,
        "unlisted actions: approvals_required is 1, but the number of named approvers is 0",
    );
}

#[test]
fn a_principal_names_its_source() {
    let text = binding(&[r#"role = "viewer""#, r#"principals = ["alice"]"#]);
    assert_error(&text, 4, "principals: must be <authenticator>:<subject>");
}

#[test]
fn too_few_approvers_for_the_quorum_is_an_error() {
    let two = r#"principals = ["corp:alice", "corp:bob"]
actions = ["*"]"#;
    let error = "deploy: approvals_required is 3, but the number of named approvers is 2";
    let text = three_approvers_for_deploy(&[two]);
    assert_error(&text, 2, error);

    let stopper = "[[bindings]]\nrole = 'stopper'\nprincipals = ['corp:olga']\nworkspaces = ['*']";
    assert_error(&(text + stopper), 2, error);
}

#[test]
fn approvers_are_counted_across_bindings() {
    policy(&three_approvers_for_deploy(&[
        "principals = [\"corp:alice\", \"corp:bob\"]\nactions = [\"*\"]",
        "principals = [\"corp:carol\"]\nactions = [\"deploy\"]",
    ]));
}

#[test]
fn a_person_bound_twice_is_one_person() {
    let text = three_approvers_for_deploy(&[
        "principals = [\"corp:alice\", \"corp:bob\"]\nactions = [\"*\"]",
        "principals = [\"corp:bob\"]\nactions = [\"deploy\"]",
    ]);
    assert_error(&text, 2, "the number of named approvers is 2");
}

#[test]
fn a_quorum_counts_trusted_people() {
    let people = "[[people]]\nname = \"bob\"\nprincipals = [\"corp:bob\", \"corp:rob\"]\n";
    let approvers = |names: &str| {
        let binding = format!("principals = [{names}]\nactions = [\"*\"]");
        three_approvers_for_deploy(&[&binding])
    };
    let error = "deploy: approvals_required is 3, but the number of named approvers is 2";
    let twice = approvers(r#""corp:alice", "corp:bob", "corp:rob""#);
    policy(&twice);
    assert_error(&(twice + people), 2, error);
    assert_error(&approvers(r#""corp:alice", "corp:bob", "tokens:bob""#), 2, error);
    let one_stolen = approvers(r#""corp:alice", "corp:bob", "corp:carol""#);
    policy(&one_stolen);
    assert_error(&format!("distrusted = [\"corp:carol\"]{one_stolen}"), 2, error);
}

#[test]
fn two_people_cannot_share_a_principal_or_a_name() {
    for (alice, bob, shared) in [
        ("principals = [\"corp:a\"]", "principals = [\"tokens:a\", \"corp:a\"]", "principal"),
        ("aliases = [\"a@corp.example\"]", "aliases = [\"A@Corp.example\"]", "name"),
        ("aliases = [\"BOB\"]", "", "name"),
    ] {
        let text =
            format!("[[people]]\nname = \"alice\"\n{alice}\n[[people]]\nname = \"bob\"\n{bob}\n");
        assert_error(&text, 4, &format!("alice and bob have the same {shared}"));
    }
    policy("[[people]]\nname = \"alice\"\naliases = [\"Alice\"]\n");
}

#[test]
fn require_known_person_needs_a_people_list() {
    let error = "require_known_person is set, but there are no [[people]]";
    for section in ["[defaults]", "[actions.deploy]"] {
        let text = format!("{section}\nrequire_known_person = true\n");
        assert_error(&text, 1, error);
        policy(&format!("{text}[[people]]\nname = \"alice\"\n"));
    }
}

#[test]
fn approvers_of_other_actions_are_not_counted() {
    let text = three_approvers_for_deploy(&[
        "principals = [\"corp:alice\", \"corp:bob\"]\nactions = [\"*\"]",
        "principals = [\"corp:carol\"]\nactions = [\"secret_write\"]",
    ]);
    assert_error(&text, 2, "the number of named approvers is 2");
}

#[test]
fn a_group_may_have_any_number_of_members() {
    policy(&three_approvers_for_deploy(&["groups = [\"corp:admins\"]\nactions = [\"deploy\"]"]));
}

#[test]
fn all_semantic_errors_are_reported_together() {
    let text = r#"[defaults]
approvals_required = 0
pending_ttl = "0s"
[actions.deploy]
max_pending = -1
escalate_after = ["2h", "1h"]
[[bindings]]
role = "requester"
workspaces = ["*"]
"#;
    let lines: Vec<usize> = parse(text).unwrap_err().iter().map(|error| error.line).collect();
    assert_eq!(HashSet::from_iter(lines), HashSet::from([2, 3, 5, 6, 7]));
}

#[test]
fn error_message_includes_the_line() {
    let errors = parse("\n\n[defaults]\nmax_pending = 0\n").unwrap_err();
    assert_eq!(errors[0].to_string(), "line 4: max_pending must be between 1 and 10000");
}

#[test]
fn only_version_1_is_supported() {
    assert!(parse("version = 1\n").is_ok());
    assert_error("\nversion = 0\n", 2, "version must be 1");
    assert_error("newer_key = true\nversion = 2\n", 2, "version must be 1");
    assert_error("version = \"1\"\n", 1, "version: expected");
}

#[test]
fn incomplete_or_contradictory_route_is_rejected() {
    const DELETE: &str = "request = \"DELETE /w/{workspace_id}\"";
    const ACTION: &str = "action = \"delete_workspace\"";

    for (keys, words) in [
        (&[DELETE][..], "set either an action or allow = true"),
        (&[DELETE, ACTION, "allow = true"], "set either an action or allow = true"),
        (&[DELETE, "action = \"deploy\""], "deploy is not in [actions]"),
        (&["request = \"DELETE /w\"", ACTION], "set workspace_id"),
        (&[DELETE, ACTION, "workspace_id = \"{org}\""], "workspace_id names a field that is not"),
        (
            &[DELETE, ACTION, "workspace_id = \"arguments:/a\""],
            "only tools and GraphQL rules have arguments",
        ),
        (&[DELETE, ACTION, "context = { request = \"x\" }"], "context.request is reserved"),
        (&[DELETE, ACTION, "context = { name = \"body:name\" }"], "begins with a slash"),
        (&["request = \"/w\"", "allow = true"], "must be a method, a space and a path"),
        (&[DELETE, ACTION, "method = \"DELETE\""], "unknown field `method`"),
        (&[DELETE, ACTION, "tool = \"drop\""], "a route must set request, and not tool"),
        (
            &[DELETE, ACTION, "ignore = [\"{workspace_id}\"]"],
            "ignore must be in the query, the headers",
        ),
        (&[DELETE, ACTION, "ignore = [\"body:/\"]"], "ignore must select a field, not everything"),
        (
            &[DELETE, ACTION, "context = { id = \"body:/user/id\" }", "ignore = [\"body:/User\"]"],
            "ignore must not overlap with body:/user/id",
        ),
        (
            &[DELETE, ACTION, "context = { a = \"query:a\" }", "reason = \"query:A\""],
            "reason must not overlap with query:a",
        ),
        (
            &[DELETE, ACTION, "context = { pin = \"body:/pin\" }", "redact = [\"body:/PIN\"]"],
            "redact must not overlap with body:/pin",
        ),
        (
            &[DELETE, ACTION, "reason = \"header:x-why\"", "redact = [\"header:x-why\"]"],
            "redact must not overlap with header:x-why",
        ),
        (&[DELETE, ACTION, "ignore = [\"*\"]"], "ignore must be in the query, the headers"),
        (&[DELETE, ACTION, "ignore = [\"header:*\"]"], "can have * only after the start"),
        (&[DELETE, ACTION, "ignore = [\"header:x-*-id\"]"], "can have * only after the start"),
        (&[DELETE, ACTION, "redact = [\"body:/keys/*\"]"], "can have * only after the start"),
        (&[DELETE, ACTION, "reason = \"header:x-*\""], "header:x-* is a pattern"),
        (
            &[DELETE, ACTION, "context.team = \"header:x-team\"", "ignore = [\"header:X_*\"]"],
            "ignore must not overlap with header:x-team",
        ),
        (
            &[DELETE, ACTION, "reason = \"header:x-why\"", "ignore = [\"header:x-w*\"]"],
            "ignore must not overlap with header:x-why",
        ),
    ] {
        let text = format!("[[backends.api.routes]]\n{}\n", keys.join("\n"));
        let found = parse_routes(&text).expect_err(&text);
        assert!(found.iter().any(|error| error.message.contains(words)), "{text}{found:?}");
        assert_eq!(found.len(), 1, "{found:?}");
    }
}

#[test]
fn every_malformed_template_is_reported() {
    let route =
        |request| format!("[[backends.api.routes]]\nrequest = \"{request}\"\nallow = true\n");
    let text = ["GET /{a}.{b}", "GET /a", "HEAD /b", "GET /{a b}"].map(route).concat();
    let lines: Vec<usize> =
        parse_routes(&text).expect_err(&text).iter().map(|error| error.line).collect();
    assert_eq!(lines, [2, 8, 11]);
}

/// Otherwise the later route's requests would silently get the terms of the earlier action.
#[test]
fn route_behind_a_wider_gated_route_is_rejected() {
    let route = |request| {
        format!("[[backends.api.routes]]\nrequest = \"{request}\"\naction = \"secret_write\"\n")
    };
    let [plain, suffix] =
        ["POST /keys/{workspace_id}", "POST /keys/{workspace_id}:destroy"].map(route);
    assert_error(
        &format!("{plain}{suffix}[actions.secret_write]\n"),
        4,
        "this route is unreachable",
    );
    assert!(parse_routes(&format!("{suffix}{plain}")).is_ok());
}

#[test]
fn a_route_has_the_reason_that_its_action_requires() {
    let text = "[defaults]\nrequire_reason = true\n[actions.deploy]\n[[backends.api.tools]]\ntool = \"deploy\"\n\
                action = \"deploy\"\nworkspace_id = \"prod\"\n";
    assert_error(text, 4, "deploy requires a reason");
    assert!(parse(&format!("{text}reason = \"arguments:/why\"\n")).is_ok());
    assert!(parse(&text.replace("true", "false")).is_ok());
}

#[test]
fn a_route_that_no_request_reaches_is_refused() {
    let text = "[[backends.api.routes]]\nrequest = \"GET /secrets/{rest...}\"\nallow = true\n\
                [[backends.api.routes]]\nrequest = \"GET /secrets/{workspace_id}\"\naction = \"secret_write\"\n\
                [actions.secret_write]\n";
    assert_error(text, 4, "an earlier route matches all its requests");
    let tool = "[[backends.api.tools]]\ntool = \"drop\"\nallow = true\n";
    for other in ["drop", "Drop", "drop_*"] {
        let text = tool.replace("drop", "drop*") + &tool.replace("drop", other);
        assert_error(&text, 4, "this tool is unreachable");
    }
    assert_error("ignore = [\"query:a\"]\n", 1, "the top-level ignore");
}

#[test]
fn a_route_sets_the_context_that_its_action_requires() {
    let text = "[actions.deploy]\nrequired_context = [\"name\"]\n[[backends.api.tools]]\ntool = \"deploy\"\naction = \"deploy\"\n\
                workspace_id = \"prod\"\n";
    assert_error(text, 3, "deploy requires context.name");
    assert!(parse(&format!("{text}context.name = \"arguments:/name\"\n")).is_ok());
    assert_error(
        &text.replace("prod", "body:/name").replace("required_context", "#"),
        3,
        "use arguments: for a tool",
    );
}

#[test]
fn a_route_can_satisfy_the_conditions_of_its_action() {
    let text = "[actions.refund]\nfields = { amount = \"number\" }\n[[backends.api.tools]]\ntool = \"refund\"\naction = \"refund\"\n\
                workspace_id = \"shop\"\n";
    assert_error(text, 3, "refund requires context.amount");
    assert!(parse(&format!("{text}context.amount = \"arguments:/amount\"\n")).is_ok());
    let in_query = format!("{text}context.amount = \"query:amount\"\n");
    assert!(parse(&in_query).is_ok());
    assert_error(&in_query.replace("number", "boolean"), 3, "requires a boolean in context.amount");
}
