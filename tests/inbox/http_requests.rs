//! Proxied requests, as approvers see them.

use test_support::{
    backend::Backend,
    browser::{Browser, PHONE},
    oidc_inbox::OidcInbox,
    page_reader::check,
    raw_http::send,
    reverse_proxy::ReverseProxy,
};

const POLICY: &str = r#"
[actions.api_post]
title = "{request} on api in {workspace}"

[[backends.api.routes]]
request = "POST /jobs/{workspace_id}/scale"
action = "api_post"
reason = "header:x-reason"
"#;

#[tokio::test]
#[ignore = "needs Chromium"]
async fn http_request_is_shown_once_with_its_headers_and_body() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let backend = Backend::start().await;
    let proxy = ReverseProxy::start(site.process.address, backend.address).await;
    site.log_in(&mut phone, "alice", "/").await;

    let line = "POST /jobs/web/scale?region=eu&force=true";
    let headers = [("content-type", "application/json"), ("x-author", "sam"), ("x-reason", "idle")];

    for (headers, body, reasons) in
        [(&headers[..], r#"{"replicas":1}"#, 1), (&headers[..2], r#"{"replicas":0}"#, 0)]
    {
        let held = send(proxy.address, line, headers, body).await.id();
        phone.open(&site.url(&format!("/approvals/{held}"))).await;
        phone.picture("http-request").await;

        let text = phone.text().await;
        let shown = [line, "Headers", "x-author", "sam", "host", "Body", "replicas"];
        check(&text, &shown, &["request.method", "request.body"]);
        assert_eq!(text.matches("/jobs/web").count(), 1, "{text}");
        assert_eq!(text.contains("Not part of the approval: idle"), reasons == 1, "{text}");
        assert_eq!(phone.run("return await page.locator('.comment').count()").await, reasons);
    }

    phone.check().await;
}
