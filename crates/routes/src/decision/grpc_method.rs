//! The path of a gRPC call holds only names, which a path template would not keep.

use crate::{ParsedRequest, Route, read::field_names::is_name};

impl ParsedRequest<'_> {
    /// The path of a gRPC call, unless its route names it in full or it may hold a secret.
    pub(super) fn grpc_method_to_report(&self, route: Option<&Route>) -> Option<&str> {
        let is_named = route.is_some_and(|route| !route.request.path().contains('{'));
        if is_named || !self.request.is_grpc() {
            return None;
        }
        let path = self.request.target;
        let descriptors = self.policy.descriptors.as_ref();
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        let has_names = self.path.segments.is_some() && is_name(service) && is_name(method);
        (has_names || descriptors.is_some_and(|all| all.method(path).is_some())).then_some(path)
    }
}
