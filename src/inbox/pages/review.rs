//! The summary page: several requests in full, and one decision for all of them.

use std::sync::Arc;

use approval_api::display::parameters::Change;
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use uuid::Uuid;

use crate::{
    inbox::{
        Inbox,
        auth::session::{Visitor, login_again_path},
        form::Fields,
        view::{
            buttons::Buttons,
            card::{Card, Details, MOST},
            layout::{Layout, Problem, redirect, show},
        },
    },
    proto::links::{link, page_of},
};

#[derive(Template)]
#[template(path = "review.html")]
struct Page {
    layout: Layout,
    /// The requests that the person can decide.
    open: Vec<(Card, Details)>,
    /// The others, which the decision leaves out.
    left_out: Vec<Card>,
    /// Whether the person must log in again first.
    must_log_in: bool,
    notice: String,
    login: String,
}

pub(in crate::inbox) async fn page(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    query: Fields,
) -> Result<Response, Problem> {
    let ids: Vec<Uuid> = query.all("approval").filter_map(|id| Uuid::try_parse(id).ok()).collect();
    let notice = match ids.len().saturating_sub(MOST) {
        0 => String::new(),
        rest => {
            format!("You can decide {MOST} requests at a time. Still on the list: {rest}.")
        }
    };
    several(&inbox, &visitor, &ids, notice).await
}

/// The page, with a notice if the form lacked something or selected too many.
pub(in crate::inbox) async fn several(
    inbox: &Inbox,
    visitor: &Visitor,
    ids: &[Uuid],
    notice: String,
) -> Result<Response, Problem> {
    let namespace = &visitor.namespace;
    let ids = &ids[..ids.len().min(MOST)];
    let this = page_of(namespace, ids);
    if ids.len() < 2 {
        return Ok(redirect(&if ids.is_empty() { link("/", namespace, &[]) } else { this }));
    }
    let (mut open, mut left_out) = (Vec::new(), Vec::new());
    for id in ids {
        let read = inbox.read(visitor, *id).await;
        let (card, details) = read.map_err(|error| visitor.problem(&error))?;
        match card.buttons.is_mine() {
            true => open.push((card, details)),
            false => left_out.push(card),
        }
    }
    let page = Page {
        layout: visitor.layout(format!("Decide {} requests together", open.len()), ""),
        must_log_in: open.iter().any(|(card, _)| card.buttons == Buttons::Login),
        open,
        left_out,
        notice,
        login: login_again_path(&this),
    };
    Ok(show(StatusCode::OK, &page))
}
