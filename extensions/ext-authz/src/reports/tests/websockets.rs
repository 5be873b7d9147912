use super::*;

const SOCKETS: &str = r#"
[[backends.git.routes]]
request = "GET /events/{+topic}"
allow = true
websocket = true

[[backends.git.routes]]
request = "GET /{rest...}"
allow = true
"#;

#[test]
fn report_names_websockets_until_a_route_passes_them() {
    let observed = policy(POLICY);
    let group = decide_with(&observed, "GET /events/a", &[("upgrade", "websocket")], "").group;
    assert_eq!(group.outcome, TrafficOutcome::WouldRefuse);
    for (policy, expected) in
        [(observed, "websocket = true"), (policy(&(POLICY.to_owned() + SOCKETS)), "now lists")]
    {
        let counts = vec![(group.clone(), once())];
        let report = reports(&policy, vec![(backend(&policy), counts)], &[]).remove(0);
        assert!(report.refusals[0].2.text.contains(expected), "{report:?}");
    }
}
