//! Proxies that do not send the body.

use super::*;

#[test]
fn proxy_must_send_or_drop_a_relevant_body() {
    let policy =
        with(&[allowing("POST /workspaces/{id}"), allowing("PUT /workspaces/{id}")].concat());
    let settings = Settings::default();

    // Whether the request is accepted if the backend gets the body, and if it gets none.
    for (line, headers, expected) in [
        ("DELETE /workspaces/w1", &[][..], [false, true]),
        ("POST /orgs/o/secrets", &[JSON], [false, false]),
        ("POST /mcp", &[JSON], [false, false]),
        ("POST /workspaces/w1", &[JSON], [false, true]),
        ("POST /workspaces/w1", &[], [false, true]),
        ("PUT /workspaces/w1", &[FORM], [false, true]),
        ("PUT /workspaces/w1", &[JSON], [true, true]),
        ("GET /workspaces/w1", &[], [true, true]),
        ("POST /open/x", &[FORM], [true, true]),
    ] {
        let (method, target) = line.split_once(' ').unwrap();
        let headers = &[headers, &[("content-length", "0")]].concat();
        let accepted = [BodySent::HeadersOnly, BodySent::NoBody].map(|sent| {
            let request = HttpRequest { method, target, headers, sent, ..HttpRequest::default() };
            match policy.routes().gating(&request, &settings).0 {
                Treatment::Ungated | Treatment::Gated(_) => true,
                Treatment::Refused(why) => {
                    assert!(format!("{why:?}").contains("Envoy and Traefik"), "{line}: {why:?}");
                    false
                }
            }
        });

        assert_eq!(accepted, expected, "{line} {headers:?}");
    }
}
