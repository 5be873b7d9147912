//! The lookups of the pages, with the rights of the person.

use approval_api::{display, names::WorkspaceId};
use approval_core::{
    approval::{Approval, State},
    error::Error,
};
use uuid::Uuid;

use super::{
    Inbox,
    auth::session::Visitor,
    pages::stop,
    view::{
        buttons::Buttons,
        card::{Card, Details, summary},
        text,
    },
};
use crate::{
    auth::{Caller, Scope, permissions::Rpc},
    proto::links::link,
    rpc::read::Search,
    store::approvals::listing::Page,
};

/// Most other organisations that a page names.
const ELSEWHERE: usize = 20;

/// The part of a path whose names a person may know: the workspace itself, and what is above it in
/// their scope.
fn visible_part(path: &[WorkspaceId], scope: Option<Scope>) -> &[WorkspaceId] {
    match scope {
        Some(Scope::All) => path,
        Some(Scope::Subtrees(roots)) => {
            let highest = path.iter().rposition(|workspace| roots.contains(workspace));
            &path[..=highest.unwrap_or_default().min(path.len() - 1)]
        }
        None => &path[..1.min(path.len())],
    }
}

/// The page that stops the requester of an approval: the person or agent for whom it asked, or else
/// the principal. Who cannot do so everywhere does it in the approval's workspace.
fn stop_link(
    caller: &Caller,
    approval: &Approval,
    path: &[WorkspaceId],
) -> Option<(text::Html, String)> {
    let (namespace, operation) = (&approval.request.namespace, &approval.request.operation);
    let scope = caller.calling(Rpc::Stop).scope(namespace)?;
    let who = match &operation.on_behalf_of {
        Some(name) => name.as_str(),
        None => operation.requested_by.as_str(),
    };
    let mut fields = vec![("requester", who)];
    if scope != Scope::All {
        fields.push(("workspace", operation.workspace_id.as_str()));
    }
    let link = link(stop::CHECK, namespace, &fields);
    scope.covers(path).then(|| (text::sentence(&text::name(who)), link))
}

impl Inbox {
    /// A page of approvals, newest first.
    pub(super) async fn find(
        &self,
        visitor: &Visitor,
        search: Search,
        before: Option<Uuid>,
        size: usize,
    ) -> Result<Page, Error> {
        let caller = visitor.caller.calling(Rpc::ListApprovals);
        self.service.find(&caller, &visitor.namespace, search, before, size).await
    }

    /// An approval in full, and what the person can do with it.
    pub(super) async fn read(&self, visitor: &Visitor, id: Uuid) -> Result<(Card, Details), Error> {
        let namespace = &visitor.namespace;
        let caller = visitor.deciding_on(&[id]);
        let approval = self.service.visible(&caller, namespace, id).await?;
        let operation = &approval.request.operation;
        let workspace = operation.workspace_id.clone();
        let store = self.service.store.for_reader(&caller.principal);
        let path = store.path(namespace, &workspace).await?;
        let scope = caller.calling(Rpc::ListApprovals).scope(namespace);
        let sees_all = matches!(scope, Some(Scope::All));
        let seen = visible_part(&path, scope);
        let escalated_to = approval.status.escalated_to.as_ref();
        let verdicts = approval.status.verdicts.iter();
        let mut named = verdicts.flat_map(|verdict| &verdict.path).chain(escalated_to);
        let has_receipt =
            store.has_leaves() && (sees_all || named.all(|workspace| seen.contains(workspace)));
        let mut place = store.display_names(namespace, seen).await?;
        place.reverse();
        let earlier = self.last_approved_before(visitor, &approval).await?;
        let now = visitor.now;
        let buttons = Buttons::of(&caller, &approval, &path, now);
        let card = Card::new(&approval, buttons, &caller.policy, now);
        let earlier = earlier.as_ref();
        let mut details = Details::new(&approval, earlier, place, has_receipt, &caller.policy, now);
        details.seen = (!sees_all).then(|| seen.to_vec());
        details.stop = stop_link(&caller, &approval, &path);
        Ok((card, details))
    }

    /// The title and the state of an approval, if `on_behalf_of` is exactly the person's name. A
    /// mention is not enough: it can mean several people.
    pub(super) async fn state_for_its_user(
        &self,
        visitor: &Visitor,
        id: Uuid,
    ) -> Result<Option<(String, String)>, Error> {
        let Visitor { caller, namespace, .. } = visitor;
        let store = self.service.store.for_reader(&caller.principal);
        let approval = store.approval(namespace, id).await?;
        let is_for_them = |approval: &Approval| {
            let name = approval.request.operation.on_behalf_of.as_ref();
            name.is_some_and(|name| caller.policy.people().is_name_of(name, &caller.actor()))
        };
        let now = visitor.now;
        Ok(approval.filter(is_for_them).map(|approval| {
            let summary = summary(&approval, &caller.policy, now);
            let title = caller.policy.title_alone(&approval.request.operation);
            (title, display::state_alone(&summary, now))
        }))
    }

    /// The newest earlier request for the same workspace and action that was approved.
    async fn last_approved_before(
        &self,
        visitor: &Visitor,
        approval: &Approval,
    ) -> Result<Option<Approval>, Error> {
        let operation = &approval.request.operation;
        let search = Search {
            workspaces: vec![operation.workspace_id.clone()],
            states: vec![State::Approved, State::Consumed],
            actions: vec![operation.action.clone()],
            ..Search::default()
        };
        match self.find(visitor, search, Some(approval.id()), 1).await {
            Ok(found) => Ok(found.approvals.into_iter().next()),
            // A requester sees this approval alone.
            Err(Error::RoleMissing) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Other namespaces in which something is pending and the person has a role, with links to
    /// their lists.
    pub(super) async fn elsewhere(
        &self,
        visitor: &Visitor,
    ) -> Result<Vec<(String, String)>, Error> {
        let caller = visitor.caller.calling(Rpc::ListApprovals);
        if !caller.is_in_many_namespaces() {
            return Ok(Vec::new());
        }
        let store = self.service.store.for_reader(&caller.principal);
        let pending = store.namespaces_with_pending().await?;
        let others = pending
            .into_iter()
            .filter(|other| *other != visitor.namespace && caller.scope(other).is_some());
        Ok(others
            .take(ELSEWHERE)
            .map(|other| (other.to_string(), link("/", &other, &[])))
            .collect())
    }
}
