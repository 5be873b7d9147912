//! Signs the authorization code that the page gives to a terminal.

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use super::{LoginError, OidcProvider};

impl OidcProvider {
    /// The code for a terminal, with proof that the person has clicked the link on our page. The
    /// code alone is also in the browser's URL, and so in logs.
    pub(in crate::auth) async fn sign_code(&self, code: &str) -> Result<String, LoginError> {
        let signature = hmac::sign(&self.signing_key().await?, &signing_input(code));
        Ok(format!("{code}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Verifies the signature from `sign_code`, and returns the code.
    pub(in crate::auth) async fn verify_code<'a>(
        &self,
        signed: &'a str,
    ) -> Result<&'a str, LoginError> {
        let (code, signature) = signed.rsplit_once('.').ok_or(LoginError::Code)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| LoginError::Code)?;
        hmac::verify(&self.signing_key().await?, &signing_input(code), &signature)
            .map_err(|_| LoginError::Code)?;
        Ok(code)
    }

    /// An HMAC key from the client's secret. Without a secret, anyone can redeem a code at the
    /// provider, and the signature protects nothing.
    async fn signing_key(&self) -> Result<hmac::Key, LoginError> {
        let secret = self.secret().await?.unwrap_or_default();
        Ok(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }
}

fn signing_input(code: &str) -> Vec<u8> {
    format!("terminal {code}").into_bytes()
}
