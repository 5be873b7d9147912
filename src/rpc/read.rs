//! `GetApproval`, `ListApprovals` and `GetPolicy`.

use std::{mem, sync::Arc};

use approval_api::{
    names::{Action, Namespace, OnBehalfOf, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{
        Approval, ApprovalView, Operation, State, category::Category, id_suffix::IdSuffix,
        people::filter::PersonFilter, period::Period,
    },
    error::Error,
};
use approval_engine::{
    auth::{Caller, permissions::Rpc},
    feed::cursor::Cursor,
};
use approval_policy::Binding;
use approval_store::approvals::listing::{BudgetUses, Filter, Page, Selection};
use jiff::Timestamp;
use prost::Message;
use tonic::Request;
use uuid::Uuid;

use super::{ApprovalService, reader::Reader};
use crate::{
    proto::{convert, fields::FieldParser, page_token::PageTokens, policy::describe_policy},
    transport::auth_layer::{self, AuthenticatedCall},
};

/// The maximum number of actions in a filter. Each is looked up in up to a thousand workspaces.
const MAX_FILTER_ACTIONS: usize = 50;

/// The largest page of a list, in bytes. Requesters control the size of an approval, and every
/// unread page takes memory.
const MAX_PAGE_BYTES: usize = 1024 * 1024;

/// `GetPolicy` needs no database, and so no deadline.
pub(super) fn get_policy(
    mut request: Request<proto::GetPolicyRequest>,
) -> Result<proto::GetPolicyResponse, Error> {
    let AuthenticatedCall { caller, slot } = auth_layer::authenticated(&mut request)?;
    slot.complete();
    let mut response = describe_policy(caller.policy());
    if caller.bindings().any(Binding::may_read_policy) {
        response.text = caller.policy().text().to_owned();
    }
    Ok(response)
}

impl ApprovalService {
    pub(super) async fn get(
        self: Arc<Self>,
        caller: Caller,
        request: proto::GetApprovalRequest,
    ) -> Result<proto::GetApprovalResponse, Error> {
        let (namespace, id) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.approval_id(&request.approval_id);
            Some((namespace?, id?))
        })?;
        let approval = self.visible(&caller, &namespace, id).await?;
        let reader = self.detailed_reader(&caller, &approval).await?;
        Ok(proto::GetApprovalResponse { approval: Some(reader.message(&approval)?) })
    }

    /// An approval whose `on_behalf_of` is exactly the caller's name, whatever their roles. A
    /// mention is not enough: it can mean several people.
    pub async fn requested_for(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<ApprovalView>, Error> {
        let approval = self.store.of(caller).approval(namespace, id).await?;
        Ok(approval.filter(|approval| {
            let name = approval.request.operation.on_behalf_of.as_ref();
            caller.is_named(name)
        }))
    }

    /// Reads the newest `size` open approvals with the workspace and action of `like`, and returns
    /// those that the caller requested.
    pub async fn own_open_approvals(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        like: &Operation,
        size: usize,
    ) -> Result<Vec<ApprovalView>, Error> {
        let filter = Filter {
            workspaces: Selection::These(vec![like.workspace_id.clone()]),
            states: vec![State::Pending, State::Approved],
            actions: vec![like.action.clone()],
            ..Filter::default()
        };
        let store = self.store.of(caller);
        let mut open = store.approvals(namespace, &filter, None, size).await?.approvals;
        open.retain(|approval| approval.request.operation.requested_by == *caller.principal());
        Ok(open)
    }

    /// The expiry time that an approval had while it was pending. The caller must have read the
    /// approval.
    pub async fn pending_expire_time(
        &self,
        caller: &Caller,
        approval: &Approval,
    ) -> Result<Timestamp, Error> {
        let request = &approval.request;
        let time =
            self.store.of(caller).pending_expire_time(&request.namespace, request.id).await?;
        Ok(time.unwrap_or(approval.status.expire_time))
    }

    /// At most `count` namespaces that have pending requests, and in which the caller may list
    /// approvals.
    pub async fn namespaces_with_pending(
        &self,
        caller: &Caller,
        count: usize,
    ) -> Result<Vec<Namespace>, Error> {
        let caller = caller.calling(Rpc::ListApprovals);
        let store = self.store.of(&caller);
        let mut pending = store.namespaces_with_pending(&caller.namespaces(), count).await?;
        pending.retain(|namespace| caller.scope(namespace).is_some());
        Ok(pending)
    }

    /// At most `size` approvals older than `before` that the caller may list, newest first.
    pub async fn find(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        search: ApprovalQuery,
        before: Option<Uuid>,
        size: usize,
    ) -> Result<Page, Error> {
        let ApprovalQuery {
            workspaces,
            include_descendants,
            states,
            category,
            actions,
            person,
            on_behalf_of,
            id_suffix,
            period,
            is_by_request_time,
            budget_uses,
        } = search;
        let scope = caller.scope_for(Rpc::ListApprovals, namespace).ok_or(Error::RoleMissing)?;
        let store = self.store.of(caller);

        let person = person.map(|text| PersonFilter::new(&text, caller.policy().people()));
        let addresses = person.as_ref().map(PersonFilter::addresses).unwrap_or_default();
        let alias_users = if addresses.is_empty() || budget_uses == BudgetUses::Excluded {
            Vec::new()
        } else {
            store.users_of_aliases(&addresses).await?
        };

        let filter = Filter {
            workspaces: Selection::of(&workspaces, include_descendants),
            visible_roots: scope.roots().map(<[WorkspaceId]>::to_vec),
            states,
            category,
            actions,
            person,
            alias_users,
            on_behalf_of,
            id_suffix,
            period,
            is_by_request_time,
            budget_uses,
        };
        let found = store.approvals(namespace, &filter, before, size).await?;
        caller.check_again()?;
        Ok(found)
    }

    pub(super) async fn list(
        self: Arc<Self>,
        caller: Caller,
        mut request: proto::ListApprovalsRequest,
    ) -> Result<proto::ListApprovalsResponse, Error> {
        let token = mem::take(&mut request.page_token);
        let size = mem::take(&mut request.page_size);
        let tokens = PageTokens::new(&request);

        let (namespace, search, before, size) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let workspaces = fields.workspace_filter(&request.workspace_ids);
            let states = fields.states(&request.states);
            let actions =
                fields.names_up_to(MAX_FILTER_ACTIONS, "actions", &request.actions, |name| {
                    Action::parse(name)
                });
            let person = fields.optional("person", &request.person, |name| OnBehalfOf::parse(name));
            let on_behalf_of = fields
                .optional("on_behalf_of", &request.on_behalf_of, |name| OnBehalfOf::parse(name));
            let id_suffix = fields.optional("id_suffix", &request.id_suffix, IdSuffix::parse);
            let period = fields.period(request.start_time, request.end_time);
            let budget_uses = match proto::BudgetUses::try_from(request.budget_uses) {
                Ok(proto::BudgetUses::Unspecified) => Ok(BudgetUses::Excluded),
                Ok(proto::BudgetUses::Included) => Ok(BudgetUses::Included),
                Ok(proto::BudgetUses::Only) => Ok(BudgetUses::Only),
                Err(_) => Err("is not a valid BudgetUses".to_owned()),
            };
            let budget_uses = fields.check("budget_uses", budget_uses);
            let size = fields.page_size(size);
            let before_id = fields.optional("before_id", &request.before_id, |id| {
                Uuid::try_parse(id).map_err(|_| "must be a UUID".to_owned())
            });
            let last = fields.page_token(&token, &tokens, |id| Uuid::from_slice(id).ok());

            let search = ApprovalQuery {
                workspaces: workspaces?,
                include_descendants: request.include_descendants,
                states: states?,
                actions: actions?,
                person: person?,
                on_behalf_of: on_behalf_of?,
                id_suffix: id_suffix?,
                period: period?,
                budget_uses: budget_uses?,
                ..ApprovalQuery::default()
            };
            // The previous page had the same `before_id`, so its last item is already older.
            let before = last?.or(before_id?);
            Some((namespace?, search, before, size?))
        })?;

        let found = self.find(&caller, &namespace, search, before, size).await?;
        let reader = self.reader(&caller, &namespace, &found.approvals).await?;

        let (response, rest) = list_response(&found, &reader)?;
        let next_page_token = rest.map(|id| tokens.encode(id.as_bytes())).unwrap_or_default();
        let watch_cursor = match before {
            None => Cursor::at_end(&namespace, &found.log).encode(),
            Some(_) => String::new(),
        };
        Ok(proto::ListApprovalsResponse { next_page_token, watch_cursor, ..response })
    }
}

/// Converts the newest rows of a page, up to `MAX_PAGE_BYTES`. Also returns the id below which the
/// list continues.
pub fn list_response(
    page: &Page,
    reader: &Reader<'_>,
) -> Result<(proto::ListApprovalsResponse, Option<Uuid>), Error> {
    let mut response = proto::ListApprovalsResponse {
        deleted_until_time: page.deleted_until.map(convert::timestamp),
        ..Default::default()
    };
    let mut approvals = page.approvals.iter().peekable();
    let mut uses = page.uses.iter().peekable();
    let mut bytes = 0;
    let mut last = None;

    let rest = loop {
        let next_use = uses.peek().map(|event| event.used.id);
        if let Some(approval) = approvals.next_if(|approval| Some(approval.id()) > next_use) {
            let message = reader.message(approval)?;
            bytes += message.encoded_len();
            if last.is_some() && bytes > MAX_PAGE_BYTES {
                break last;
            }
            response.approvals.push(message);
            last = Some(approval.id());
        } else if let Some(event) = uses.next() {
            let message = convert::budget_use(event, reader.caller().policy())?;
            bytes += message.encoded_len();
            if last.is_some() && bytes > MAX_PAGE_BYTES {
                break last;
            }
            response.budget_uses.push(message);
            last = next_use;
        } else {
            break page.rest;
        }
    };
    Ok((response, rest))
}

/// A caller's search. Empty lists match everything.
#[derive(Clone, Debug, Default)]
pub struct ApprovalQuery {
    pub workspaces: Vec<WorkspaceId>,
    /// Whether to include their descendants.
    pub include_descendants: bool,
    pub states: Vec<State>,
    /// Applies in addition to `states` and `budget_uses`.
    pub category: Option<Category>,
    pub actions: Vec<Action>,
    /// A substring of the name of a requester or approver.
    pub person: Option<OnBehalfOf>,
    /// An exact name.
    pub on_behalf_of: Option<OnBehalfOf>,
    pub id_suffix: Option<IdSuffix>,
    pub period: Period,
    /// Whether to leave out the approvals that only ran in the period, as statistics do.
    pub is_by_request_time: bool,
    pub budget_uses: BudgetUses,
}
