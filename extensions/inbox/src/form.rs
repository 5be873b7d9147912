//! Parses forms and queries into structs.
//!
//! Each struct has `#[serde(default)]`, so a missing field is empty, and the handler can explain
//! what it needs. Unknown fields are ignored. Parsing fails only if a field that is not a `Vec`
//! occurs twice, because two readers could then disagree about its value.

use std::{borrow::Cow, ops::Deref};

use approval_api::names::Namespace;
use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, FromRequestParts, Request},
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Response},
};
use futures_util::StreamExt;
use serde::{Deserialize, de::DeserializeOwned};

use crate::view::layout::Problem;

/// The size limit for a form. It covers a reason, and each request of a group's page twice: as
/// displayed and as selected. `forms.js` fits their titles into the rest.
const MAX_FORM_BYTES: usize = 80 * 1024;

/// The maximum number of a form's fields: about twice as many as a group's page sends.
const MAX_FORM_FIELDS: usize = 1_000;

/// The field with the principal for whom a form's page was built: see `signed_in_field.html`.
pub(crate) const SIGNED_IN_FIELD: &str = "signed_in_as";

/// A field's value without surrounding white space, and with LF for each line break. Browsers count
/// a line break as one character for `maxlength`, but submit it as CR LF.
#[derive(Default, Deserialize)]
#[serde(from = "String")]
pub(crate) struct Trimmed(String);

impl Trimmed {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Trimmed {
    fn from(value: String) -> Self {
        Self(value.trim().replace("\r\n", "\n"))
    }
}

impl Deref for Trimmed {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The field `namespace`. Links and forms omit it for the default namespace.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct NamespaceField(Trimmed);

impl NamespaceField {
    pub(crate) fn parse(&self) -> Result<Namespace, String> {
        match self.0.as_str() {
            "" => Ok(Namespace::default_namespace()),
            name => Namespace::parse(name).map_err(|error| error.to_string()),
        }
    }
}

/// A form or a query as it was sent, for passkeys and for the pages that submit it again.
#[derive(Clone)]
pub(crate) struct RawFields(Bytes);

impl RawFields {
    /// Reads a posted form. Fails with 408 if it is cut off, and with 413 if it exceeds the limits.
    pub(crate) async fn read(body: Body) -> Result<Self, StatusCode> {
        let mut bytes = Vec::new();
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| StatusCode::REQUEST_TIMEOUT)?;
            if bytes.len() + chunk.len() > MAX_FORM_BYTES {
                return Err(StatusCode::PAYLOAD_TOO_LARGE);
            }
            bytes.extend_from_slice(&chunk);
        }

        let raw = Self(bytes.into());
        if raw.exceeds_limits() { Err(StatusCode::PAYLOAD_TOO_LARGE) } else { Ok(raw) }
    }

    /// Whether a form has too many fields, or would be too large if a browser had encoded it.
    /// Either would make the page that repeats the form many times as large as the request.
    fn exceeds_limits(&self) -> bool {
        let mut pairs = self.pairs();
        let encoded = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs.by_ref().take(MAX_FORM_FIELDS))
            .finish();
        let has_more_fields = pairs.next().is_some();
        has_more_fields || encoded.len() > MAX_FORM_BYTES
    }

    /// All names and values, in order and untrimmed.
    pub(crate) fn pairs(&self) -> form_urlencoded::Parse<'_> {
        form_urlencoded::parse(&self.0)
    }

    /// All values of one field, in order and untrimmed.
    pub(crate) fn values(&self, name: &str) -> Vec<Cow<'_, str>> {
        self.pairs().filter(|(key, _)| key == name).map(|(_, value)| value).collect()
    }

    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, DoubledField> {
        serde_html_form::from_bytes(&self.0).map_err(|_| DoubledField)
    }
}

/// Extracts the form that [`preserve_form`](crate::pages::resubmit::preserve_form) has read. A
/// route without that middleware gets no form, so it cannot bypass the limits.
impl<S: Send + Sync> FromRequest<S> for RawFields {
    type Rejection = Response;

    async fn from_request(mut request: Request, _: &S) -> Result<Self, Response> {
        let raw = request.extensions_mut().remove::<Self>();
        raw.ok_or_else(|| StatusCode::INTERNAL_SERVER_ERROR.into_response())
    }
}

/// A field that takes one value has several.
#[derive(Debug)]
pub(crate) struct DoubledField;

impl IntoResponse for DoubledField {
    fn into_response(self) -> Response {
        let text = "A field of this form or link occurs more than once. Nothing was changed.";
        let problem = Problem::new(StatusCode::BAD_REQUEST, "Invalid request", text);
        Problem { next: ("Back to inbox", "/".to_owned()), ..problem }.into_response()
    }
}

/// Extracts the query of a page.
pub(crate) struct Query<T> {
    pub(crate) query: T,
    pub(crate) raw: RawFields,
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let raw = RawFields(parts.uri.query().unwrap_or_default().to_owned().into());
        let query = raw.parse().map_err(DoubledField::into_response)?;
        Ok(Self { query, raw })
    }
}

/// Extracts a posted form.
pub(crate) struct Posted<T> {
    pub(crate) form: T,
    pub(crate) raw: RawFields,
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Posted<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let raw = RawFields::from_request(request, state).await?;
        let form = raw.parse().map_err(DoubledField::into_response)?;
        Ok(Self { form, raw })
    }
}

#[cfg(test)]
mod tests {
    use approval_service::proto::links::link;

    use super::*;

    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Example {
        namespace: NamespaceField,
        workspace: Trimmed,
        approval: Vec<String>,
    }

    fn parse(text: &str) -> Result<Example, DoubledField> {
        RawFields(text.to_owned().into()).parse()
    }

    #[tokio::test]
    async fn form_that_is_cut_off_is_not_called_too_large() {
        let chunks = [Ok("reason=a"), Err(std::io::Error::other("reset"))];
        let cut_off = Body::from_stream(futures_util::stream::iter(chunks));
        assert_eq!(RawFields::read(cut_off).await.err(), Some(StatusCode::REQUEST_TIMEOUT));
    }

    #[test]
    fn links_include_only_non_default_namespaces() {
        let acme = Namespace::parse("acme").unwrap();
        assert_eq!(link("/", &Namespace::default_namespace(), &[]), "/");
        assert_eq!(link("/", &acme, &[]), "/?namespace=acme");

        let url = link("/history", &acme, &[("state", "DENIED"), ("workspace", "a b&c")]);
        assert_eq!(url, "/history?namespace=acme&state=DENIED&workspace=a+b%26c");
        let query = parse(url.split_once('?').unwrap().1).unwrap();
        assert_eq!((query.workspace.as_str(), query.namespace.parse()), ("a b&c", Ok(acme)));
    }

    #[test]
    fn only_the_ends_of_a_value_are_trimmed() {
        let form = parse("workspace=%09+a+%0D%0Ab%C2%A0%0D%0A").unwrap();
        assert_eq!(form.workspace.as_str(), "a \nb");
    }

    #[test]
    fn missing_and_blank_fields_get_the_defaults() {
        for text in ["", "namespace&workspace=", "namespace=+&workspace=+", "other=1&other=2"] {
            let form = parse(text).unwrap();
            assert_eq!(form.namespace.parse(), Ok(Namespace::default_namespace()), "{text}");
            assert!(form.workspace.is_empty() && form.approval.is_empty(), "{text}");
        }
    }

    #[test]
    fn doubled_field_is_refused() {
        for text in ["workspace=a&workspace=a", "workspace=&%77orkspace=a", "namespace&namespace"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn list_has_exactly_the_raw_values_that_a_passkey_confirms() {
        let raw = RawFields("approval=+b&workspace=w&approval=&%61pproval=%FF".into());
        let expected = [" b", "", "\u{fffd}"];
        assert_eq!(raw.parse::<Example>().unwrap().approval, expected);
        assert_eq!(raw.values("approval"), expected);
    }
}
