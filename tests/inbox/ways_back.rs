//! Late logins, odd links and failures lead to a page that says what to do.

use jiff::Timestamp;
use reqwest::{Response, StatusCode, header};
use test_support::{
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check, client, cookie, text},
};

async fn get(url: &str, cookie: &str) -> Response {
    client().get(url).header(header::COOKIE, cookie).send().await.unwrap()
}

/// Logs Alice in at the provider. Returns the address of the callback, and the login's cookie.
async fn until_callback(site: &OidcInbox, login: &str) -> (String, String) {
    let started = get(&site.url(login), "").await;
    let back = get(&format!("{}&name=alice", text(&started, &header::LOCATION)), "").await;
    (text(&back, &header::LOCATION).to_owned(), cookie(&started))
}

#[tokio::test]
async fn unknown_path_and_address_of_a_form_have_a_page() {
    let site = OidcInbox::new().await;

    for (path, status) in
        [("/nowhere", 404), ("/static/0/none.js", 404), ("/logout", 405), ("/decide", 405)]
    {
        let response = get(&site.url(path), "").await;

        assert_eq!(response.status(), status, "{path}");
        assert!(response.headers().contains_key(header::CONTENT_SECURITY_POLICY), "{path}");
        check(&response.text().await.unwrap(), &["<a href=\"/\">Back to inbox"], &[]);
    }
}

#[tokio::test]
async fn login_returns_to_a_link_that_is_not_ascii() {
    let site = OidcInbox::new().await;
    let login = "/login?next=/history%3Fq%3D%C3%A9";
    let (callback, pending) = until_callback(&site, login).await;

    let finished = get(&callback, &pending).await;
    let signed_in_already = get(&site.url(login), &cookie(&finished)).await;

    for response in [finished, signed_in_already] {
        assert_eq!(text(&response, &header::LOCATION), "/history?q=%C3%A9");
    }
}

#[tokio::test]
async fn late_login_starts_over_and_keeps_its_link() {
    let site = OidcInbox::new().await;
    let started = get(&site.url("/login"), "").await;
    check(text(&started, &header::SET_COOKIE), &["Max-Age=86400"], &[]);
    let (callback, pending) = until_callback(&site, "/login?next=/history").await;
    let mut parts: Vec<&str> = pending.split('.').collect();
    let eleven_minutes_ago = (Timestamp::now().as_second() - 11 * 60).to_string();
    parts[2] = &eleven_minutes_ago;

    let late = get(&callback, &parts.join(".")).await;

    assert_eq!(site.database.count("SELECT count(*) FROM approval_authority.sessions").await, 0);
    let (callback, pending) = until_callback(&site, text(&late, &header::LOCATION)).await;
    assert_eq!(text(&get(&callback, &pending).await, &header::LOCATION), "/history");
}

#[tokio::test]
async fn refusal_of_the_token_endpoint_is_shown_and_logged_with_its_description() {
    let mut site = OidcInbox::new().await;
    let (callback, pending) = until_callback(&site, "/login").await;
    *site.provider.next_failure.lock() = Some(("/token", StatusCode::BAD_REQUEST, "invalid_grant"));

    let page = get(&callback, &pending).await.text().await.unwrap();

    check(&page, &["Sign-in failed", "invalid_grant: Ask ", "the help desk"], &["<b>"]);
    site.process.logs("invalid_grant: Ask <b>the help desk").await;
}

#[tokio::test]
async fn session_makes_up_for_a_refused_login_of_the_page_but_not_of_a_terminal() {
    let site = OidcInbox::new().await;
    let (callback, pending) = until_callback(&site, "/login").await;
    let session = cookie(&get(&callback, &pending).await);
    let cancel = async |login: &str| {
        let (callback, pending) = until_callback(&site, login).await;
        let refusal = callback.replace("?code=", "?error=access_denied&unused=");
        get(&refusal, &format!("{session}; {pending}")).await
    };
    let terminal_login = format!("/terminal?port=9&challenge={}", "a".repeat(43));

    let of_page = cancel("/login?next=/history").await;
    let of_terminal = cancel(&terminal_login).await;

    assert_eq!(text(&of_page, &header::LOCATION), "/history");
    assert_eq!(of_terminal.status(), StatusCode::FORBIDDEN);
    let shown = ["Sign-in was refused", "access_denied", "still waiting", "/terminal?port=9"];
    check(&of_terminal.text().await.unwrap(), &shown, &[]);
}

#[tokio::test]
async fn failed_sign_out_says_that_the_person_is_still_signed_in() {
    let site = OidcInbox::new().await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    site.database.execute("ALTER TABLE approval_authority.sessions RENAME TO away").await;

    let (status, page) = alice.send(alice.client.post(site.url("/logout"))).await;

    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    check(&page, &["You are still signed in", "action=\"/logout\"", "Try again"], &[]);
}

#[tokio::test]
async fn link_to_outcomes_cannot_claim_a_decision() {
    let site = OidcInbox::new().await;
    let id = site.request("w1", "delete_workspace").await;
    site.process.caller("bob").await.approve(&id).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let page = alice.read(&format!("/decided?approval={id}")).await;

    check(&page, &["0 of 1 decisions recorded", "no decision on record"], &[]);
}
