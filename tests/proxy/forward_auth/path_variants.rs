//! nginx and Caddy decode paths for their own routing, but must report them as they were sent.

use super::{DELETE, ForwardAuthApi, ProxyKind, with_each_proxy};

with_each_proxy!(
    escapes_pass_except_on_the_way_to_a_gated_route,
    two_headers_differ_from_one_with_a_comma,
    stop_refuses_a_path_variant_of_its_workspace,
);

async fn two_headers_differ_from_one_with_a_comma(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[]).await;
    let one = [("x-only", "a,b")];
    let two = [("x-only", "a"), ("x-only", "b")];
    api.approve(&proxy, DELETE, &one).await;
    assert_eq!(proxy.send(DELETE, &two, "").await.outcome(), "403 pending_approval");
    assert_eq!(proxy.send(DELETE, &one, "").await.status, 200);
}

async fn stop_refuses_a_path_variant_of_its_workspace(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[]).await;
    api.approve(&proxy, DELETE, &[]).await;
    api.alice.stop("w1", "").await.unwrap();
    assert_eq!(proxy.send("DELETE /workspaces/W1.json", &[], "").await.outcome(), "403 refused");
}

async fn escapes_pass_except_on_the_way_to_a_gated_route(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[]).await;
    api.approve(&proxy, DELETE, &[]).await;
    for line in [
        "DELETE /workspaces/w1%23x",
        "DELETE /workspaces/w1%25",
        "DELETE /workspaces/%25771",
        "DELETE /%2577orkspaces/w1",
        "GET /secrets/w1%23/x",
        "GET /%2573ecrets/w1",
    ] {
        assert_eq!(proxy.send(line, &[], "").await.status, 403, "{line}");
    }
    let ordinary = ["GET /files/50%25%20off.png", "GET /files/issue%237.txt"];
    for line in ordinary {
        assert_eq!(proxy.send(line, &[], "").await.status, 200, "{line}");
    }
    assert_eq!(api.backend.lines(), ordinary);
}
