//! The response of an OpenID provider's token endpoint.

use std::{fmt, sync::LazyLock, time::Duration};

use oauth2::{
    AccessToken, RefreshToken, Scope, StandardRevocableToken, TokenResponse,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
        BasicTokenType,
    },
};
use serde::{Deserialize, Serialize};

pub(in crate::inbox) type OAuthClient = oauth2::Client<
    BasicErrorResponse,
    OidcTokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

/// Only the fields that a login uses. `oauth2::StandardTokenResponse` would fail the login if a
/// provider omits the access token or deviates from RFC 6749 in an unused field: see the test.
#[derive(Deserialize, Serialize)]
pub(in crate::inbox) struct OidcTokens {
    pub(in crate::inbox) id_token: String,
    pub(in crate::inbox) access_token: Option<AccessToken>,
}

/// `oauth2` requires these methods, but does not call them during a code exchange.
impl TokenResponse for OidcTokens {
    type TokenType = BasicTokenType;

    fn access_token(&self) -> &AccessToken {
        static EMPTY: LazyLock<AccessToken> = LazyLock::new(|| AccessToken::new(String::new()));
        self.access_token.as_ref().unwrap_or(&EMPTY)
    }

    fn token_type(&self) -> &BasicTokenType {
        &BasicTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        None
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

impl fmt::Debug for OidcTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use oauth2::basic::BasicTokenResponse;

    use super::*;

    #[test]
    fn nonstandard_token_responses_are_accepted() {
        for json in [
            r#"{"id_token":"i","token_type":"Bearer"}"#,
            r#"{"id_token":"i","access_token":"a"}"#,
            r#"{"id_token":"i","access_token":"a","token_type":"Bearer","expires_in":"3599"}"#,
            r#"{"id_token":"i","access_token":"a","token_type":"Bearer","scope":["openid"]}"#,
        ] {
            assert!(serde_json::from_str::<BasicTokenResponse>(json).is_err(), "{json}");
            assert_eq!(serde_json::from_str::<OidcTokens>(json).expect(json).id_token, "i");
        }
    }
}
