//! The path of a gRPC call holds only names, which a path template would not keep.

use crate::{ParsedRequest, Route, read::field_names::is_name};

/// The path of a gRPC call. `None` if the route names the whole path, or if the path may hold a
/// secret.
pub(super) fn to_report<'a>(
    parsed: &'a ParsedRequest<'_>,
    route: Option<&Route>,
) -> Option<&'a str> {
    let is_named = route.is_some_and(|route| !route.request.path().contains('{'));
    if is_named || !parsed.request.is_grpc() {
        return None;
    }
    let path = parsed.request.target;
    let descriptors = parsed.policy.descriptors.as_ref();
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    let has_names = parsed.path.segments.is_some() && is_name(service) && is_name(method);
    (has_names || descriptors.is_some_and(|all| all.method(path).is_some())).then_some(path)
}
