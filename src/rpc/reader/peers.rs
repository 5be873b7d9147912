//! The requests to which a list compares its own, to find those that are unlike the rest.

use std::collections::HashSet;

use approval_api::{
    names::{Action, Namespace, Principal},
    proto,
};
use approval_core::{
    approval::{ApprovalView, Operation},
    error::Error,
};
use approval_display::summary::Summary;
use approval_engine::auth::Caller;
use jiff::{SignedDuration, Timestamp};

use crate::{proto::policy::presentation, rpc::ApprovalService};

/// How long an approved request is still compared.
const APPROVED_WINDOW: SignedDuration = SignedDuration::from_hours(1);

/// As many as one form can approve.
const MAX_APPROVED_PEERS: usize = 250;

impl ApprovalService {
    /// The outlines and parameters of the requests that have the requester and action of one of
    /// `listed`, but are not listed: those among `unlisted`, and those approved in the last hour.
    /// It has only what the caller may list.
    pub async fn peers(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        listed: &[ApprovalView],
        unlisted: Vec<ApprovalView>,
        now: Timestamp,
    ) -> Result<Vec<(proto::Approval, Summary)>, Error> {
        if listed.is_empty() {
            return Ok(Vec::new());
        }

        let like: Vec<&Operation> = listed.iter().map(|one| &one.request.operation).collect();
        let store = self.store.of(caller);
        let since = now - APPROVED_WINDOW;
        let mut peers =
            store.recently_approved(namespace, &like, since, MAX_APPROVED_PEERS).await?;
        // Otherwise a requester could make an odd request look usual, without any person's help.
        peers.retain(|one| !one.is_decided_by_reviewer());
        peers.extend(unlisted);

        // A request that was approved between the reads is in both.
        let mut seen: HashSet<_> = listed.iter().map(|one| one.id()).collect();
        let groups: HashSet<_> = like.iter().copied().map(group_of).collect();
        peers.retain(|one| {
            groups.contains(&group_of(&one.request.operation)) && seen.insert(one.id())
        });
        if peers.is_empty() {
            return Ok(Vec::new());
        }

        let reader = self.reader(caller, namespace, &peers).await?;
        let mut described = Vec::new();
        for peer in peers.iter().filter(|peer| reader.may_list(peer)) {
            let mut outline = reader.outline(peer);
            outline.reader_view.get_or_insert_default().workspace_display_name =
                reader.workspace_name(peer).to_owned();

            let operation = &peer.request.operation;
            let rule = presentation(&caller.policy().display_rule(operation));
            described.push((outline, Summary::new(&operation.context, &rule)));
        }
        Ok(described)
    }
}

fn group_of(operation: &Operation) -> (&Action, &Principal, Option<&str>) {
    let user = operation.on_behalf_of.as_ref().map(|name| name.as_str());
    (&operation.action, &operation.requested_by, user)
}
