//! Fields from which some backends take another path or method than the request's own.

use super::{body::BodyKind, path::is_same, request::names_method};
use crate::{Cause, ParsedRequest, Refusal, Template};

/// The methods that a field can name instead of the request's own, besides those of gated routes.
const METHODS: [&str; 9] =
    ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "LINK", "UNLINK"];

impl ParsedRequest<'_> {
    /// Refuses a request that names a second path or method. Returns whether some backends find a
    /// gated path in it.
    pub(crate) fn check_fields(&self) -> Result<bool, Refusal> {
        self.check_fields_against(&self.gates)
    }

    pub(crate) fn check_fields_against(&self, gates: &[&Template]) -> Result<bool, Refusal> {
        let Self { policy, request, path, query, destination, body, .. } = self;
        let invalid =
            |why: String| Err(Refusal::new(Cause::OverridingField, why + " for some backends"));
        let fields = query.iter().chain(&body.form);
        // An ambiguous path has no segments, and could be any gated path.
        let mut is_on_gated_path = path.segments.is_none();
        for gate in gates {
            // As in `?/dbs/prod/drop` or `?route=/dbs/prod/drop`.
            let is_in_field = fields.clone().any(|(name, value)| {
                gate.may_match_field_text(name) || gate.may_match_field_text(value)
            });
            if destination.as_ref().is_some_and(|path| gate.is_in(path)) {
                return invalid(format!("the Destination header is the path of {gate}"));
            } else if is_in_field && gate.is_for(request.method) {
                return invalid(format!("a field is the path of {gate}"));
            }
            is_on_gated_path |= is_in_field || gate.is_in(path);
        }
        if !is_on_gated_path {
            return Ok(false);
        }
        // In JSON, `method` is often an ordinary field, for example of a webhook.
        let members = if request.is(&["POST"]) { body.members() } else { Vec::new() };
        let fields = fields.chain(members.iter().filter(|(name, _)| name != "method"));
        let methods = policy.index.gated_methods.iter().map(String::as_str).chain(METHODS);
        let is_other_method =
            |text| methods.clone().any(|one| is_same(one, text) && !request.is(&[one]));
        for (name, value) in fields.filter(|(name, _)| names_method(name)) {
            // Backends disagree about where a multipart value begins, so a name such as `_method`
            // is refused whatever its value.
            let is_multipart_override = body.kind == BodyKind::Multipart && name != "method";
            // The value can be a list.
            if is_multipart_override || value.split([',', '"']).map(str::trim).any(is_other_method)
            {
                return invalid(format!("{name:?} overrides the method"));
            }
        }
        Ok(true)
    }
}
