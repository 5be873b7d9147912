use approval_core::traffic::{Count, FieldNames, Group, MAX_GROUPS, Tally, TrafficOutcome};
use approval_policy::{
    Policy,
    test_util::{POLICY, backend, decide, decide_with, enforcing, policy},
};
use approval_routes::{Treatment, decision::Routed};
use jiff::Timestamp;

use super::{
    advice::Advice,
    held::FIELD_WARNING,
    report::{Report, reports},
};

mod held;
mod websockets;

fn report(policy: &Policy, decided_by: &Policy, lines: &[&str]) -> Report {
    let mut tally = Tally::default();
    for line in lines {
        tally.add(decide(decided_by, line).group, once());
    }
    reports(policy, vec![(backend(policy), tally.into_counts())], &[]).remove(0)
}

fn once() -> Count {
    Count::once(Timestamp::UNIX_EPOCH, FieldNames::default())
}

fn toml(report: &Report) -> String {
    report.refusals.iter().map(|(.., advice)| advice.toml.as_str()).collect()
}

#[test]
fn slashes_in_the_last_field_do_not_escape_an_enforced_route() {
    let lines =
        ["feature/x", "feature%2Fx"].map(|name| format!("DELETE /api/repos/a/b/branches/{name}"));
    let observed = policy(POLICY);
    let pasted = toml(&report(&observed, &observed, &[&lines[0]]));
    for more in ["", &pasted] {
        let policy = policy(&(POLICY.replace("#branch", "enforce = true") + more));
        assert!(lines.iter().all(|line| !decide(&policy, line).decision.is_waived()), "{more}");
        assert!(decide(&policy, "GET /api/repos/a/b/branches/feature/x").decision.is_waived());
    }
}

#[test]
fn pasted_suggestions_allow_the_reads_and_hold_the_writes() {
    let lines = [
        "GET /sam/r1.git/info/refs?service=git-upload-pack",
        "HEAD /sam/r1.git/info/refs",
        "POST /sam/r1.git/git-upload-pack",
        "POST /kim/r1.git/git-upload-pack",
        "POST /api/repos/a/b/contents/docs/a.md",
        "POST /api/repos/a/b/contents/src/deep/b.rs",
        "GET /api/repos/a/b/branches/feature%2Fx",
        "DELETE /api/repos/a/b/branches/feature%2Fx",
        "DELETE /api/repos/a/b/labels/1",
        "PUT /files/50%25%20off/a%2Fb",
        "POST /api/repos/a/b",
        "POST /",
        "tool search",
        "tool Search",
    ];
    let empty = "[defaults]\nrequire_reason = true\n[backends.git]\nmode = \"observe\"\n";
    let top_level = "[actions.secret_write]\n[[backends.api.routes]]\nrequest = \"PUT /{workspace_id}\"\naction = \"secret_write\"\n";
    // Only a backend with `mcp.path` can have both routes and tools.
    let (requests, tools) = lines.split_at(lines.len() - 2);
    let cases = [(POLICY, &lines[..]), (empty, requests), (empty, tools), (top_level, requests)];

    for (text, lines) in cases {
        let before = policy(text);
        let pasted = policy(&format!("{text}{}", toml(&report(&before, &before, lines))));
        assert!(
            before.actions().iter().all(|(name, rule)| pasted.actions().get(name) == Some(rule))
        );

        for line in lines {
            let treatment = decide(&pasted, line).decision.to_treatment();
            let is_read = line.starts_with("GET") || line.starts_with("HEAD");
            match treatment {
                Treatment::Ungated => assert!(is_read, "{line}"),
                Treatment::Gated(_) => assert!(!is_read, "{line}"),
                Treatment::Refused(why) => panic!("{line}: {why:?}\n{text}"),
            }
        }

        assert_eq!(toml(&report(&pasted, &before, lines)), "", "nothing is suggested twice");
    }
}

#[test]
fn suggestion_for_a_longer_path_keeps_the_keys_of_its_route() {
    let policy = enforcing("#branch");
    let lines = ["POST /api/repos/a/b/contents/docs/a.md", "DELETE /api/repos/a/b/branches/c/d"];
    let suggested = toml(&report(&policy, &policy, &lines));
    for expected in [
        "request = \"POST /api/repos/{owner}/{repo}/contents/{file...}\"\naction = \"write\"\n",
        "context = { \"the file\" = \"{file}\" }\nredact = [\"query:Secret\"]\n",
        "{branch...}\"\naction = \"write\"\nworkspace_id = \"git\"\nenforce = true\n",
    ] {
        assert!(suggested.contains(expected), "{suggested}");
    }
}

#[test]
fn report_sorts_requests_into_its_sections() {
    let policy = policy(POLICY);
    let lines = [
        "DELETE //api/repos/a/b",
        "POST /api/repos/a/b",
        "DELETE /api/repos/a/b",
        "PATCH /api/repos/a/b",
        "PATCH /api/repos/a/c",
        "tool edit",
        "PUT /uploads2/photos/1.png",
        "GET /api/repos/a/b/branches/main",
    ];

    let report = report(&policy, &policy, &lines);

    let advice: Vec<&Advice> = report.refusals.iter().map(|(.., advice)| advice).collect();
    let [unlisted, ambiguous] = advice[..] else { panic!("{advice:?}") };
    assert!(unlisted.text.contains("Careful") && !unlisted.toml.contains("allow = true"));
    assert!(ambiguous.text.starts_with("No policy allows this") && ambiguous.toml.is_empty());

    let held: Vec<_> = report.actions.iter().map(|(name, count)| (&**name, count.held)).collect();
    assert_eq!(held, [("write", 3), ("delete_repo", 1)]);
    let writes: Vec<_> = report.wildcard_writes.iter().map(|(group, _)| &group.target).collect();
    assert_eq!(writes, ["/uploads2/photos/{id}"]);

    let unmatched = [
        "POST /api/repos/{owner}/{repo}/contents/{file}",
        "DELETE /api/repos/{owner}/{repo}/branches/{branch}",
        "tool drop_table",
    ];
    assert_eq!((report.requests, report.unmatched), (8, unmatched.map(String::from).to_vec()));
}

/// An observed route or tool, to append to the policy.
fn observed_table(list: &str, key: &str, value: &str) -> String {
    let gate = "action = \"write\"\nworkspace_id = \"git\"";
    format!("[[backends.git.{list}]]\n{key} = \"{value}\"\n{gate}\n")
}

/// The policy with its suggestions for one request.
fn with_suggestions(text: &str, line: &str) -> Policy {
    let before = policy(text);
    policy(&format!("{text}{}", toml(&report(&before, &before, &[line]))))
}

#[test]
fn pasted_suggestions_open_no_way_to_what_is_enforced() {
    let longer = "DELETE /api/repos/a/b/branches/feature/x";
    for (marker, seen, later) in [
        ("#delete", "DELETE /en/api/repos/A/B", "DELETE /en/api/repos/a/b"),
        ("#delete", "POST /api/repos/A/B", "POST /api/repos/a/b"),
        ("#branch", "OPTIONS /api/repos/A/B/branches/C/status", longer),
        ("#tool", "tool db.drop_table", "tool db.drop_table"),
    ] {
        let pasted = with_suggestions(&POLICY.replace(marker, "enforce = true"), seen);
        let routed = decide(&pasted, later);
        assert!(
            !routed.decision.is_waived() && routed.decision.to_treatment() != Treatment::Ungated,
            "{seen}"
        );
    }
}

#[test]
fn suggestions_allow_no_write_no_gated_read_and_not_every_path() {
    let allowed =
        |request: &str| format!("[[backends.git.routes]]\nrequest = \"{request}\"\nallow = true\n");
    let export = observed_table("routes", "request", "GET /admin/export/all");
    for (more, seen, later) in [
        (allowed("POST /render/{kind}"), "POST /render/a/b", "POST /render/a/b"),
        (allowed("GET /{user}"), "GET /sam/profile", "GET /admin/keys"),
        (export.clone(), "GET /en/admin/export/all", "GET /en/admin/export/all"),
        (export, "GET /admin/A%2FB", "GET /admin/export%2Fall"),
    ] {
        let pasted = with_suggestions(&format!("{POLICY}{more}"), seen);
        assert_ne!(decide(&pasted, later).decision.to_treatment(), Treatment::Ungated, "{seen}");
    }
}

#[test]
fn suggestion_for_a_longer_path_keeps_the_wait_of_its_route() {
    let line = "DELETE /api/repos/a/b/branches/c/d";
    let text = POLICY.replace("[backends.git]", "[backends.git]\nwait = \"45s\"");
    for (key, millis) in [("", 45_000), ("wait = \"0s\"", 0), ("wait = \"1500ms\"", 1_500)] {
        let pasted = with_suggestions(&text.replace("#branch", key), line);
        let Treatment::Gated(gated) = decide(&pasted, line).decision.to_treatment() else {
            panic!("{key}")
        };
        assert_eq!(gated.wait.within(None).as_millis(), millis, "{key}");
    }
}
