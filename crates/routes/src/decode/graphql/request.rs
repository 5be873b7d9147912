//! The parameters of a request, from a JSON body or a query string.

use std::collections::BTreeMap;

use approval_api::{digest::sha256_hex, json};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// A persisted query without its text. After exactly this message, Apollo Client and urql send
    /// the text.
    #[error("PersistedQueryNotFound")]
    BareHash,
    #[error("{0}")]
    Invalid(String),
}

impl From<&str> for RequestError {
    fn from(why: &str) -> Self {
        Self::Invalid(why.to_owned())
    }
}

/// A document with its inputs. It is deliberately not printable, because it can hold secrets.
pub struct Request {
    pub(super) document: String,
    pub(super) operation_name: Option<String>,
    /// Each value in compact JSON, with its numbers as they were written.
    pub(super) variables: BTreeMap<String, String>,
    /// The name and version that Apollo Client sends with every request.
    pub(super) client_library: Option<String>,
}

/// The only extensions whose meaning is known.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Extensions {
    persisted_query: Option<PersistedQuery>,
    client_library: Option<ClientLibrary>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct PersistedQuery {
    version: u8,
    sha256_hash: String,
    /// urql 6 adds it when it repeats a request with its text.
    #[serde(default, rename = "miss")]
    _miss: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientLibrary {
    name: String,
    version: String,
}

impl Request {
    /// Reads the body of a `POST`, as [`json::written`] returns it.
    pub(crate) fn from_json(body: &RawValue) -> Result<Self, RequestError> {
        let why = "the body must be one JSON object: send each operation of a batch by itself";
        let mut fields = json::members(body).ok_or(why)?;
        let document = take_parameter(&mut fields, "query");
        let name = take_parameter(&mut fields, "operationName");
        let variables = take_parameter(&mut fields, "variables");
        let extensions = take_parameter(&mut fields, "extensions");
        if !fields.is_empty() {
            return Err("the request has an unknown parameter: send only query, variables and \
                        operationName"
                .into());
        }

        if document.is_none()
            && extensions
                .and_then(json::members)
                .is_some_and(|all| all.contains_key("persistedQuery"))
        {
            return Err(RequestError::BareHash);
        }

        let why = "query is missing: send the document as a string, also with a persisted query";
        let document = document.and_then(json::text).ok_or(why)?;
        let name = name.map(|name| json::text(name).ok_or("operationName must be a string"));
        let variables =
            variables.map(|all| json::members(all).ok_or("variables must be an object"));
        let variables = variables.transpose()?.unwrap_or_default().into_iter();

        let why = "the request has unknown extensions: send none, or only a persisted query's hash";
        let extensions = extensions.map(|all| serde_json::from_str::<Extensions>(all.get()));
        let extensions = extensions.transpose().map_err(|_| why)?.unwrap_or_default();
        // A server may look up the hash, and ignore the text.
        if let Some(PersistedQuery { version, sha256_hash, _miss }) = extensions.persisted_query
            && (version != 1 || sha256_hash != sha256_hex(&document))
        {
            return Err("the persisted query does not match: send version 1 and the SHA-256 hash \
                        of query, or no hash"
                .into());
        }

        Ok(Self {
            document,
            operation_name: name.transpose()?.filter(|name| !name.is_empty()),
            variables: variables.map(|(name, value)| (name, json::compact(value))).collect(),
            client_library: extensions
                .client_library
                .map(|ClientLibrary { name, version }| format!("{name} {version}")),
        })
    }

    /// Reads the query string of a `GET`, without its `?`.
    pub(crate) fn from_query(
        query: &str,
        is_ignored: impl Fn(&str) -> bool,
    ) -> Result<Self, RequestError> {
        if query.contains([';', '#']) {
            return Err("servers disagree about ; and # in a URL: send %3B and %23".into());
        }

        let mut fields = Vec::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let value = match &*name {
                name if is_ignored(name) => continue,
                _ if value.contains(char::REPLACEMENT_CHARACTER) => {
                    return Err("the query string must be UTF-8".into());
                }
                "variables" | "extensions" if value.is_empty() => "null".to_owned(),
                "variables" | "extensions" => match json::written(value.as_bytes()) {
                    Ok(written) => written.get().to_owned(),
                    Err(_) => {
                        let why = format!("{name} must be JSON without duplicate fields");
                        return Err(RequestError::Invalid(why));
                    }
                },
                _ => Value::from(&*value).to_string(),
            };
            fields.push((name.into_owned(), value));
        }

        let object = json::object(fields.into_iter());
        let why = "the query string repeats a parameter, or is nested too deeply: send each once";
        Self::from_json(json::written(object.as_bytes()).map_err(|_| why)?)
    }
}

/// Removes a parameter. One that is `null` counts as absent.
fn take_parameter<'a>(
    fields: &mut BTreeMap<String, &'a RawValue>,
    name: &str,
) -> Option<&'a RawValue> {
    fields.remove(name).filter(|value| value.get() != "null")
}
