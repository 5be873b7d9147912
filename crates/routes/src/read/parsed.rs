//! The input of all later stages.

use super::{
    body::Body,
    form_fields::{Field, pairs},
    path::Path,
};
use crate::{HttpRequest, Route, Routes, Settings, Template};

/// A request, parsed for the rules.
pub(crate) struct ParsedRequest<'a> {
    pub(crate) policy: &'a Routes,
    pub(crate) settings: &'a Settings,
    /// The routes that a backend may match for the request, in the order in which they are tried.
    pub(crate) routes: Vec<&'a Route>,
    /// The gated and refused ones among them, and the paths of MCP and GraphQL.
    pub(crate) gates: Vec<&'a Template>,
    pub(crate) request: &'a HttpRequest<'a>,
    pub(crate) path: Path<'a>,
    pub(crate) query: Vec<Field>,
    pub(crate) destination: Option<Path<'a>>,
    pub(crate) body: Body<'a>,
    pub(crate) is_for_mcp: bool,
}

impl Routes {
    pub(crate) fn parse<'a>(
        &'a self,
        request: &'a HttpRequest<'a>,
        settings: &'a Settings,
    ) -> ParsedRequest<'a> {
        let mcp = &self.mcp_paths;
        let path = Path::read(request.path());
        let body = Body::read(request, settings.max_body_bytes, self.assume_json);
        let query = pairs(request.query().unwrap_or_default());
        let destination = request.destination();

        let routes = self
            .candidates([&path].into_iter().chain(&destination), query.iter().chain(&body.form));
        let gated = routes.iter().filter(|route| route.effect.is_guarded());
        let graphql = self.graphql.iter().flat_map(|graphql| &graphql.mounts);
        let gates = gated.map(|route| &route.request).chain(mcp).chain(graphql).collect();
        let is_for_mcp = path.readings().any(|path| mcp.iter().any(|mcp| mcp.matches(path)));

        ParsedRequest {
            policy: self,
            settings,
            routes,
            gates,
            request,
            path,
            query,
            destination,
            body,
            is_for_mcp,
        }
    }
}
