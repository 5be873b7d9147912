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
//! | `history_query` | the rows of the history and its exports |
//! | `search` | matches approvals against search words |
//! | `position` | the order of the pending requests |
//! | `sidebar` | the list beside a request |
//! | `routes` | the tables of routes |
//! | `admission` | the turns and limits of each person |
//! | `assets` | styles, scripts and icons |
//! | `compression` | compresses a request's large parameters |
//! | `form` | parses forms and query strings |

use std::sync::Arc;

use approval_runtime::{http_server, restart::restart_on_panic};
use approval_service::{
    extension::{auth::SignIn, logins::Logins},
    rpc::ApprovalService,
    transport::page_limits::PageLimits,
    urls::PublicUrl,
};
use tokio::net::TcpListener;

use self::{
    admission::HTTP_LIMITS,
    auth::{login::LoginMethod, one_time_link::OneTimeLink, passkeys::Passkeys},
};
pub use self::{handler_pool::HandlerPool, routes::signed_in_paths};

mod active_stops;
mod admission;
mod assets;
pub mod auth;
mod compression;
pub mod config;
mod form;
mod handler_pool;
mod history_query;
mod lookup;
mod pages;
mod pending;
mod position;
mod routes;
mod search;
mod sidebar;
mod view;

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
    slots: PageLimits,
    logins: Logins,
    handler_pool: HandlerPool,
}

impl Inbox {
    /// The passkey verifier. `None` if people sign in another way.
    fn passkeys(&self) -> Option<&Passkeys> {
        match &self.login {
            LoginMethod::Passkeys(passkeys) => Some(passkeys),
            LoginMethod::OidcProvider(_) | LoginMethod::OneTimeLink(_) => None,
        }
    }

    fn one_time_link(&self) -> Option<&OneTimeLink> {
        match &self.login {
            LoginMethod::OneTimeLink(link) => Some(link),
            LoginMethod::OidcProvider(_) | LoginMethod::Passkeys(_) => None,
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
    let slots = PageLimits::new(service.limiter(), HTTP_LIMITS.write_timeout);
    let inbox =
        Arc::new(Inbox { service, sign_in, public_url, login, slots, logins, handler_pool });

    let app = routes::router(inbox.clone());
    tokio::join!(
        http_server::serve(listener, app, HTTP_LIMITS),
        restart_on_panic("closing unread pages", || inbox.slots.close_overdue()),
        restart_on_panic("ending sessions", || inbox.end_sessions_on_reloads()),
    );
}
