//! The inbox: pages on which people read requests and decide them.
//!
//! The pages come from a listener of their own. They make the calls of the gRPC services with the
//! rights of the person who is signed in, so no rule has a second copy here. They work without
//! JavaScript, which only keeps them up to date.
//!
//! | module | content |
//! |---|---|
//! | [`auth`] | OpenID Connect login, sessions, host and CSRF checks, security headers |
//! | [`pages`] | the handlers of pages and forms |
//! | [`view`] | the parts that several pages show |
//! | [`lookup`] | reads approvals with the rights of the current user |
//! | [`form`] | parses forms and query strings |

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use approval_api::names::Principal;
use axum::{
    Router,
    http::header,
    response::IntoResponse,
    routing::{get, post},
};
use tokio::{net::TcpListener, sync::Semaphore};

use self::auth::login::LoginMethod;
use crate::{
    config::PublicUrl,
    rpc::ApprovalService,
    store::Store,
    transport::http_server::{self, HttpLimits},
};

pub mod auth;
mod form;
mod lookup;
mod pages;
mod view;

/// Most connections of browsers.
pub const MAX_CONNECTIONS: usize = 1_000;

/// Open pages keep a connection each. Behind a proxy, connections stay open between requests.
const LIMITS: HttpLimits = HttpLimits {
    connections: MAX_CONNECTIONS,
    max_connection_age: Duration::from_hours(1),
    header_timeout: Duration::from_secs(75),
    header_bytes: 16 * 1024,
    keep_alive: true,
};

/// Pages that are made at once. Each can hold a megabyte of contexts.
const MAX_CONCURRENT_RENDERS: usize = 8;

/// The settings of the page, and its listener.
pub struct Settings {
    pub listener: TcpListener,
    /// The page's address for browsers.
    pub public_url: PublicUrl,
    /// How people sign in.
    pub login: LoginMethod,
}

struct Inbox {
    service: Arc<ApprovalService>,
    public_url: PublicUrl,
    login: LoginMethod,
    /// Limits the pages that are made at once.
    pages: Semaphore,
    /// The open pages of each person that listen for changes.
    refresh_streams: Mutex<HashMap<Principal, Weak<Semaphore>>>,
    /// For the sessions. Requests without one must not delay readers.
    sessions: Store,
}

/// Answers browsers until it is dropped.
pub(crate) async fn serve(settings: Settings, service: Arc<ApprovalService>) {
    let Settings { listener, public_url, login } = settings;
    let sessions = service.store.with_own_share();
    let pages = Semaphore::new(MAX_CONCURRENT_RENDERS);
    let refresh_streams = Mutex::default();
    let inbox = Arc::new(Inbox { service, public_url, login, pages, refresh_streams, sessions });
    http_server::serve(listener, router(inbox), LIMITS).await;
}

fn router(inbox: Arc<Inbox>) -> Router {
    let pages = Router::new()
        .route("/", get(pages::pending_list::page))
        .route("/approvals/{id}", get(pages::approval::page))
        .route("/approvals/{id}/receipt", get(pages::receipt_download::download))
        .route("/review", get(pages::review::page))
        .route("/history", get(pages::history::page))
        .route("/stop", get(pages::stop::page))
        .route(pages::stop::CONFIRM_PATH, get(pages::stop::check_link));
    let others = Router::new()
        .route("/login", get(auth::login::start_login))
        .route("/callback", get(auth::login::callback))
        .route("/open", get(auth::login::open_link))
        .route("/terminal", get(auth::login::start_terminal_login))
        .route("/decide", post(pages::decide::decide))
        .route("/change", post(pages::decide::change))
        .route(pages::stop::CONFIRM_PATH, post(pages::stop::check))
        .route("/stop", post(pages::stop::stop))
        .route("/resume", post(pages::stop::resume))
        .route("/logout", post(auth::login::logout))
        .route("/token", post(auth::login::issue_terminal_token));
    let app = auth::request_checks::with_limits(pages, others, &inbox)
        .route("/changes", get(pages::refresh::stream))
        .route("/inbox.css", get(async || asset("text/css", include_str!("templates/inbox.css"))))
        .route(
            "/inbox.js",
            get(async || asset("text/javascript", include_str!("templates/inbox.js"))),
        )
        .route(
            "/icon.svg",
            get(async || asset("image/svg+xml", include_str!("templates/icon.svg"))),
        );
    auth::request_checks::with_security_checks(app, &inbox.public_url).with_state(inbox)
}

fn asset(kind: &'static str, text: &'static str) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, kind)], text)
}
