//! The inbox: pages on which people read requests and decide them.
//!
//! The pages are served by a separate listener. They call the API's handlers with typed values and
//! the permissions of the person who is signed in, so no rule is duplicated here. They work without
//! JavaScript, which only keeps them up to date and opens the passkey prompt.
//!
//! | module | content |
//! |---|---|
//! | [`auth`] | OpenID Connect and passkey login, sessions, host and CSRF checks, security headers |
//! | [`config`] | `[inbox]` in the configuration file |
//! | `pages` | the handlers of pages and forms |
//! | `view` | the parts that several pages show |
//! | `lookup` | reads approvals with the permissions of the current user |
//! | `search` | matches approvals against search words |
//! | `render_limits` | how many pages are built at once, and on which threads |
//! | `assets` | styles, scripts and icons |
//! | `form` | parses forms and query strings |

use std::{sync::Arc, time::Duration};

use approval_runtime::http_server::{self, HttpLimits};
use approval_service::{
    extension::{auth::SignIn, logins::Logins},
    rpc::ApprovalService,
    urls::PublicUrl,
};
use axum::{
    Router,
    middleware::from_fn_with_state,
    routing::{get, post},
};
use tokio::{net::TcpListener, sync::Semaphore};

pub use self::handler_pool::HandlerPool;
use self::{
    auth::{login::LoginMethod, passkeys::Passkeys},
    handler_pool::run_in_pool,
    person_limit::PersonLimit,
    render_limits::{RenderLimits, hold_permit},
};

mod assets;
pub mod auth;
pub mod config;
mod form;
mod handler_pool;
mod lookup;
mod pages;
mod pending;
mod person_limit;
mod render_limits;
mod search;
mod view;

pub const MAX_CONNECTIONS: usize = 1_000;

/// Open pages keep a connection each. Behind a proxy, connections stay open between requests.
const LIMITS: HttpLimits = HttpLimits {
    connections: MAX_CONNECTIONS,
    max_connection_age: Duration::from_hours(1),
    header_timeout: Duration::from_secs(75),
    header_bytes: 16 * 1024,
    keep_alive: true,
};

/// How many lists may be searches that read more than one batch of the history.
const MAX_LONG_SEARCHES: usize = 2;

/// The settings of the page, and its listener.
pub struct Settings {
    pub listener: TcpListener,
    /// The page's address for browsers.
    pub public_url: PublicUrl,
    /// How people sign in.
    pub login: LoginMethod,
    pub handler_pool: HandlerPool,
}

impl Settings {
    pub fn has_passkeys(&self) -> bool {
        matches!(self.login, LoginMethod::Passkeys(_))
    }
}

struct Inbox {
    service: Arc<ApprovalService>,
    sign_in: SignIn,
    public_url: PublicUrl,
    login: LoginMethod,
    render_limits: RenderLimits,
    long_searches: Semaphore,
    /// The open pages of each person that listen for changes.
    refresh_streams: PersonLimit,
    /// The running downloads of each person.
    exports: PersonLimit,
    logins: Logins,
}

impl Inbox {
    /// `None`: people sign in another way.
    fn passkeys(&self) -> Option<&Passkeys> {
        match &self.login {
            LoginMethod::Passkeys(passkeys) => Some(passkeys),
            LoginMethod::OidcProvider(_) | LoginMethod::OneTimeLink(_) => None,
        }
    }
}

/// Serves the inbox until it is dropped.
pub async fn serve(
    settings: Settings,
    service: Arc<ApprovalService>,
    sign_in: SignIn,
    logins: Logins,
) {
    let Settings { listener, public_url, login, handler_pool } = settings;
    let refresh_streams = PersonLimit::new(pages::refresh::MAX_STREAMS_PER_PERSON);
    let exports = PersonLimit::new(pages::export::MAX_EXPORTS_PER_PERSON);
    let inbox = Arc::new(Inbox {
        service,
        sign_in,
        public_url,
        login,
        render_limits: RenderLimits::new(),
        long_searches: Semaphore::new(MAX_LONG_SEARCHES),
        refresh_streams,
        exports,
        logins,
    });
    http_server::serve(listener, router(inbox, handler_pool), LIMITS).await;
}

fn router(inbox: Arc<Inbox>, handler_pool: HandlerPool) -> Router {
    let limits = &inbox.render_limits;
    let lists = Router::new()
        .route("/", get(pages::pending_list::page))
        .route("/approvals/{id}/receipt", get(pages::receipt_download::download))
        .route("/history", get(pages::history::page))
        .route("/history.csv", get(pages::export::download))
        .route("/insights", get(pages::insights::page))
        .route("/passkeys", get(pages::passkeys::list))
        .layer(from_fn_with_state(limits.lists.clone(), hold_permit));

    let requests = Router::new()
        .route("/approvals/{id}", get(pages::approval::page))
        .route("/review", get(pages::review::page))
        .layer(from_fn_with_state(limits.requests.clone(), hold_permit));

    let stops = Router::new()
        .route("/stop", get(pages::stop::page))
        .route(pages::stop::CONFIRM_PATH, get(pages::stop::check_link))
        .layer(from_fn_with_state(limits.stops.clone(), hold_permit));

    // Forms arrive slowly and logins wait for the provider, so these hold no permit.
    let others = Router::new()
        .route("/login", get(auth::login::start_login))
        .route("/callback", get(auth::login::callback))
        .route("/open", get(auth::login::open_link))
        .route("/terminal", get(auth::login::start_terminal_login))
        .route("/login", post(pages::passkeys::sign_in))
        .route("/invite/{id}", get(pages::passkeys::invitation))
        .route("/register", post(pages::passkeys::register))
        .route("/challenge/login", post(pages::passkeys::sign_in_challenge))
        .route("/challenge/register", post(pages::passkeys::registration_challenge))
        .route("/challenge/decide", post(pages::decide::challenge))
        .route("/challenge/{form}", post(pages::passkeys::confirmation_challenge))
        .route("/decide", post(pages::decide::decide))
        .route("/change", post(pages::decide::change))
        .route(pages::stop::CONFIRM_PATH, post(pages::stop::check))
        .route("/stop", post(pages::stop::stop))
        .route("/resume", post(pages::stop::resume))
        .route("/logout", post(auth::login::logout))
        .route("/token", post(auth::login::issue_terminal_token));

    let app = auth::request_checks::with_limits(lists.merge(requests).merge(stops).merge(others))
        .layer(from_fn_with_state(handler_pool, run_in_pool))
        .route("/changes", get(pages::refresh::stream))
        .route("/static/{hash}/{name}", get(assets::serve));
    auth::request_checks::with_security_checks(app, &inbox.public_url).with_state(inbox)
}
