use approval_core::traffic::{
    Count, FieldNames, Group, MAX_GROUPS, RefusalRule, Tally, TrafficOutcome,
};
use approval_routes::{HttpRequest, Treatment, field_names};
use jiff::Timestamp;

use crate::{
    file,
    test_util::{POLICY, backend, call, decide, decide_with, enforcing, policy},
};

mod websockets;

fn once() -> Count {
    Count::once(Timestamp::UNIX_EPOCH, FieldNames::default())
}

#[test]
fn observed_backend_takes_the_same_decision_and_waives_it() {
    let observed = policy(POLICY);
    let enforced = policy(&POLICY.replace("observe", "enforce"));

    assert_ne!(observed.digest(), enforced.digest());
    assert_ne!(observed.digest(), enforcing("#delete").digest());

    for (line, outcome) in [
        ("DELETE /api/repos/a/b", TrafficOutcome::WouldHold),
        ("DELETE //api/repos/a/b", TrafficOutcome::WouldRefuse),
        ("POST /other", TrafficOutcome::WouldRefuse),
        ("tool edit", TrafficOutcome::WouldHold),
        ("tool other", TrafficOutcome::WouldRefuse),
    ] {
        let waived = decide(&observed, line);
        let real = decide(&enforced, line);
        assert_eq!(waived.decision.to_treatment(), real.decision.to_treatment(), "{line}");
        assert_eq!(
            (waived.decision.is_waived(), real.decision.is_waived()),
            (true, false),
            "{line}"
        );
        assert_eq!(waived.group.outcome, outcome, "{line}");
    }
}

#[test]
fn only_readings_of_an_enforced_route_are_not_waived() {
    let policy = enforcing("#delete");

    for (line, is_waived) in [
        ("DELETE /api/repos/a/b", false),
        ("DELETE //api/repos/a/b", false),
        ("DELETE /api/x/../repos/a/b", false),
        ("DELETE /en/api/repos/a/b", false),
        ("DELETE /api/repos/a%2Fb", false),
        ("DELETE /api/repos/a/b%23/branches/c", false),
        ("POST /api/repos/a/b", false),
        ("GET /api/repos/a/b?_method=DELETE", false),
        ("PATCH /api/repos/a/b?_method=DELETE", false),
        ("DELETE /index.php?s=/api/repos/a/b", false),
        ("PATCH /api/repos/a/b", true),
        ("GET /api/repos/a/b", true),
        ("DELETE /api/repos/a/b/branches/c", true),
        ("DELETE /api/repos/a/b/labels/1", true),
        ("POST //other?_method=DELETE", false),
        ("POST //other", true),
        ("POST /other?_method=DELETE", true),
        ("tool other", true),
    ] {
        assert_eq!(decide(&policy, line).decision.is_waived(), is_waived, "{line}");
    }

    let form = ("content-type", "application/x-www-form-urlencoded");
    for (line, header, body, is_waived) in [
        ("GET /api/repos/a/b", ("x-http-method-override", "DELETE"), "", false),
        ("GET /other", ("x-http-method-override", "DELETE"), "", true),
        ("DELETE /other", ("x-original-url", "/api/repos/a/b"), "", false),
        ("MOVE /other", ("destination", "/api/repos/a/b"), "", false),
        ("PATCH /api/repos/a/b", form, "_method=DELETE", false),
        ("POST /mcp", ("content-type", "application/json"), "{", true),
    ] {
        let routed = decide_with(&policy, line, &[header], body);
        assert_eq!(routed.decision.is_waived(), is_waived, "{line} {header:?}");
    }
}

#[test]
fn only_readings_of_an_enforced_tool_are_not_waived() {
    let policy = enforcing("#tool");

    for (name, is_waived) in [
        ("drop_table", false),
        ("DROP_TABLE", false),
        ("drop-table ", false),
        ("db.drop_table", false),
        ("edit", true),
        ("other", true),
    ] {
        assert_eq!(
            decide(&policy, &format!("tool {name}")).decision.is_waived(),
            is_waived,
            "{name}"
        );
        for line in ["POST /mcp", "POST /other"] {
            let json = [("content-type", "application/json")];
            let routed = decide_with(&policy, line, &json, &call(name));
            assert_eq!(routed.decision.is_waived(), is_waived, "{line} {name}");
        }
    }

    let batch = format!("[{}]", call("drop_table"));
    for line in ["STDIO -", "POST /mcp", "POST //mcp", "PUT /other"] {
        assert!(!decide_with(&policy, line, &[], &batch).decision.is_waived(), "{line}");
    }
}

#[test]
fn enforce_needs_an_action_and_only_an_observed_backend_may_be_empty() {
    let errors = file::parse(&POLICY.replace("allow = true", "allow = true\nenforce = true"));
    assert!(errors.unwrap_err()[0].message.contains("needs an action"));
    assert!(file::parse("[backends.git]\nmode = \"observe\"\n").is_ok());
    assert!(file::parse("[backends.git]\nmode = \"enforce\"\n").is_err());
    assert!(file::parse(&POLICY.replace("observe", "audit")).is_err());
}

#[test]
fn group_keeps_words_and_names_but_no_values() {
    let policy = policy(POLICY);
    for (line, rule, target) in [
        ("POST /sam/r1.git/git-upload-pack", "unlisted_route", "/sam/{id}/git-upload-pack"),
        ("POST /v2/hooks/T0123/abcdefghijklmnopq", "unlisted_route", "/v2/hooks/{id}/{id}"),
        ("POST /uploads2/Sam/%22%0A", "ambiguous_path", "/uploads2/{id}/{id}"),
        ("POST //a/../b;key=1", "ambiguous_path", "//a/../{id}"),
        (
            "GET /api/repos/a/B/branches/c%2Fd",
            "encoded_path",
            "/api/repos/a/{id}/branches/{id}%2F{id}",
        ),
        ("PUT /uploads2/api/repos.x/a/b", "lookalike_path", "/uploads2/api/{id}/a/b"),
        ("PATCH /api/repos/a/b?_method=DELETE", "overriding_field", ""),
        ("tool Search", "unlisted_tool", "Search"),
        ("tool a\"\n[b]", "unlisted_tool", "(other)"),
    ] {
        let group = decide(&policy, line).group;
        assert_eq!((group.rule.map(RefusalRule::as_str), &*group.target), (Some(rule), target));
    }
    assert_eq!(decide(&policy, "G3T /").group.method, "(other)");
    assert!(decide(&policy, &format!("GET {}", "/word".repeat(60))).group.target.len() < 100);

    let headers = [("authorization", "secret"), (":path", "/secret"), ("x-4f9a77c1", "")];
    let target = "/?token=secret&page=1&page=2&averylongbaresecret&uploads";
    let names = field_names(&HttpRequest { target, headers: &headers, ..Default::default() });
    assert_eq!(names.headers, ["authorization"]);
    assert_eq!(names.query, ["page", "token", "uploads"]);
}

#[test]
fn invented_paths_leave_room_for_gated_routes_and_lose_no_request() {
    let policy = policy(POLICY);
    let mut tally = Tally::default();
    let junk = decide(&policy, "POST /junk").group;
    for number in 0..3_000 {
        tally.add(Group { target: format!("/{number}"), ..junk.clone() }, once());
    }
    let gated = decide(&policy, "DELETE /api/repos/a/b").group;
    tally.add(gated.clone(), once());
    for number in 0..3_000 {
        tally.add(Group { route: format!("/{number}"), ..gated.clone() }, once());
    }
    let counts = tally.into_counts();
    assert!(counts.len() <= MAX_GROUPS && counts.iter().any(|(group, _)| *group == gated));
    assert_eq!(counts.iter().map(|(_, count)| count.requests).sum::<u64>(), 6_001);
}

/// An observed route or tool, to append to the policy.
fn observed_table(list: &str, key: &str, value: &str) -> String {
    let gate = "action = \"write\"\nworkspace_id = \"git\"";
    format!("[[backends.git.{list}]]\n{key} = \"{value}\"\n{gate}\n")
}

#[test]
fn overridden_method_on_a_longer_path_is_not_waived() {
    let policy = enforcing("#branch");
    let path = "/api/repos/a/b/branches/feature/x";
    assert!(decide(&policy, &format!("POST {path}")).decision.is_waived());
    assert!(!decide(&policy, &format!("POST {path}?_method=DELETE")).decision.is_waived());
    assert!(!decide(&policy, &format!("DELETE /index.php?s={path}")).decision.is_waived());
    let header = [("x-http-method-override", "DELETE")];
    assert!(!decide_with(&policy, &format!("POST {path}"), &header, "").decision.is_waived());
}

#[test]
fn observed_wildcard_or_encoded_slash_hides_no_enforced_route() {
    for (request, hidden) in [
        ("DELETE /api/{rest...}", "DELETE /api/repos/a/b/branches/feature/x"),
        ("DELETE /api/{+name}", "DELETE /api/repos%2Fa%2Fb%2Fbranches%2Fc"),
    ] {
        let more = observed_table("routes", "request", request);
        let policy = policy(&(POLICY.replace("#branch", "enforce = true") + &more));
        assert!(!decide(&policy, hidden).decision.is_waived(), "{request}");
        assert!(decide(&policy, "DELETE /api/a%2Fb").decision.is_waived(), "{request}");
    }
}

#[test]
fn tool_patterns_hide_no_enforced_tool() {
    for enforced in ["drop_table", "drop_*"] {
        let text = POLICY.replace("#tool", "enforce = true").replace("drop_table", enforced);
        let policy = policy(&(text + &observed_table("tools", "tool", "*")));
        for (name, is_waived) in [("db.drop_table", false), ("drop-table", false), ("list", true)] {
            let routed = decide(&policy, &format!("tool {name}"));
            assert_eq!(routed.decision.is_waived(), is_waived, "{enforced} {name}");
        }
    }
}

#[test]
fn parts_of_query_values_are_not_kept_as_names() {
    let target = "/?password=first;second&bGonZyBiYXJlIHNlYw==";
    let names = field_names(&HttpRequest { target, ..Default::default() });
    assert_eq!(names.query, ["password"]);
}

#[test]
fn workspace_in_the_path_is_also_read_without_a_format_and_in_lower_case() {
    let from_path = policy(&POLICY.replace("\"git\"\n#delete", "\"{owner}/{repo}\""));
    for (policy, path, expected) in [
        (&from_path, "a/w1", ""),
        (&from_path, "a.b/w1.json", "a.b/w1"),
        (&from_path, "a/w1.x.json", "a/w1 a/w1.x"),
        (&from_path, "A/W1%20", "A/W1 a/w1 a/w1 "),
        (&policy(POLICY), "a/w1.json", ""),
    ] {
        let treatment =
            decide(policy, &format!("DELETE /api/repos/{path}")).decision.to_treatment();
        let Treatment::Gated(gated) = treatment else { panic!("{path} is not gated") };
        let others: Vec<&str> = gated.other_workspaces.iter().map(|one| one.as_str()).collect();
        assert_eq!(others.join(" "), expected, "{path}");
    }
}

#[test]
fn observed_route_below_a_prefix_hides_no_enforced_route() {
    for (request, line, is_waived) in [
        ("DELETE /en/api/repos/{a}/{b}", "DELETE /en/api/repos/a/b", false),
        ("DELETE /{locale}/api/repos/{a}/{b}", "DELETE /en/api/repos/a/b", false),
        ("GET /en/api/repos/{a}/{b}", "GET /en/api/repos/a/b", true),
        ("GET /api/repos/{a}/{b}", "GET /api/repos/a/b", true),
        ("DELETE /api/teams/{id}/repos/{a}/{b}", "DELETE /api/teams/1/repos/a/b", true),
    ] {
        let more = observed_table("routes", "request", request);
        let policy = policy(&(POLICY.replace("#delete", "enforce = true") + &more));
        assert_eq!(decide(&policy, line).decision.is_waived(), is_waived, "{request}");
    }
}

#[test]
fn warning_about_an_observed_backend_counts_its_enforced_routes() {
    assert!(backend(&policy(POLICY)).observed_warning().ends_with("without an approval"));
    assert!(backend(&enforcing("#delete")).observed_warning().ends_with("enforce = true (1)"));
}

#[test]
fn backend_has_a_workspace_only_if_all_its_gates_share_it() {
    assert_eq!(backend(&policy(POLICY)).only_workspace().unwrap().as_str(), "git");
    let mixed = POLICY.replacen(r#"workspace_id = "git""#, r#"workspace_id = "other""#, 1);
    assert_eq!(backend(&policy(&mixed)).only_workspace(), None);
}
