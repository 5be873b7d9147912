//! Downloads the receipt of an approval or a budget use.

use std::sync::Arc;

use approval_core::error::Error;
use approval_engine::auth::{Scope, permissions::Rpc};
use approval_evidence::receipt::Receipt;
use approval_store::StoreError;
use axum::{
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use uuid::Uuid;

use crate::inbox::{Inbox, auth::session::CurrentUser, view::layout::Problem};

pub(in crate::inbox) async fn download(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Path(id): Path<String>,
) -> Result<Response, Problem> {
    let id = Uuid::try_parse(&id).map_err(|_| user.problem(&Error::ApprovalNotFound))?;
    let receipt = inbox.receipt(&user, id).await.map_err(|error| user.problem(&error))?;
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

impl Inbox {
    /// The receipt of an approval, if the person can see every workspace that it names.
    async fn receipt(&self, user: &CurrentUser, id: Uuid) -> Result<Option<Receipt>, Error> {
        let lister = user.caller.calling(Rpc::ListApprovals);
        // A use names no workspace but its own.
        if !self.service.has_visible_use(&lister, &user.namespace, id).await? {
            let (_, details) = self.read(user, id).await?;
            if !details.has_receipt {
                return Ok(None);
            }
        }
        let scope = lister.scope(&user.namespace).unwrap_or(Scope::Subtrees(Vec::new()));
        let store = self.service.store.for_reader(user.caller.principal());
        match store.trees(Some(&user.namespace)).await?.first() {
            Some(tree) => match store.receipt(tree, id, scope.roots()).await {
                Err(StoreError::NeedsNewerVersion { .. }) => Ok(None),
                receipt => Ok(receipt?),
            },
            None => Ok(None),
        }
    }
}
