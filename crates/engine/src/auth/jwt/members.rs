//! The JSON objects in a token.

use approval_api::json;
use approval_core::approval::people::ClaimedNames;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, error::Category};

use super::TokenError;

/// The claims that usually name a person. The first two are from OpenID Connect Core 1.0, section
/// 5.1, and Entra ID and AD FS send `upn`.
const NAME_CLAIMS: [&str; 3] = ["email", "preferred_username", "upn"];

/// The header or the claims of a token, or a userinfo response.
pub(super) struct JsonObject(Map<String, Value>);

impl JsonObject {
    /// Parses an object. The error does not include the input.
    pub(super) fn parse(json: &[u8]) -> Result<Self, String> {
        match json::parse(json) {
            Ok(Value::Object(members)) => Ok(Self(members)),
            Ok(_) => Err("not an object".to_owned()),
            Err(error) if error.classify() == Category::Data => Err("duplicate field".to_owned()),
            Err(_) => Err("not JSON".to_owned()),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, TokenError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        value.as_str().map(Some).ok_or_else(|| wrong_type(name, "text"))
    }

    /// A list of strings. Some issuers write a single-element list as a plain string.
    pub(super) fn texts(&self, name: &str) -> Result<Option<Vec<&str>>, TokenError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let texts = match value {
            Value::String(text) => Some(vec![text.as_str()]),
            Value::Array(list) => list.iter().map(Value::as_str).collect(),
            _ => None,
        };
        texts.map(Some).ok_or_else(|| wrong_type(name, "a list of strings"))
    }

    /// A Unix time in seconds, shifted by a duration.
    pub(super) fn time(
        &self,
        name: &str,
        by: SignedDuration,
    ) -> Result<Option<Timestamp>, TokenError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let time = value.as_f64().and_then(|seconds| time(seconds, by));
        time.map(Some).ok_or_else(|| wrong_type(name, "a time"))
    }
}

impl JsonObject {
    /// The groups in a claim. The error says why there are none, and what to change.
    pub(super) fn groups(&self, claim: &str) -> Result<Vec<&str>, String> {
        match self.texts(claim) {
            Ok(Some(groups)) if groups.is_empty() => {
                Err(format!("the claim {claim:?} is empty: check the provider's group filter"))
            }
            Ok(Some(groups)) => Ok(groups),
            Ok(None) => Err(self.missing_groups(claim)),
            Err(_) if self.get(claim) == Some(&Value::Null) => Err(self.missing_groups(claim)),
            Err(_) => {
                let form = match self.0.get(claim) {
                    Some(Value::Object(_)) => "an object",
                    Some(Value::Array(_)) => "a list of other types",
                    _ => "not a string",
                };
                Err(format!(
                    "the claim {claim:?} is {form}: configure the provider to send a list of \
                     strings"
                ))
            }
        }
    }

    fn missing_groups(&self, claim: &str) -> String {
        // Entra ID omits the claim if there are more than 200 groups. Other claims can also be
        // distributed (OpenID Connect Core 1.0, section 5.6.2).
        let is_distributed =
            self.0.get("_claim_names").is_some_and(|names| names.get(claim).is_some());
        if is_distributed || self.0.contains_key("hasgroups") {
            return format!(
                "the provider omitted the claim {claim:?}, because there are too many groups: \
                 configure it to send only the groups assigned to this application"
            );
        }

        // Keycloak has roles in `realm_access`.
        let name = claim.rsplit('.').next().unwrap_or(claim);
        if let Some((parent, _)) = self.0.iter().find(|(_, value)| contains_field(value, name)) {
            return format!(
                "the claim {name:?} is nested in {parent:?}: configure the provider to send it \
                 at the top level"
            );
        }

        format!(
            "the claim {claim:?} is missing: configure the provider to add it to the token, and \
             request its scope in inbox.scopes"
        )
    }

    pub(super) fn claimed_names(&self) -> ClaimedNames {
        self.name_claims().flat_map(|(_, names)| names).collect()
    }

    /// A claim of another type is ignored, because a service's token may use it for something else.
    pub(super) fn name_claims(&self) -> impl Iterator<Item = (&'static str, Vec<&str>)> {
        NAME_CLAIMS.into_iter().filter_map(|claim| Some((claim, self.texts(claim).ok()??)))
    }

    /// When the person logged in, if the token says so. Some issuers write the number as a string.
    pub(super) fn login_time(&self) -> Option<Timestamp> {
        let value = self.0.get("auth_time")?;
        let seconds = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        time(seconds?, SignedDuration::ZERO)
    }
}

/// Whether an object has a field of this name, at any depth.
fn contains_field(value: &Value, name: &str) -> bool {
    let Value::Object(members) = value else { return false };
    members.contains_key(name) || members.values().any(|value| contains_field(value, name))
}

fn time(seconds: f64, by: SignedDuration) -> Option<Timestamp> {
    let since_1970 = SignedDuration::try_from_secs_f64(seconds).ok()?;
    Timestamp::from_duration(since_1970.checked_add(by)?).ok()
}

fn wrong_type(name: &str, expected: &str) -> TokenError {
    TokenError::Malformed(format!("{name} is not {expected}"))
}
