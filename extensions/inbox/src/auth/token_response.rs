//! The response of an OpenID provider's token endpoint.

use std::fmt;

use serde::Deserialize;

/// A provider's token response. It has only the fields that a login uses, because some providers
/// omit the access token or deviate from RFC 6749 in other fields: see the test.
#[derive(Deserialize)]
pub(crate) struct OidcTokens {
    pub(crate) id_token: String,
    pub(crate) access_token: Option<String>,
}

impl OidcTokens {
    /// Ignores anything that follows the JSON value.
    pub(super) fn parse(json: &[u8]) -> serde_json::Result<Self> {
        Self::deserialize(&mut serde_json::Deserializer::from_slice(json))
    }
}

impl fmt::Debug for OidcTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nonstandard_token_responses_are_accepted() {
        for json in [
            r#"{"id_token":"i","token_type":"Bearer"}"#,
            r#"{"id_token":"i","access_token":"a"}"#,
            r#"{"id_token":"i","access_token":"a","token_type":"Bearer","expires_in":"3599"}"#,
            r#"{"id_token":"i","access_token":"a","token_type":"Bearer","scope":["openid"]}"#,
        ] {
            assert_eq!(serde_json::from_str::<OidcTokens>(json).expect(json).id_token, "i");
        }
    }

    #[test]
    fn text_after_the_response_is_ignored() {
        assert_eq!(OidcTokens::parse(br#"{"id_token":"i"} 0"#).unwrap().id_token, "i");
    }
}
