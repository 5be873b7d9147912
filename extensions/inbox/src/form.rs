//! The fields of a form or a query. A name can occur several times.

use std::convert::Infallible;

use approval_api::names::Namespace;
use approval_service::proto::links::NAMESPACE;
use axum::{
    extract::{FromRequest, FromRequestParts, Request},
    http::request::Parts,
    response::Response,
};

/// The size limit for a form. It covers a reason, and each request of a group's page twice: as
/// displayed and as selected.
pub(super) const MAX_FORM_BYTES: usize = 80 * 1024;

/// About twice as many as a group's page sends.
const MAX_FORM_FIELDS: usize = 1_000;

/// Whether a form has too many fields, or would be too large if a browser had encoded it. Either
/// would make the page that repeats the form many times as large as the request.
pub(super) fn exceeds_limits(body: &[u8]) -> bool {
    let fields = form_urlencoded::parse(body);
    if fields.count() > MAX_FORM_FIELDS {
        return true;
    }
    let encoded = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    encoded.len() > MAX_FORM_BYTES
}

/// The fields, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct FormFields(Vec<(String, String)>);

impl FormFields {
    /// Parses a form body (`application/x-www-form-urlencoded`).
    pub(super) fn parse(text: &[u8]) -> Self {
        Self(form_urlencoded::parse(text).into_owned().collect())
    }

    /// All names and values.
    pub(super) fn into_pairs(self) -> impl Iterator<Item = (String, String)> {
        self.0.into_iter()
    }

    /// The first value of a field, trimmed. Empty if it is missing.
    pub(super) fn get(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default().trim()
    }

    /// All values of a field.
    pub(super) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The namespace. A link to the default one does not name it.
    pub(super) fn namespace(&self) -> Result<Namespace, String> {
        match self.get(NAMESPACE) {
            "" => Ok(Namespace::default_namespace()),
            name => Namespace::parse(name).map_err(|error| error.to_string()),
        }
    }
}

/// The query of a page.
impl<S: Send + Sync> FromRequestParts<S> for FormFields {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default().as_bytes()))
    }
}

/// The fields of a posted form.
pub(super) struct PostedForm(pub(super) FormFields);

impl<S: Send + Sync> FromRequest<S> for PostedForm {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        use axum::{body::Bytes, response::IntoResponse};
        match Bytes::from_request(request, state).await {
            Ok(body) => Ok(Self(FormFields::parse(&body))),
            Err(rejection) => Err(rejection.into_response()),
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_service::proto::links::link;

    use super::*;

    #[test]
    fn links_include_only_non_default_namespaces() {
        let [usual, acme] = ["default", "acme"].map(|name| Namespace::parse(name).expect("a name"));
        assert_eq!(link("/", &usual, &[]), "/");
        assert_eq!(link("/", &acme, &[]), "/?namespace=acme");
        let query = link("/history", &acme, &[("state", "DENIED"), ("workspace", "a b&c")]);
        assert_eq!(query, "/history?namespace=acme&state=DENIED&workspace=a+b%26c");
        let fields = FormFields::parse(query.split_once('?').expect("a query").1.as_bytes());
        assert_eq!((fields.get("workspace"), fields.namespace()), ("a b&c", Ok(acme)));
    }
}
