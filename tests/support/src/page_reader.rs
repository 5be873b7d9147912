//! Reads the inbox's pages without a browser, which is faster.

use reqwest::{Client, RequestBuilder, Response, StatusCode, header, redirect::Policy};
use serde_json::{Value, json};

use crate::oidc_inbox::OidcInbox;

/// Somebody who is signed in, without a browser.
pub struct Reader<'a> {
    site: &'a OidcInbox,
    pub client: Client,
    /// The cookie of the session.
    pub session: String,
    principal: String,
}

/// The value of a header.
pub fn text<'a>(response: &'a Response, name: &header::HeaderName) -> &'a str {
    response.headers()[name].to_str().unwrap()
}

/// The first cookie that a response sets.
pub fn cookie(response: &Response) -> String {
    let cookie = text(response, &header::SET_COOKIE);
    cookie.split(';').next().unwrap().to_owned()
}

pub fn client() -> Client {
    Client::builder().redirect(Policy::none()).no_proxy().build().unwrap()
}

impl<'a> Reader<'a> {
    /// Logs in at the provider, in these groups.
    pub async fn new(site: &'a OidcInbox, name: &str, groups: &[&str]) -> Self {
        Self::with_claims(site, name, &json!({ "groups": groups })).await
    }

    /// Logs in as `corp:NAME`, with these changes to the ID token.
    pub async fn with_claims(site: &'a OidcInbox, name: &str, claims: &Value) -> Self {
        let session = cookie(&Self::logs_in(site, name, claims).await);
        Self { site, client: client(), session, principal: format!("corp:{name}") }
    }

    /// Logs in without a role, which only works on the way to an approval's page.
    pub async fn without_role(site: &'a OidcInbox, name: &str, page: &str) -> Self {
        let login = format!("/login?next={page}");
        let session = cookie(&Self::logs_in_at(site, &login, name, &json!({ "groups": [] })).await);
        Self { site, client: client(), session, principal: format!("corp:{name}") }
    }

    /// Logs in with these claims. The response of the page to which the provider leads back.
    pub async fn logs_in(site: &OidcInbox, name: &str, claims: &Value) -> Response {
        Self::logs_in_at(site, "/login", name, claims).await
    }

    pub async fn logs_in_at(site: &OidcInbox, login: &str, name: &str, claims: &Value) -> Response {
        *site.provider.forged.lock() = claims.clone();
        let client = client();
        let see = async |url: &str, cookie: &str| {
            client.get(url).header(header::COOKIE, cookie).send().await.unwrap()
        };
        let started = see(&site.url(login), "").await;
        let provider = format!("{}&name={name}", text(&started, &header::LOCATION));
        let back = see(&provider, "").await;
        let finished = see(text(&back, &header::LOCATION), &cookie(&started)).await;
        match finished.headers().get(header::LOCATION).map(|it| it.to_str().unwrap()) {
            Some(path) if path.starts_with("/no-access") => {
                see(&site.url(path), &cookie(&finished)).await
            }
            Some(_) | None => finished,
        }
    }

    /// Sends a request with the session's cookie. A form gets the name that its page would have.
    pub async fn send(&self, request: RequestBuilder) -> (StatusCode, String) {
        let response = self.execute(request).await;
        (response.status(), response.text().await.unwrap())
    }

    /// Sends decisions, and returns the page to which they lead.
    pub async fn decide(&self, form: String) -> String {
        let response = self.execute(self.client.post(self.site.url("/decide")).body(form)).await;
        self.read(text(&response, &header::LOCATION)).await
    }

    pub async fn execute(&self, request: RequestBuilder) -> Response {
        let mut request = request.header(header::COOKIE, &self.session).build().unwrap();
        if let Some(body) = request.body_mut() {
            let form = str::from_utf8(body.as_bytes().unwrap()).unwrap();
            *body = format!("{form}&signed_in_as={}", self.principal).into();
        }
        self.client.execute(request).await.unwrap()
    }

    pub async fn download(&self, path: &str) -> Vec<u8> {
        let request = self.client.get(self.site.url(path)).header(header::COOKIE, &self.session);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        response.bytes().await.unwrap().into()
    }

    pub async fn read(&self, path: &str) -> String {
        let (status, page) = self.send(self.client.get(self.site.url(path))).await;
        assert_eq!(status, StatusCode::OK, "{page}");
        page
    }
}

/// Checks that a page shows some texts, in this order, and not others.
pub fn check(page: &str, shown: &[&str], hidden: &[&str]) {
    let mut rest = page;
    for text in shown {
        let (_, after) = rest.split_once(text).unwrap_or_else(|| panic!("{text}: {page}"));
        rest = after;
    }
    for text in hidden {
        assert!(!page.contains(text), "{text}: {page}");
    }
}
