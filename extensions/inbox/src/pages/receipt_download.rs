//! Downloads the receipt of an approval or a budget use.

use std::sync::Arc;

use approval_core::error::Error;
use axum::{
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use uuid::Uuid;

use crate::{Inbox, auth::current_user::CurrentUser, view::layout::Problem};

pub(crate) async fn download(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Path(id): Path<String>,
) -> Result<Response, Problem> {
    let id = Uuid::try_parse(&id).map_err(|_| user.problem(&Error::ApprovalNotFound))?;
    let receipt = inbox.service.receipt(&user.caller, &user.namespace, id).await;
    let receipt = receipt.map_err(|error| user.problem(&error))?;
    let Some(receipt) = receipt else {
        let problem = user.problem(&Error::ApprovalNotFound);
        let title = "Receipt not available".to_owned();
        let text = "Its events are not signed yet, they are too old, they need a newer version of the server, or they name a workspace that you cannot see. New events are signed within two seconds.";
        let layout = Box::new(user.layout(title, ""));
        return Err(Problem {
            layout,
            status: StatusCode::NOT_FOUND,
            text: text.to_owned(),
            ..problem
        });
    };

    let text = receipt.text().map_err(|why| user.problem(&Error::internal(why)))?;
    let name = format!("attachment; filename=\"receipt-{id}.json\"");
    let headers =
        [(header::CONTENT_TYPE, "application/json"), (header::CONTENT_DISPOSITION, &name)];
    Ok((headers, text).into_response())
}
