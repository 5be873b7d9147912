//! The user who sent a request, as the proxy names them.

use std::collections::BTreeSet;

use approval_api::names::OnBehalfOf;
use approval_policy::proxy_config::UserSource;
use approval_routes::{HttpRequest, is_cgi_alias};
use approval_service::proto::envoy::AttributeContext;
use prost::Message;
use prost_types::{Struct, value::Kind};

/// Envoy's JWT verification filter.
const JWT_FILTER: &str = "envoy.filters.http.jwt_authn";

/// The error for a check without a user, if the configuration does not say where to find one.
pub(super) const NO_USER_SOURCE: &str =
    "the proxy names no user: set proxy.on_behalf_of in the authority's configuration";

/// The user. `None` if the proxy has one agent behind it. A request without an expected name is
/// refused: otherwise users could use each other's approvals.
pub(super) fn user(
    source: &UserSource,
    request: &HttpRequest<'_>,
    attributes: &AttributeContext,
) -> Result<Option<OnBehalfOf>, String> {
    let name = match source {
        UserSource::Unset => return Err(NO_USER_SOURCE.to_owned()),
        UserSource::Nobody => return Ok(None),
        UserSource::Certificate => {
            let peer = attributes.source.as_ref().ok_or("the proxy did not identify the sender")?;
            peer.principal.clone()
        }
        UserSource::Jwt(claim) => match <[String; 1]>::try_from(claims(claim, attributes)?) {
            Ok([name]) => name,
            Err(names) if names.is_empty() => {
                return Err(format!("the JWT's claim {claim} is missing or not a string"));
            }
            Err(_) => return Err(format!("two JWTs differ in their claim {claim}")),
        },
        UserSource::Header(name) => {
            if let Some((alias, _)) =
                request.headers.iter().find(|(one, _)| is_cgi_alias(one, name))
            {
                return Err(format!("some backends treat the header {alias} as {name}"));
            }
            let value = request.header(name);
            value.ok_or_else(|| format!("the header {name} is missing"))?.to_owned()
        }
    };
    OnBehalfOf::parse(name).map(Some).map_err(|why| format!("the user's name {why}"))
}

/// The user names to match against stops, for a request that skips the gate. Unlike `user`, this
/// validates nothing: there can be no name or several, and a name can be an empty string.
pub(super) fn names(
    source: &UserSource,
    request: &HttpRequest<'_>,
    attributes: &AttributeContext,
) -> Vec<String> {
    match source {
        UserSource::Unset | UserSource::Nobody => Vec::new(),
        UserSource::Certificate => {
            attributes.source.iter().map(|peer| peer.principal.clone()).collect()
        }
        UserSource::Jwt(claim) => claims(claim, attributes).unwrap_or_default(),
        UserSource::Header(name) => request.header(name).map(str::to_owned).into_iter().collect(),
    }
}

/// The distinct values of a claim in the payloads of all tokens that the proxy verified.
fn claims(claim: &str, attributes: &AttributeContext) -> Result<Vec<String>, String> {
    let metadata = attributes.metadata_context.as_ref();
    let payloads = metadata.and_then(|metadata| metadata.filter_metadata.get(JWT_FILTER));
    let payloads = payloads.ok_or("the proxy sent no JWT claims")?;
    let payloads = Struct::decode(payloads.as_encoded())
        .map_err(|_| "the proxy sent claims that cannot be decoded")?;
    let mut names = BTreeSet::new();
    for payload in payloads.fields.into_values() {
        let Some(Kind::StructValue(mut claims)) = payload.kind else { continue };
        if let Some(Kind::StringValue(name)) =
            claims.fields.remove(claim).and_then(|value| value.kind)
        {
            names.insert(name);
        }
    }
    Ok(names.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use approval_service::proto::envoy::{Metadata, Peer};
    use prost_types::Value;

    use super::*;

    fn text(text: &str) -> Value {
        Value { kind: Some(Kind::StringValue(text.to_owned())) }
    }

    fn object(fields: &[(&str, Value)]) -> Struct {
        Struct {
            fields: fields
                .iter()
                .map(|(name, value)| ((*name).to_owned(), value.clone()))
                .collect(),
        }
    }

    fn attributes(payloads: &[(&str, Value)]) -> AttributeContext {
        let filters = [(JWT_FILTER.to_owned(), object(payloads).into())].into();
        AttributeContext {
            source: Some(Peer { principal: "spiffe://example.org/sam".to_owned() }),
            metadata_context: Some(Metadata { filter_metadata: filters }),
            ..Default::default()
        }
    }

    fn name(source: &str, attributes: &AttributeContext) -> Result<String, String> {
        let source = UserSource::try_from(source.to_owned()).expect(source);
        let request = HttpRequest { headers: &[("x-user", "sam")], ..HttpRequest::default() };
        user(&source, &request, attributes)
            .map(|name| name.map_or_else(String::new, |name| name.to_string()))
    }

    #[test]
    fn lookalike_of_the_user_header_is_refused() {
        let headers = &[("x-user", "sam"), ("x_user", "kim")];
        let request = HttpRequest { headers, ..HttpRequest::default() };
        let source = UserSource::Header("x-user".to_owned());
        assert!(user(&source, &request, &AttributeContext::default()).is_err());
    }

    #[test]
    fn user_is_read_from_jwt_header_or_certificate() {
        let payload = |sub| Value { kind: Some(Kind::StructValue(object(&[("sub", text(sub))]))) };

        let one = attributes(&[("payload", payload("sam")), ("status", text("ok"))]);
        assert_eq!(name("jwt:sub", &one).as_deref(), Ok("sam"));
        assert_eq!(name("header:X-User", &one).as_deref(), Ok("sam"));
        assert_eq!(name("nobody", &one).as_deref(), Ok(""));
        assert_eq!(name("certificate", &one).as_deref(), Ok("spiffe://example.org/sam"));

        let two = attributes(&[("a", payload("sam")), ("b", payload("alex"))]);
        assert!(name("jwt:sub", &two).is_err(), "it could be either");
        for source in ["jwt:email", "header:x-other"] {
            assert!(name(source, &one).is_err(), "{source}");
        }

        for source in ["jwt:sub", "certificate"] {
            assert!(name(source, &AttributeContext::default()).is_err(), "{source}");
        }

        for source in ["", "jwt", "jwt:", "header:", "sub"] {
            assert!(UserSource::try_from(source.to_owned()).is_err(), "{source}");
        }
    }
}
