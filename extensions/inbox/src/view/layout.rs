//! The common parts of the pages: the header with its links, and the page that explains a problem.

use std::sync::Arc;

use approval_api::{
    names::{Alias, Namespace},
    proto,
};
use approval_display as display;
use approval_service::{extension::auth::Caller, proto::links::link};
use askama::{Template, filters::HtmlSafeOutput};
use axum::{
    http::{StatusCode, header},
    response::{Html, IntoResponse, Redirect, Response},
};
use jiff::Timestamp;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use prost_types::Timestamp as ProtoTimestamp;

use super::{stops::Banner, text};

/// The header of a page.
#[derive(Default)]
pub(crate) struct Layout {
    /// The window's title.
    pub(crate) title: String,
    /// The person. Empty if nobody is signed in.
    pub(crate) who: String,
    /// The person's principal, which their forms send back.
    pub(crate) principal: String,
    /// The navigation links, and which of them is the current page.
    pub(crate) waiting: String,
    pub(crate) history: String,
    pub(crate) insights: String,
    pub(crate) current_path: &'static str,
    /// The page that stops everything. Empty if the person cannot.
    pub(crate) stop: String,
    /// Whether the person signed in with a passkey, and so has a list of them.
    pub(crate) has_passkeys: bool,
    pub(crate) banner: Banner,
    /// The backends whose requests pass without an approval.
    pub(crate) observed_backends: Vec<String>,
    /// The namespace, unless it is the default and the person has no other.
    pub(crate) namespace: String,
    pub(crate) has_several_namespaces: bool,
}

impl Layout {
    /// The header for a signed-in user. `current_path` is a path of the header, or empty.
    pub(crate) fn new(
        title: String,
        current_path: &'static str,
        who: &str,
        namespace: &Namespace,
        has_several_namespaces: bool,
    ) -> Self {
        let is_implied = *namespace == Namespace::default_namespace() && !has_several_namespaces;
        Self {
            title,
            who: who.to_owned(),
            principal: String::new(),
            waiting: link("/", namespace, &[]),
            history: link("/history", namespace, &[]),
            insights: link("/insights", namespace, &[]),
            current_path,
            stop: String::new(),
            has_passkeys: false,
            banner: Banner::default(),
            observed_backends: Vec::new(),
            has_several_namespaces,
            namespace: if is_implied { String::new() } else { namespace.to_string() },
        }
    }

    /// The header for a signed-in user who may not see any list.
    pub(crate) fn without_links(title: impl Into<String>, caller: &Caller) -> Self {
        let who = display_name(caller).to_owned();
        let principal = caller.principal().to_string();
        Self { title: title.into(), who, principal, ..Self::default() }
    }

    /// The header for a signed-out visitor.
    pub(crate) fn signed_out(title: impl Into<String>) -> Self {
        Self { title: title.into(), ..Self::default() }
    }
}

/// The name to display for a signed-in person.
pub(crate) fn display_name(caller: &Caller) -> &str {
    caller.alias().map_or_else(|| caller.principal().subject(), Alias::as_str)
}

/// A time in a page. Without scripts it is in UTC, and with them in the reader's time zone.
pub(crate) fn time_element(time: &ProtoTimestamp) -> HtmlSafeOutput<String> {
    let time = Timestamp::from_second(time.seconds).unwrap_or_default();
    let iso = time.strftime("%FT%TZ");
    let text = time.strftime("%-d %b %Y, %H:%M UTC");
    HtmlSafeOutput(format!("<time datetime=\"{iso}\">{text}</time>"))
}

/// A notice's sentence, with its time as it reads after "at". See also [`time_element`].
pub(crate) fn notice_html(notice: &proto::Notice) -> HtmlSafeOutput<String> {
    let Some((before, time, after)) = display::notices::split_at_time(notice) else {
        return text::with_options(&notice.message);
    };

    let time = Timestamp::from_second(time.seconds).unwrap_or_default();
    let iso = time.strftime("%FT%TZ");
    let words = time.strftime("%H:%M UTC on %-d %b %Y");
    let element = format!("<time datetime=\"{iso}\" class=\"in-sentence\">{words}</time>");
    HtmlSafeOutput(text::with_options(before).0 + &element + &text::sentence(after).0)
}

pub(crate) fn render(status: StatusCode, page: &impl Template) -> Response {
    match page.render() {
        Ok(html) => (status, Html(html)).into_response(),
        Err(error) => {
            tracing::error!(%error, "cannot make a page");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// An error page that explains why the requested page cannot be shown.
#[derive(Template)]
#[template(path = "problem.html", whitespace = "minimize")]
pub(crate) struct Problem {
    pub(crate) layout: Box<Layout>,
    pub(crate) status: StatusCode,
    pub(crate) text: String,
    /// The next step: a label and a link.
    pub(crate) next: (&'static str, String),
    /// Another step that may help.
    pub(crate) alternative: Option<(&'static str, String)>,
}

impl Problem {
    /// An error page for a signed-out visitor.
    pub(crate) fn new(status: StatusCode, title: &str, text: impl Into<String>) -> Self {
        let next = ("Sign in", "/login".to_owned());
        let layout = Box::new(Layout::signed_out(title));
        Self { layout, status, text: text.into(), next, alternative: None }
    }

    /// The response for a posted form, which is shown again below the error.
    pub(crate) fn with_form(self) -> Response {
        let mut response = render(self.status, &self);
        response.extensions_mut().insert(Retry(Arc::new(self)));
        response
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        match self.status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::UNAUTHORIZED => self.with_form(),
            status => render(status, &self),
        }
    }
}

/// The response for a path that has no route.
pub(crate) fn unknown_path() -> Problem {
    let text = "Check that you have the complete link.";
    let problem = Problem::new(StatusCode::NOT_FOUND, "Page not found", text);
    Problem { next: ("Back to inbox", "/".to_owned()), ..problem }
}

/// The response for a wrong method, which people get when they open the address of a form.
pub(crate) fn wrong_method() -> Problem {
    let text = "Opening this address changes nothing. Go back, and use the buttons on the page.";
    let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "This address has no page", text);
    Problem { next: ("Back to inbox", "/".to_owned()), ..problem }
}

/// Marks a response after which the same form may be resubmitted.
/// [`resubmit`](crate::pages::resubmit) shows the form.
#[derive(Clone)]
pub(crate) struct Retry(pub(crate) Arc<Problem>);

/// Redirects the browser to another page after a form. The browser fetches it with GET.
pub(crate) fn redirect(path: &str) -> Response {
    // A header takes only ASCII, and the page to return to after a login can be any text.
    Redirect::to(&utf8_percent_encode(path, CONTROLS).to_string()).into_response()
}

/// nginx answers 502 if the headers of a response exceed 4 KB, and our others take about 700 bytes.
const MAX_LOCATION_BYTES: usize = 3_000;

#[derive(Template)]
#[template(path = "forward.html", whitespace = "minimize")]
struct ForwardPage<'a> {
    path: &'a str,
}

/// A [`redirect`] to an address that may be too long for a header. That gets a page which at once
/// replaces itself, also in the browser's history and without a script.
pub(crate) fn redirect_to_long_path(path: &str) -> Response {
    if path.len() <= MAX_LOCATION_BYTES {
        return redirect(path);
    }
    render(StatusCode::OK, &ForwardPage { path })
}

pub(crate) fn redirect_with_cookies(path: &str, cookies: &[String]) -> Response {
    let mut response = redirect(path);
    add_cookies(&mut response, cookies);
    response
}

pub(crate) fn add_cookies(response: &mut Response, cookies: &[String]) {
    // Our cookies are plain ASCII.
    let cookies = cookies.iter().filter_map(|cookie| cookie.parse().ok());
    for cookie in cookies {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}
