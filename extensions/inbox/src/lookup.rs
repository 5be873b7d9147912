//! The reads behind the pages, made with the current user's permissions. They take a turn if
//! the request has none, which is the case for the page in the response to a form.

use std::slice;

use approval_api::names::WorkspaceId;
use approval_core::{
    approval::{Approval, ApprovalView},
    error::Error,
};
use approval_service::{
    extension::{
        Cursor, Page,
        auth::{Caller, Rpc, Scope},
    },
    proto::links::link,
    rpc::read::ApprovalQuery,
};
use uuid::Uuid;

use super::{
    Inbox,
    auth::current_user::CurrentUser,
    pages::stop,
    pending::{MAX_PENDING, PendingRequests},
    position::sort_by_urgency,
    view::{
        approval::card::{Card, as_of},
        controls::buttons::Buttons,
        list::{flags::flag_outliers, row::Row},
        request::{
            approvers::Approvers, beneficiary::BeneficiaryView, details::FullRequest,
            overview::Overview, sent_back::SentBackRequests,
        },
        text,
    },
};

/// The maximum number of other namespaces that a page names.
pub(crate) const MAX_OTHER_NAMESPACES: usize = 100;

/// Links to the pages that stop an approval's principal, and the person or agent it acted for. An
/// approver who cannot stop them everywhere stops them in the approval's workspace.
fn stop_links(
    caller: &Caller,
    approval: &Approval,
    path: &[WorkspaceId],
) -> Vec<(text::Html, String)> {
    let namespace = &approval.request.namespace;
    let operation = &approval.request.operation;
    let scope = caller.scope_for(Rpc::Stop, namespace);
    let Some(scope) = scope.filter(|scope| scope.covers(path)) else { return Vec::new() };

    let principal = (text::name(operation.requested_by.subject()), operation.requested_by.as_str());
    let person = operation.on_behalf_of.as_ref().map(|name| {
        let label = if caller.is_named(Some(name)) {
            "your agents".to_owned()
        } else {
            text::name(name.as_str())
        };
        (label, name.as_str())
    });

    let mut links = Vec::new();
    for (label, requester) in [principal].into_iter().chain(person) {
        let mut fields = vec![("requester", requester)];
        if scope != Scope::All {
            fields.push(("workspace", operation.workspace_id.as_str()));
        }
        links.push((text::sentence(&label), link(stop::CONFIRM_PATH, namespace, &fields)));
    }
    links
}

impl Inbox {
    /// A page of approvals, newest first.
    pub(super) async fn find(
        &self,
        user: &CurrentUser,
        search: ApprovalQuery,
        before: Option<Uuid>,
        size: usize,
    ) -> Result<Page, Error> {
        user.begin_page(self).await;
        self.service.find(&user.caller, &user.namespace, search, before, size).await
    }

    /// The requests among the next [`MAX_PENDING`] that contain the words, and that `matches`
    /// selects. The store ends a page early if its requests are large, so this can take several.
    /// They share one turn, because otherwise every queued page could hold megabytes of results.
    pub(super) async fn find_pending(
        &self,
        user: &CurrentUser,
        search: ApprovalQuery,
        before: Option<Uuid>,
        words: &str,
        matches: impl Fn(&Approval) -> bool,
    ) -> Result<PendingRequests, Error> {
        let mut left = MAX_PENDING;
        let mut page = self.find(user, search.clone(), before, left).await?;
        let mut found = PendingRequests::new(Cursor::at_end(&user.namespace, &page.log).encode());
        loop {
            let count = page.approvals.len();
            left -= count;
            self.retain_matching(&user.caller, &user.namespace, &mut page.approvals, words).await?;
            found.add(page.approvals.into_iter().filter(|one| matches(one)), user.caller.policy());
            found.rest = page.rest;

            if found.rest.is_none() || left == 0 || count == 0 {
                return Ok(found);
            }
            page = self.find(user, search.clone(), found.rest, left).await?;
        }
    }

    /// The unexpired requests as rows, [most urgent first](sort_by_urgency). They are also compared
    /// with the `unlisted` pending requests, so that leaving those out removes no flag.
    pub(super) async fn pending_rows(
        &self,
        user: &CurrentUser,
        mut pending: Vec<ApprovalView>,
        mut unlisted: Vec<ApprovalView>,
    ) -> Result<Vec<Row>, Error> {
        let CurrentUser { caller, namespace, now, .. } = user;
        pending.retain(|one| !one.has_expired(*now));
        unlisted.retain(|one| !one.has_expired(*now));
        sort_by_urgency(&mut pending, caller);

        // Not `try_join!`, which would abandon a statement on its connection.
        let (reader, peers) = tokio::join!(
            self.service.reader_with_stops(caller, namespace, &pending),
            self.service.peers(caller, namespace, &pending, unlisted, *now),
        );
        let reader = reader?;
        let peers = peers?;
        // The caller's permissions may have changed during the slower read.
        caller.check_again()?;

        let mut rows = Row::list(&pending, &reader);
        flag_outliers(&mut rows, &peers);
        Ok(rows)
    }

    /// The rows of a list, in the same order.
    pub(super) async fn rows(
        &self,
        user: &CurrentUser,
        approvals: &[ApprovalView],
    ) -> Result<Vec<Row>, Error> {
        let reader =
            self.service.reader_with_stops(&user.caller, &user.namespace, approvals).await?;
        Ok(Row::list(approvals, &reader))
    }

    /// An approval in full, and what the person can do with it.
    pub(super) async fn read(&self, user: &CurrentUser, id: Uuid) -> Result<FullRequest, Error> {
        user.begin_page(self).await;

        let namespace = &user.namespace;
        let caller = user.deciding_on(&[id]);
        let approval = self.service.visible(&caller, namespace, id).await?;
        let reader = self.service.detailed_reader(&caller, &approval).await?;

        let path = reader.path(&approval);
        let can_list = caller.scope_for(Rpc::ListApprovals, namespace).is_some();
        let has_receipt = self.service.may_read_receipt(&reader, &approval).await?;
        let breadcrumbs = reader.breadcrumbs(&approval);
        let earlier = reader.compared().cloned();

        let description = caller.policy().describe(&approval.request.operation);
        let mut summary = as_of(reader.now(), reader.described(&approval, &description), &approval);
        // Only people sign in, so even a requester learns whom to ask.
        reader.add_possible_approvers(&mut summary, &approval);
        let buttons = Buttons::of(&reader, &approval, &summary);
        let needs_passkey = user.has_passkey() && buttons != buttons.after_login();
        let buttons = if needs_passkey { buttons.after_login() } else { buttons };
        let card = Card::new(&approval, &description, summary, buttons, &reader);
        let overview = Overview::new(&approval, &description, &card, &reader);

        let stops = match approval.erase_time {
            None => stop_links(&caller, &approval, path),
            Some(_) => Vec::new(),
        };
        Ok(FullRequest {
            approvers: Approvers::new(&approval, &card, &overview, &reader, can_list),
            sent_back: SentBackRequests::new(&approval, &reader),
            policy: caller.policy().clone(),
            card,
            overview,
            approval,
            earlier,
            breadcrumbs,
            has_receipt,
            stops,
            needs_passkey,
        })
    }

    /// A little about an approval, if `on_behalf_of` is exactly the person's name.
    pub(super) async fn read_as_beneficiary(
        &self,
        user: &CurrentUser,
        id: Uuid,
    ) -> Result<Option<BeneficiaryView>, Error> {
        let CurrentUser { caller, namespace, .. } = user;
        let Some(approval) = self.service.requested_for(caller, namespace, id).await? else {
            return Ok(None);
        };
        let reader = self.service.reader(caller, namespace, slice::from_ref(&approval)).await?;
        Ok(Some(BeneficiaryView::new(&approval, &reader)))
    }

    /// Other namespaces in which something is pending and the person has a role, with links to
    /// their lists. It returns more than [`MAX_OTHER_NAMESPACES`] if that many are not all.
    pub(super) async fn other_namespaces(
        &self,
        user: &CurrentUser,
    ) -> Result<Vec<(String, String)>, Error> {
        if !user.caller.has_role_outside(&user.namespace) {
            return Ok(Vec::new());
        }
        // The current namespace may be among them.
        let count = MAX_OTHER_NAMESPACES + 2;
        let pending = self.service.namespaces_with_pending(&user.caller, count).await?;
        let others = pending.into_iter().filter(|other| *other != user.namespace);
        Ok(others.map(|other| (other.to_string(), link("/", &other, &[]))).collect())
    }
}
