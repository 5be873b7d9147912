//! `GetStatus`.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::{names::Namespace, proto, selector::Selector};
use approval_core::{approval::stop::Stop, error::Error};
use approval_engine::auth::{Caller, ReadScope, permissions::Rpc};
use approval_policy::Binding;
use approval_store::{
    Store, WRITE_OUTAGE,
    approvals::listing::Selection,
    stops::list::{Reasons, StopSearch},
};

use super::{
    ApprovalService,
    scope::selection,
    stop::visibility::{StopVisibility, subtree_roots},
};
use crate::proto::{convert, fields::FieldParser};

/// `ListStops` has the others.
const MAX_STOPS: usize = 10;

/// How many stops are in memory during the search for those that concern the caller.
const STOPS_PER_READ: usize = 500;

impl ApprovalService {
    pub(super) async fn status(
        self: Arc<Self>,
        caller: Caller,
        request: proto::GetStatusRequest,
    ) -> Result<proto::GetStatusResponse, Error> {
        let namespace = FieldParser::run(|fields| fields.namespace(&request.namespace))?;
        let bindings = caller.bindings().filter(|binding| binding.namespaces.selects(&namespace));
        let roles: Vec<proto::RoleBinding> = bindings.map(role_binding).collect();
        let store = self.store.of(&caller);
        let mut status = proto::GetStatusResponse {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            inbox_url: self.inbox.as_ref().map(|url| url.join("/")).unwrap_or_default(),
            principal: caller.principal().to_string(),
            alias: caller.alias().as_ref().map(ToString::to_string).unwrap_or_default(),
            groups: caller.groups().iter().map(ToString::to_string).collect(),
            expire_time: caller.expires().map(convert::timestamp),
            warnings: [
                self.database_warnings(&caller),
                history_warnings(&store),
                warnings(&caller, &namespace),
            ]
            .concat(),
            roles,
            ..Default::default()
        };
        let read_scope = caller.calling(Rpc::WatchApprovals).read_scope(&namespace);
        if let Some(ReadScope { scope, requested_by, only_actions }) = read_scope {
            let workspaces = selection(&scope);
            let visible = (&workspaces, requested_by.as_ref());
            let (pending, _) = store.pending(&namespace, visible, &Selection::All).await?;
            let pending = store.with_actions(&namespace, pending, only_actions.as_ref()).await?;
            status.pending_count = pending.len().try_into().unwrap_or(i32::MAX);
            status.stops = self.stops_for(&caller, &namespace).await?;
            status.has_more_stops = status.stops.len() > MAX_STOPS;
            status.stops.truncate(MAX_STOPS);
        }
        caller.check_again()?;
        Ok(status)
    }

    /// Why requests and decisions fail although reads still work. It doesn't use the database.
    pub fn database_warnings(&self, caller: &Caller) -> Vec<String> {
        let mut warnings = Vec::new();
        if WRITE_OUTAGE.is_ongoing() {
            let warning = "the database has run out of disk space, so requests and decisions \
                           fail; ask the operator to free some. This warning ends with the next write";
            warnings.push(warning.to_owned());
        }
        if let Err(loss) = self.store.of(caller).check_nothing_is_lost() {
            warnings.push(loss.to_string());
        }
        warnings
    }

    /// The oldest stops that refuse the caller's requests, or that the caller may list. Returns at
    /// most one more than [`MAX_STOPS`].
    async fn stops_for(
        &self,
        caller: &Caller,
        namespace: &Namespace,
    ) -> Result<Vec<proto::Stop>, Error> {
        let reader = caller.scope_for(Rpc::ListStops, namespace);
        let requester = caller.scope_for(Rpc::RequireApproval, namespace);
        let roots = [subtree_roots(reader.as_ref()), subtree_roots(requester.as_ref())].concat();

        let store = self.store.of(caller);
        let search = StopSearch {
            namespace,
            roots: &roots,
            after: None,
            limit: MAX_STOPS + 1,
            page_size: STOPS_PER_READ,
            reasons: Reasons::Omitted,
        };
        let (found, paths) = store
            .find_stops(search, |page, paths| {
                let as_reader = StopVisibility::new(reader.as_ref(), paths);
                let as_requester = StopVisibility::new(requester.as_ref(), paths);
                page.retain(|stop| {
                    as_reader.overlaps(stop) || refuses(stop, caller, &as_requester)
                });
            })
            .await?;

        // Only these stops are read with their reasons.
        let ids: Vec<_> = found.iter().map(|stop| stop.id).collect();
        let stops = store.stops_by_id(namespace, &ids).await?;
        let as_requester = StopVisibility::new(requester.as_ref(), &paths);
        let as_reader = StopVisibility::new(reader.as_ref(), &paths);
        let as_reader = as_reader.with_unregistered(&store, namespace, &stops).await;

        let mut views = Vec::new();
        for stop in &stops {
            // A refused call reveals the principal and the reason too, but not the alias.
            if refuses(stop, caller, &as_requester) {
                let view = as_reader.view(stop).unwrap_or_else(|| proto::Stop {
                    stopped_by_alias: String::new(),
                    ..convert::stop(stop)
                });
                views.push(proto::Stop { reason: stop.reason.to_string(), ..view });
            } else {
                views.extend(as_reader.view(stop));
            }
        }
        Ok(views)
    }
}

/// Whether a stop refuses some of the caller's own requests.
fn refuses(stop: &Stop, caller: &Caller, as_requester: &StopVisibility) -> bool {
    as_requester.overlaps(stop) && stop.applies_to(&caller.actor(), None, caller.policy().people())
}

fn role_binding(binding: &Binding) -> proto::RoleBinding {
    proto::RoleBinding {
        role: binding.role.as_str().to_owned(),
        workspace_ids: names(&binding.workspaces),
        actions: if binding.role.has_actions() { names(&binding.actions) } else { Vec::new() },
    }
}

fn names(selector: &Selector<impl ToString>) -> Vec<String> {
    match selector {
        Selector::All => vec!["*".to_owned()],
        Selector::Some(names) => names.iter().map(ToString::to_string).collect(),
    }
}

/// The changes of history that the database hides, and that would so leave used approvals open.
fn history_warnings(store: &Store) -> Vec<String> {
    let undetectable = store.undetectable_history_changes();
    let remedy = "the operator must run `approval-authority migrate --new-history` after one";

    let mut warnings = Vec::new();
    if undetectable.failover {
        warnings.push(format!(
            "the database hides its timeline, so the server cannot detect a failover; {remedy}, \
             unless it was synchronous"
        ));
    }
    if undetectable.other_cluster {
        warnings.push(format!(
            "the database hides its system identifier, so the server may not detect a dump that \
             was restored into another cluster; {remedy}"
        ));
    }
    warnings
}

fn warnings(caller: &Caller, namespace: &Namespace) -> Vec<String> {
    let mut warnings = Vec::new();
    if !caller.bindings().any(|binding| binding.namespaces.selects(namespace)) {
        let others: BTreeSet<String> =
            caller.bindings().flat_map(|binding| names(&binding.namespaces)).collect();
        let others = Vec::from_iter(others).join(", ");
        warnings
            .push(format!("you have no role in the namespace {namespace}; use one of: {others}"));
    }
    if caller.policy().people().is_distrusted(caller.principal()) {
        let warning =
            "the policy distrusts you, so you cannot decide or stop; ask the policy's maintainer";
        warnings.push(warning.to_owned());
    }
    if caller.is_approver() {
        warnings.extend(caller.missing_name_warning());
    }
    warnings.extend(caller.missing_groups_reason().map(str::to_owned));
    warnings
}
