//! Challenges that any server can check, although none is stored.
//!
//! The browser carries the state of a WebAuthn ceremony, signed together with its purpose and its
//! expiry. The database records a challenge only after a registered passkey has answered it. So
//! visitors can neither fill the database nor crowd out other people's challenges.

use std::borrow::Cow;

use approval_evidence::passkey::{Statement, StatementGroup};
use approval_service::extension::logins::{KeyHash, Logins};
use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::PasskeyError;

/// How long a person has to answer the prompt. Browsers get the same timeout.
pub(super) const CHALLENGE_TTL: SignedDuration = SignedDuration::from_mins(5);

/// The purpose of a challenge. Its answer is refused for anything else.
#[derive(Serialize)]
pub(crate) enum Purpose<'a> {
    SignIn,
    Register {
        invitation: Uuid,
    },
    /// One form of one session, with the values of the fields that say what it does.
    Confirm {
        session: KeyHash,
        path: &'a str,
        fields: Vec<Vec<Cow<'a, str>>>,
    },
    /// The decisions in one form of one session.
    Decide {
        session: KeyHash,
        statements: &'a [Statement],
    },
}

impl Purpose<'_> {
    /// The bytes that the authenticator signs, and the statements that they stand for. `seed` is
    /// random.
    pub(super) fn challenge(
        &self,
        seed: &[u8; 32],
    ) -> Result<(Vec<u8>, Option<StatementGroup>), PasskeyError> {
        match self {
            Self::Decide { statements, .. } => {
                let group =
                    StatementGroup::new(statements, seed).map_err(PasskeyError::internal)?;
                Ok((group.challenge(), Some(group)))
            }
            Self::SignIn | Self::Register { .. } | Self::Confirm { .. } => {
                Ok((seed.to_vec(), None))
            }
        }
    }
}

/// A challenge that one of our servers has issued, and that has not expired.
pub(super) struct Challenge<State> {
    pub(super) state: State,
    pub(super) hash: KeyHash,
    pub(super) expire_time: Timestamp,
}

/// Signs and checks challenges at one point in time.
pub(super) struct Signer {
    key: hmac::Key,
    now: Timestamp,
}

impl Signer {
    pub(super) async fn load(logins: &Logins) -> Result<Self, PasskeyError> {
        let (secret, now) = logins.challenge_key().await?;
        Ok(Self { key: hmac::Key::new(hmac::HMAC_SHA256, &secret), now })
    }

    /// The token that the browser sends back with its answer.
    pub(super) fn sign(
        &self,
        purpose: &Purpose<'_>,
        state: &impl Serialize,
    ) -> Result<String, PasskeyError> {
        let payload = URL_SAFE_NO_PAD.encode(json(&(self.now + CHALLENGE_TTL, state))?);
        let tag = hmac::sign(&self.key, &json(&(purpose, &payload))?);
        Ok(format!("{payload}.{}", URL_SAFE_NO_PAD.encode(tag)))
    }

    pub(super) fn verify<State: DeserializeOwned>(
        &self,
        purpose: &Purpose<'_>,
        token: &str,
    ) -> Result<Challenge<State>, PasskeyError> {
        let (payload, tag) = token.split_once('.').ok_or(PasskeyError::WrongChallenge)?;
        hmac::verify(&self.key, &json(&(purpose, payload))?, &decode(tag)?)
            .or(Err(PasskeyError::WrongChallenge))?;

        let (expire_time, state): (Timestamp, State) =
            serde_json::from_slice(&decode(payload)?).or(Err(PasskeyError::WrongChallenge))?;
        if expire_time <= self.now {
            return Err(PasskeyError::ChallengeExpired);
        }
        Ok(Challenge { state, hash: Sha256::digest(payload).into(), expire_time })
    }
}

fn decode(text: &str) -> Result<Vec<u8>, PasskeyError> {
    URL_SAFE_NO_PAD.decode(text).or(Err(PasskeyError::WrongChallenge))
}

fn json(value: &impl Serialize) -> Result<Vec<u8>, PasskeyError> {
    serde_json::to_vec(value).map_err(PasskeyError::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer(key: &[u8], seconds: i64) -> Signer {
        let now = Timestamp::from_second(seconds).unwrap();
        Signer { key: hmac::Key::new(hmac::HMAC_SHA256, key), now }
    }

    #[test]
    fn challenge_needs_its_key_and_purpose_and_expires() {
        let token = signer(b"ours", 0).sign(&Purpose::SignIn, &7).unwrap();
        let verify = |signer: Signer, purpose: Purpose<'_>| {
            signer.verify::<u8>(&purpose, &token).map(|challenge| challenge.state)
        };
        assert!(matches!(verify(signer(b"ours", 299), Purpose::SignIn), Ok(7)));
        let late = verify(signer(b"ours", 300), Purpose::SignIn);
        assert!(matches!(late, Err(PasskeyError::ChallengeExpired)));
        let foreign = verify(signer(b"theirs", 0), Purpose::SignIn);
        assert!(matches!(foreign, Err(PasskeyError::WrongChallenge)));
        let misused = verify(signer(b"ours", 0), Purpose::Register { invitation: Uuid::nil() });
        assert!(matches!(misused, Err(PasskeyError::WrongChallenge)));
    }

    /// A second encoding would have a different hash, and so could be replayed.
    #[test]
    fn modified_challenge_is_refused() {
        let signer = signer(b"ours", 0);
        let token = signer.sign(&Purpose::SignIn, &7).unwrap();
        for at in 0..token.len() {
            let mut modified = token.clone();
            modified.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
            assert!(signer.verify::<u8>(&Purpose::SignIn, &modified).is_err(), "{modified}");
        }
    }
}
