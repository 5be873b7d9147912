//! Links to the pages of the inbox.

use approval_api::{names::Namespace, proto::Approval};
use uuid::Uuid;

/// The name of the field for the namespace.
pub const NAMESPACE: &str = "namespace";

/// The query fields that select one requester's requests.
pub const REQUESTER: &str = "requester";
pub const ON_BEHALF_OF: &str = "on_behalf_of";

/// A link within the page: a path, the namespace unless it is the default, and other fields.
pub fn link(path: &str, namespace: &Namespace, fields: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    if *namespace != Namespace::default_namespace() {
        query.append_pair(NAMESPACE, namespace.as_str());
    }
    query.extend_pairs(fields);
    match query.finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// The page about some approvals: one, or several to decide together.
pub fn page_of(namespace: &Namespace, ids: &[Uuid]) -> String {
    match ids {
        [id] => link(&format!("/approvals/{id}"), namespace, &[]),
        ids => {
            let ids: Vec<String> = ids.iter().map(Uuid::to_string).collect();
            let fields: Vec<(&str, &str)> =
                ids.iter().map(|id| ("approval", id.as_str())).collect();
            link("/review", namespace, &fields)
        }
    }
}

/// The page with the pending requests that share an approval's action and requester.
pub fn group_page(approval: &Approval, namespace: &Namespace) -> String {
    let Approval { action, requested_by, on_behalf_of, .. } = approval;
    let fields = [("action", &**action), (REQUESTER, requested_by), (ON_BEHALF_OF, on_behalf_of)];
    link("/", namespace, &fields)
}
