//! The `allow` routes that are offered for held requests.

use approval_api::names::Principal;

use super::*;

/// A backend as `approvalctl policy draft` writes it, with a gated and a refused route.
fn drafted() -> String {
    let route = |method| format!("[[backends.git.routes]]\nrequest = \"{method} /{{rest...}}\"\n");
    let mut text = "[backends.git]\nmode = \"observe\"\nwait = \"50s\"\n".to_owned();
    for method in ["GET", "OPTIONS"] {
        text += &format!("{}allow = true\n", route(method));
    }
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        let action = format!("git_{}", method.to_lowercase());
        text += &route(method);
        text += &format!("action = \"{action}\"\nworkspace_id = \"git\"\n[actions.{action}]\n");
    }
    text + "[[backends.git.routes]]\nrequest = \"POST /keys/{id}/sign\"\naction = \"git_post\"\n\
           workspace_id = \"git\"\n\
           [[backends.git.routes]]\nrequest = \"DELETE /audit/log\"\nrefuse = \"never\"\n"
}

/// The offered routes, without their comment signs.
fn offered(report: &Report) -> String {
    let lines = report.held.iter().flat_map(|(.., advice)| advice.toml.lines());
    lines.map(|line| format!("{}\n", line.strip_prefix("# ").unwrap())).collect()
}

#[test]
fn held_requests_are_listed_by_frequency_with_routes_that_allow_them() {
    let lines = ["PUT /v1/renew", "POST /Logs1/_search", "POST /Logs2/_search"];
    let before = policy(&drafted());
    let listed = report(&before, &before, &lines);
    let held: Vec<_> = listed.held.iter().map(|(one, n, _)| (&*one.target, n.requests)).collect();
    assert_eq!(held, [("/{id}/_search", 2), ("/v1/renew", 1)]);
    let after = policy(&(drafted() + &offered(&listed)));
    assert!(
        lines.iter().all(|line| decide(&after, line).decision.to_treatment() == Treatment::Ungated)
    );
    assert_ne!(
        decide(&after, "POST /Logs1/_delete_by_query").decision.to_treatment(),
        Treatment::Ungated
    );
    assert_eq!(offered(&report(&after, &before, &lines)), "", "nothing is offered twice");
}

#[test]
fn no_route_is_offered_that_may_allow_a_dangerous_request() {
    let json = "[[backends.git.routes]]\nrequest = \"PUT /notes/{id}.json\"\nallow = true\n";
    let policy = policy(&(drafted() + json));

    for line in [
        "DELETE /cache",
        "POST /cache/flushall",
        "POST /users/bulkdelete",
        "POST /logs/Doc1.json",
        "POST /logs/_delete_by_query",
        "POST /deleteUser/confirm",
        "POST /%64eleteUser/confirm",
        "POST /createUser/confirm",
        "POST /api/user.get/run",
        "POST /logs/Doc1",
        "POST /a%2Fb/search",
        "POST /",
        "POST /api/graphql",
        "POST /keys/K1/sign",
        "PUT /keys/K1/sign",
    ] {
        let report = report(&policy, &policy, &[line]);
        assert_eq!((report.held.len(), offered(&report)), (1, String::new()), "{line}");
    }
}

#[test]
fn no_field_is_offered_that_also_matches_a_dangerous_held_request() {
    let policy = policy(&drafted());
    for (other, is_offered) in [
        ("POST /jobs/purge/run", false),
        ("POST /jobs/sql/run", false),
        ("PUT /jobs/purge/run", true),
        ("POST /jobs/purge", true),
        ("POST /jobs/a%2Fb/run", true),
    ] {
        let offered = offered(&report(&policy, &policy, &["POST /jobs/J1/run", other]));
        assert_eq!(offered.contains("POST /jobs/{id1}/run"), is_offered, "{other}");
    }
}

#[test]
fn offered_field_has_a_warning_and_opens_no_gated_route() {
    let gate = "[[backends.git.routes]]\nrequest = \"POST /jobs/prod/run\"\n\
                action = \"git_post\"\nworkspace_id = \"git\"\n";
    let before = policy(&(drafted() + gate));
    let listed = report(&before, &before, &["POST /jobs/J1/run"]);
    assert_eq!(listed.held[0].2.text, FIELD_WARNING);
    let after = policy(&(drafted() + gate + &offered(&listed)));
    assert_eq!(decide(&after, "POST /jobs/J2/run").decision.to_treatment(), Treatment::Ungated);
    for name in ["prod", "PROD", "pr%6Fd", "prod.json", "prod%20", "prod;a", "a%2F..%2Fprod"] {
        let line = format!("POST /jobs/{name}/run");
        assert_ne!(decide(&after, &line).decision.to_treatment(), Treatment::Ungated, "{line}");
    }
}

#[test]
fn unlisted_write_with_a_field_is_only_suggested_as_gated() {
    let policy = policy(POLICY);
    for (line, is_offered) in [("POST /deleteUser/confirm", false), ("POST /users/confirm", true)] {
        let suggested = toml(&report(&policy, &policy, &[line]));
        assert_eq!(suggested.contains("allow = true"), is_offered, "{suggested}");
    }
}

#[test]
fn no_route_is_offered_on_a_path_that_the_policy_has_since_refused() {
    let before = policy(&drafted().replace("/audit/log", "/other"));
    let report = report(&policy(&drafted()), &before, &["POST /audit/log"]);
    assert_eq!(report.held[0].2, Advice::text("The policy names it."));
}

#[test]
fn no_route_is_offered_for_a_denied_request_or_a_query_that_chooses_the_operation() {
    let policy = policy(&drafted());
    let Routed { decision, group, .. } = decide(&policy, "POST /Pr1/merge");
    let Treatment::Gated(gated) = decision.to_treatment() else {
        panic!("not held");
    };
    let denied = [gated.operation(Principal::parse("tokens:proxy").unwrap(), None)];

    let is_offered = |counts, denied| {
        !offered(&reports(&policy, vec![(backend(&policy), counts)], denied).remove(0)).is_empty()
    };

    let held = (group.clone(), once());
    assert!(is_offered(vec![held.clone()], &[][..]));
    assert!(!is_offered(vec![held.clone()], &denied[..]));

    let retried = (Group { outcome: TrafficOutcome::Denied, ..group.clone() }, once());
    assert!(!is_offered(vec![held, retried], &[][..]));

    let names = FieldNames { query: vec!["Action".to_owned()], ..FieldNames::default() };
    assert!(!is_offered(vec![(group, Count { names, ..once() })], &[][..]));
}

#[test]
fn invented_paths_under_a_fallback_still_count_for_its_action() {
    let policy = policy(&drafted());
    let mut tally = Tally::default();
    let held = decide(&policy, "POST /junk").group;
    for number in 0..3_000 {
        tally.add(Group { target: format!("/{number}"), ..held.clone() }, once());
    }
    let counts = tally.into_counts();
    assert!(counts.len() <= MAX_GROUPS / 2 + 1);
    assert!(counts.iter().all(|(group, _)| group.action == "git_post"));
}

#[test]
fn read_with_a_body_is_offered_only_as_a_comment() {
    let policy =
        super::policy("[[backends.search.routes]]\nrequest = 'GET /{rest...}'\nallow = true\n");
    let mut tally = Tally::default();
    tally.add(decide_with(&policy, "GET /_search", &[], "{}").group, once());
    let report = reports(&policy, vec![(backend(&policy), tally.into_counts())], &[]).remove(0);
    assert!(toml(&report).contains("# request = \"GET /_search\""), "{report:?}");
}
