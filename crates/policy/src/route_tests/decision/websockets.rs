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
fn websocket_needs_its_route_or_a_backend_that_enforces_nothing() {
    let observed = POLICY.to_owned() + SOCKETS;
    let enforced = observed.replace("observe", "enforce");
    let [route, tool] = ["#delete", "#tool"].map(|at| observed.replace(at, "enforce = true"));

    for (text, passes_all) in [(observed, true), (enforced, false), (route, false), (tool, false)] {
        let policy = policy(&text);
        let upgrade = |line, protocol, body| {
            decide_with(&policy, line, &[("upgrade", protocol)], body).decision.may_upgrade()
        };

        assert!(upgrade("GET /events/a", "WebSocket", ""));
        assert_eq!(upgrade("GET /other", "websocket", ""), passes_all);
        assert_eq!(upgrade("GET /events/%23a", "websocket", ""), passes_all);
        assert!(!upgrade("GET /events/a", "websocket", "x"));
        assert!(!upgrade("GET /events/a", "websocket, h2c", ""));
        assert!(!upgrade("HEAD /events/a", "websocket", ""));
        assert!(!upgrade("PUT /Uploads2/a", "websocket", ""));
        assert!(!decide(&policy, "GET /events/a").decision.may_upgrade());
    }
}

#[test]
fn only_an_allowed_get_route_can_pass_websockets() {
    for text in [
        POLICY.replace("#delete", "websocket = true"),
        POLICY.replace("#tool", "websocket = true"),
        POLICY.to_owned() + &SOCKETS.replace("GET /events", "POST /events"),
    ] {
        assert!(format!("{:?}", file::parse(&text).err()).contains("websocket"), "{text}");
    }
}

#[test]
fn only_a_handshake_without_a_websocket_route_is_counted_as_unlisted() {
    let policy = policy(&(POLICY.to_owned() + SOCKETS));
    let rule = |line| decide_with(&policy, line, &[("upgrade", "websocket")], "").group.rule;
    assert_eq!(rule("GET /events/a"), None);
    assert_eq!(rule("GET /other"), Some(RefusalRule::UnlistedWebsocket));
}
