//! Only a request's own large parameters are compressed.

use std::io::read_to_string;

use flate2::read::GzDecoder;
use reqwest::{Response, header::CONTENT_ENCODING};
use serde_json::json;
use test_support::{
    fixture::Fixture,
    harness::{request, request_with},
    page_reader::check,
    requests::with_reason,
    site::{HOST, Site},
};

async fn get_with_gzip(site: &Site, path: &str) -> Response {
    let request = site.client.get(format!("http://{}{path}", site.address));
    let request = request.header("host", HOST).header("cookie", "__Host-session=alice");
    request.header("accept-encoding", "gzip").send().await.unwrap()
}

#[tokio::test]
async fn large_parameters_are_compressed_and_other_requests_are_not() {
    let fixture = Fixture::start_with(|server| server.inbox()).await;
    let site = Site::of(&fixture).await;
    let plan: String =
        (0..1_000).map(|line| format!("{line}: <!--parameters--> is updated in place\n")).collect();
    let call = request_with("w1", "delete_workspace", json!({ "plan": plan }));
    let large = fixture.backend.require_pending(call).await.id;
    let call = with_reason("the merger with Initech", request("w2", "secret_write"));
    let other = fixture.backend.require_pending(call).await.id;

    for path in
        [format!("/approvals/{large}"), format!("/review?approval={large}&approval={other}")]
    {
        let response = get_with_gzip(&site, &path).await;
        assert_eq!(response.headers()[CONTENT_ENCODING], "gzip", "{path}");
        let sent = response.bytes().await.unwrap();
        assert!(sent.len() < plan.len(), "{path} has {} bytes", sent.len());
        check(&String::from_utf8_lossy(&sent), &["the merger with Initech"], &[]);

        let decoded = read_to_string(GzDecoder::new(&sent[..])).unwrap();
        let plain = site.send("alice", &path, None).await.text().await.unwrap();
        for page in [decoded, plain] {
            check(&page, &["999: ", "</html>"], &["<!--"]);
        }
    }

    for path in ["/".to_owned(), "/history".to_owned(), format!("/approvals/{other}")] {
        let response = get_with_gzip(&site, &path).await.error_for_status().unwrap();
        assert!(!response.headers().contains_key(CONTENT_ENCODING), "{path}");
    }
}
