//! Headers and fields from which some backends take a second path or method.

use crate::{
    Cause, HttpRequest, ParsedRequest, Refusal, Template,
    read::{
        body::BodyKind,
        path::is_same,
        request::{GATE_HEADERS, is_cgi_alias, names_method},
    },
};

/// The methods that a field can name instead of the request's own, besides those of gated routes.
const METHODS: [&str; 9] =
    ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "LINK", "UNLINK"];

impl HttpRequest<'_> {
    /// Refuses a header that some backends interpret as another method, path or header.
    pub(crate) fn check_headers(&self) -> Result<(), Refusal> {
        // One buffer for all names, because this runs for each request.
        let mut letters = String::with_capacity(64);
        for &(name, value) in self.headers.iter().filter(|(name, _)| !name.starts_with(':')) {
            letters.clear();
            letters.extend(name.chars().filter(char::is_ascii_alphanumeric));
            let replaced = match value {
                _ if self.overrides_path(&letters, value) => "the path",
                _ if letters.contains("method") && names_method(name) && !self.is(&[value]) => {
                    "the method"
                }
                _ if GATE_HEADERS.iter().any(|own| is_cgi_alias(name, own)) => "another header",
                _ => continue,
            };
            let why = format!("{name:?} overrides {replaced} on some backends");
            return Err(Refusal::new(Cause::OverridingHeader, why));
        }
        Ok(())
    }
}

/// Refuses a request that names a second path or method. Returns whether some backends find a
/// gated path in it.
pub(crate) fn check_fields(parsed: &ParsedRequest<'_>) -> Result<bool, Refusal> {
    check_fields_against(parsed, &parsed.gates)
}

pub(crate) fn check_fields_against(
    parsed: &ParsedRequest<'_>,
    gates: &[&Template],
) -> Result<bool, Refusal> {
    let ParsedRequest { request, path, query, destination, body, .. } = parsed;
    let fields = query.iter().chain(&body.form);

    // An ambiguous path has no segments, and could be any gated path.
    let mut is_on_gated_path = path.segments.is_none();
    for gate in gates {
        // As in `?/dbs/prod/drop` or `?route=/dbs/prod/drop`.
        let is_in_field = fields.clone().any(|(name, value)| {
            gate.may_match_field_text(name) || gate.may_match_field_text(value)
        });
        if destination.as_ref().is_some_and(|path| gate.matches_leniently(path)) {
            return Err(overriding_field(format!("the Destination header is the path of {gate}")));
        } else if is_in_field && gate.is_for(request.method) {
            return Err(overriding_field(format!("a field is the path of {gate}")));
        }
        is_on_gated_path |= is_in_field || gate.matches_leniently(path);
    }

    if is_on_gated_path {
        check_method_fields(parsed)?;
    }
    Ok(is_on_gated_path)
}

/// Refuses a field such as `_method`, from which some backends take another method.
fn check_method_fields(parsed: &ParsedRequest<'_>) -> Result<(), Refusal> {
    let ParsedRequest { policy, request, query, body, .. } = parsed;
    // In JSON, `method` is often an ordinary field, for example of a webhook.
    let members = if request.is(&["POST"]) { body.members() } else { Vec::new() };
    let fields =
        query.iter().chain(&body.form).chain(members.iter().filter(|(name, _)| name != "method"));
    let methods = policy.index.gated_methods.iter().map(String::as_str).chain(METHODS);

    for (name, value) in fields.filter(|(name, _)| names_method(name)) {
        // Backends disagree about where a multipart value begins, so a name such as `_method`
        // is refused whatever its value.
        let is_multipart_override = body.kind == BodyKind::Multipart && name != "method";
        // The value can be a list.
        let has_other_method = value
            .split([',', '"'])
            .map(str::trim)
            .any(|text| methods.clone().any(|one| is_same(one, text) && !request.is(&[one])));
        if is_multipart_override || has_other_method {
            return Err(overriding_field(format!("{name:?} overrides the method")));
        }
    }
    Ok(())
}

fn overriding_field(why: String) -> Refusal {
    Refusal::new(Cause::OverridingField, why + " for some backends")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_replace_others_or_the_path_are_refused() {
        for (header, is_refused) in [
            (("x-original-url", "/y"), true),
            (("script_name", "/y"), true),
            (("x-original-uri", "/x?a=1"), false),
            (("x-forwarded-path", "/x"), false),
            (("x-envoy-original-path", "/y"), false),
            (("idempotency_key", "1"), true),
            (("x_approval_id", "1"), true),
            (("x-approval_id", "1"), true),
            (("idempotency.key", "1"), true),
            (("content_length", "1"), true),
            (("x-http-method", "MERGE"), true),
            (("x_team", "red"), false),
            ((":path", "/x"), false),
        ] {
            let headers = [header];
            let request =
                HttpRequest { target: "/x?a=1", headers: &headers, ..HttpRequest::default() };
            assert_eq!(request.check_headers().is_err(), is_refused, "{header:?}");
        }
    }
}
