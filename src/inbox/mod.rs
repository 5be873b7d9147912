//! The inbox: pages on which people read requests and decide them.
//!
//! The pages come from a listener of their own. They make the calls of the gRPC services with the
//! rights of the person who is signed in, so no rule has a second copy here. They work without
//! JavaScript, which only keeps them up to date.
//!
//! | module | content |
//! |---|---|
//! | [`visitor`] | the session's cookie, and the person behind it |
//! | [`login`] | signing in and out, also for the terminal |
//! | [`provider`], [`tokens`] | OpenID Connect |
//! | [`pending_list`], [`approval`], [`review`], [`history`] | the pages |
//! | [`receipt_download`] | the receipt of an approval, as a file |
//! | [`decide`] | the forms that change something |
//! | [`change`] | revoke, lift a denial, report a result: when each is offered, its form, its call |
//! | [`again`] | forms that come back with what the person wrote |
//! | [`stop`] | the pages that stop everything, and let it go on |
//! | [`permitted`] | the actions that are open to a person, and the reason if there are none |
//! | [`card`] | an approval, as the pages show it |
//! | [`group`] | the requests of one requester for one action |
//! | [`fold`] | long values, folded |
//! | [`text`] | names and values of others, each with its own direction |
//! | [`refresh`] | tells open pages that something has changed |
//! | [`request_checks`] | refuses other hosts and forged forms, and sets the security headers |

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

use self::auth::login::Login;
use crate::{
    config::PublicUrl,
    rpc::ApprovalService,
    store::Store,
    transport::http_server::{self, Limits},
};

pub mod auth;
mod form;
mod lookup;
mod pages;
mod view;

/// Most connections of browsers.
pub const CONNECTIONS: usize = 1_000;

/// Open pages keep a connection each. Behind a proxy, connections stay open between requests.
const LIMITS: Limits = Limits {
    connections: CONNECTIONS,
    life: Duration::from_hours(1),
    header: Duration::from_secs(75),
    header_bytes: 16 * 1024,
    keep_alive: true,
};

/// Pages that are made at once. Each can hold a megabyte of contexts.
const PAGES: usize = 8;

/// The settings of the page, and its listener.
pub struct Settings {
    /// The listener.
    pub listener: TcpListener,
    /// The page's address for browsers.
    pub public_url: PublicUrl,
    /// How people sign in.
    pub login: Login,
}

/// The inbox.
struct Inbox {
    service: Arc<ApprovalService>,
    public_url: PublicUrl,
    login: Login,
    /// Limits the pages that are made at once.
    pages: Semaphore,
    /// The open pages of each person that listen for changes.
    listening: Mutex<HashMap<Principal, Weak<Semaphore>>>,
    /// For the sessions. Requests without one must not delay readers.
    sessions: Store,
}

/// Answers browsers until it is dropped.
pub(crate) async fn serve(settings: Settings, service: Arc<ApprovalService>) {
    let Settings { listener, public_url, login } = settings;
    let sessions = service.store.with_own_share();
    let pages = Semaphore::new(PAGES);
    let listening = Mutex::default();
    let inbox = Arc::new(Inbox { service, public_url, login, pages, listening, sessions });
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
        .route(pages::stop::CHECK, get(pages::stop::check_link));
    let others = Router::new()
        .route("/login", get(auth::login::begin))
        .route("/callback", get(auth::login::end))
        .route("/open", get(auth::login::open_link))
        .route("/terminal", get(auth::login::begin_terminal))
        .route("/decide", post(pages::decide::decide))
        .route("/change", post(pages::decide::change))
        .route(pages::stop::CHECK, post(pages::stop::check))
        .route("/stop", post(pages::stop::stop))
        .route("/resume", post(pages::stop::resume))
        .route("/logout", post(auth::login::logout))
        .route("/token", post(auth::login::end_terminal));
    let app = auth::request_checks::limited(pages, others, &inbox)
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
    auth::request_checks::protected(app, &inbox.public_url).with_state(inbox)
}

fn asset(kind: &'static str, text: &'static str) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, kind)], text)
}
