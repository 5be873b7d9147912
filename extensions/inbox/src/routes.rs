//! The tables of routes, and the middleware around them.

use std::sync::Arc;

use axum::{
    Router,
    middleware::from_fn_with_state,
    routing::{MethodRouter, get, post},
};

use crate::{
    Inbox,
    admission::{
        RouteKind::{self, Challenge, Form, Page, StopForm, StopPage, Stream},
        admit, count_response,
    },
    assets,
    auth::{callback, login, no_access, one_time_link, request_checks, terminal},
    handler_pool::run_in_pool,
    pages::{
        self,
        export::{self, Format},
        passkeys, stop,
    },
    view::layout::{unknown_path, wrong_method},
};

fn signed_in_routes() -> Vec<(RouteKind, &'static str, MethodRouter<Arc<Inbox>>)> {
    vec![
        (Page, "/", get(pages::pending_list::page)),
        (Page, "/approvals/{id}", get(pages::approval::page)),
        (Page, "/approvals/{id}/receipt", get(pages::receipt_download::download)),
        (Page, "/review", get(pages::review::page)),
        (Page, pages::outcome_link::PATH, get(pages::outcomes::page)),
        (Page, "/history", get(pages::history::page)),
        (Page, "/history.csv", export::route(Format::Csv)),
        (Page, "/history.json", export::route(Format::Json)),
        (Page, "/history.xlsx", export::route(Format::Workbook)),
        (Page, "/insights", get(pages::insights::page)),
        (Page, "/passkeys", get(passkeys::list)),
        (Stream, "/changes", get(pages::refresh::stream)),
        (Form, "/decide", post(pages::decide::decide)),
        (Form, "/change", post(pages::decide::change)),
        (Challenge, "/challenge/decide", post(pages::decide::challenge)),
        (Challenge, "/challenge/{form}", post(passkeys::confirmation_challenge)),
        (StopPage, "/stop", get(stop::choose::page)),
        (StopPage, stop::CONFIRM_PATH, get(stop::confirm::page)),
        (StopForm, "/stop", post(stop::confirm::stop)),
        (StopPage, "/stopped", get(stop::result::page)),
        (Page, stop::runs::PATH, get(stop::runs::page)),
        (StopPage, "/stops", get(stop::list::page)),
        (StopPage, stop::resume::PATH, get(stop::resume::page)),
        (StopForm, stop::resume::PATH, post(stop::resume::resume)),
    ]
}

/// The routes that need no session. Their handlers get no user, and so cannot read approvals.
fn anonymous_routes() -> Router<Arc<Inbox>> {
    Router::new()
        .route("/login", get(login::start_login).post(passkeys::sign_in))
        .route("/callback", get(callback::finish_login))
        .route(no_access::PATH, get(no_access::page))
        .route("/open", get(one_time_link::open))
        .route("/terminal", get(terminal::start_login))
        .route("/token", post(terminal::issue_token))
        .route("/logout", post(login::logout))
        .route("/invite/{id}", get(passkeys::invitation))
        .route("/register", post(passkeys::register))
        .route("/challenge/login", post(passkeys::sign_in_challenge))
        .route("/challenge/register", post(passkeys::registration_challenge))
}

/// The path of each route that needs a session, so that tests can check that they cover all.
pub fn signed_in_paths() -> Vec<&'static str> {
    signed_in_routes().into_iter().map(|(_, path, _)| path).collect()
}

pub(crate) fn router(inbox: Arc<Inbox>) -> Router {
    let mut app = anonymous_routes();
    for (kind, path, handler) in signed_in_routes() {
        let admission = from_fn_with_state((inbox.clone(), kind), admit);
        app = app.route(path, handler.route_layer(admission));
    }

    let app =
        app.fallback(async || unknown_path()).method_not_allowed_fallback(async || wrong_method());
    let app = request_checks::with_limits(app)
        .layer(from_fn_with_state(inbox.handler_pool.clone(), run_in_pool))
        .layer(from_fn_with_state(inbox.clone(), count_response))
        .route("/static/{hash}/{name}", get(assets::serve));
    request_checks::with_security_checks(app, &inbox.public_url).with_state(inbox)
}
