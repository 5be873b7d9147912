//! The emergency stop, for somebody in a hurry.

use reqwest::StatusCode;
use test_support::{oidc_inbox::OidcInbox, page_reader::Reader};

mod history;
mod own_effect;
mod pages;
mod phone;
mod typed_names;

const SAM: &str = "sam@corp.example";

const ROLES: &str = r#"
[[bindings]]
role = "stopper"
groups = ["corp:on-call"]
workspaces = ["*"]

[[bindings]]
role = "stopper"
groups = ["corp:leads"]
workspaces = ["payments", "search"]

[[bindings]]
role = "admin"
groups = ["corp:admins"]
workspaces = ["*"]

[[bindings]]
role = "admin"
groups = ["corp:payments-admins"]
workspaces = ["payments"]

[[bindings]]
role = "viewer"
groups = ["corp:auditors"]
workspaces = ["*"]
"#;

/// An inbox with the roles above, and three teams.
async fn start() -> OidcInbox {
    let site = OidcInbox::with_policy(ROLES).await;
    let tree = [("payments", ""), ("payments-eu", "payments"), ("search", ""), ("legal", "")];
    site.process.caller("admin").await.put_tree(&tree).await;
    site
}

/// The workspace and the requester of each active stop, sorted.
async fn active_stops(site: &OidcInbox) -> Vec<(String, String)> {
    let stops = site.process.caller("alice").await.stops().await;
    let mut stops: Vec<_> =
        stops.into_iter().map(|stop| (stop.workspace_id, stop.requester)).collect();
    stops.sort();
    stops
}

/// Submits the form in a page's main part with its hidden fields, as a browser would.
async fn submit(
    site: &OidcInbox,
    person: &Reader<'_>,
    page: &str,
    reason: &str,
) -> (StatusCode, String) {
    let (_, main) = page.split_once("<main").unwrap();
    let (_, form) = main.split_once("method=\"post\" action=\"").expect(main);
    let (path, form) = form.split_once('"').unwrap();

    let mut fields = form_urlencoded::Serializer::new(String::new());
    for input in form.split("<input type=\"hidden\" name=\"").skip(1) {
        let (name, rest) = input.split_once("\" value=\"").unwrap();
        let (value, _) = rest.split_once('"').unwrap();
        // The reader adds this field itself.
        if name != "signed_in_as" {
            let value = value.replace("&#34;", "\"").replace("&#60;", "<").replace("&#62;", ">");
            fields.append_pair(name, &value);
        }
    }
    let body = fields.append_pair("reason", reason).finish();
    person.send(person.client.post(site.url(path)).body(body)).await
}

/// A page's text, without its markup.
fn text_of(page: &str) -> String {
    let parts = page.split('<').filter_map(|part| Some(part.split_once('>')?.1));
    let text = parts.collect::<String>().replace("&quot;", "\"").replace("&#39;", "'");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn heading(page: &str) -> String {
    let (_, rest) = page.split_once("<h1").expect(page);
    text_of(&format!("<h1{}", rest.split_once("</h1>").unwrap().0))
}
