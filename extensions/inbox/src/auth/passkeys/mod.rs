//! Passkeys: invitations, registration, and signature verification.
//!
//! `webauthn-rs` verifies what the browser sends. This module adds what WebAuthn leaves to the
//! server: who may register, whose key it is, and that a `challenge` expires and works once.

use anyhow::anyhow;
use approval_api::names::Principal;
use approval_core::approval::signature::{Assertion, Base64, Signature};
use approval_evidence::passkey::{self, PasskeyList};
use approval_service::{
    extension::{
        StoreError,
        logins::{KeyHash, Logins, PasskeyRecord, PasskeyState, PasskeyUse, UseOutcome},
    },
    urls::PublicUrl,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use uuid::Uuid;
use webauthn_rs::prelude::{
    COSEKeyType, DiscoverableAuthentication, ECDSACurve, Passkey, PasskeyRegistration,
    PublicKeyCredential, RegisterPublicKeyCredential, Webauthn, WebauthnBuilder,
};

use self::challenge::{CHALLENGE_TTL, Challenge, Signer};
pub(crate) use self::{challenge::Purpose, error::PasskeyError};

use super::session::{key_hash, new_key};

mod challenge;
mod error;

/// The flags in the authenticator data (WebAuthn Level 3, section 6.1).
const FLAGS_OFFSET: usize = 32;
const BACKUP_ELIGIBLE_FLAG: u8 = 1 << 3;

/// The secret of a new invitation. The database stores only its hash.
pub struct InvitationSecret(String);

impl InvitationSecret {
    pub fn random() -> Self {
        Self(new_key())
    }

    pub fn hash(&self) -> KeyHash {
        key_hash(&self.0)
    }

    /// The link of the stored invitation. The secret is in the fragment, which browsers and link
    /// previews do not send. So it stays out of the logs of proxies.
    pub fn link(&self, public_url: &PublicUrl, invitation: Uuid) -> String {
        public_url.join(&format!("/invite/{}#{}", invitation.simple(), self.0))
    }
}

/// The public keys of all passkeys that were ever registered. No signature was accepted from a key
/// that cannot be read, so it is left out.
pub async fn public_keys(logins: &Logins) -> Result<PasskeyList, StoreError> {
    let keys = logins.passkeys(None).await?.into_iter().filter_map(|record| {
        let key: Passkey = serde_json::from_value(record.credential?).ok()?;
        Some(passkey::Passkey {
            id: record.id,
            principal: record.principal,
            public_key: public_key(&key)?,
            register_time: record.register_time?,
            remove_time: record.remove_time,
        })
    });
    Ok(PasskeyList::new(keys.collect()))
}

/// A passkey's public key for receipts. `None` if they don't support its algorithm.
fn public_key(key: &Passkey) -> Option<Base64> {
    match &key.get_public_key().key {
        COSEKeyType::EC_EC2(point) if point.curve == ECDSACurve::SECP256R1 => {
            passkey::p256_key(&point.x, &point.y)
        }
        COSEKeyType::RSA(rsa) => passkey::rsa_key(&rsa.n, &rsa.e),
        COSEKeyType::EC_EC2(_) | COSEKeyType::EC_OKP(_) => None,
    }
}

/// An invitation that can still be used. Its secret is not checked.
pub(crate) async fn open_invitation(
    logins: &Logins,
    id: &str,
) -> Result<PasskeyRecord, PasskeyError> {
    let id = Uuid::try_parse(id).or(Err(PasskeyError::InvitationUnknown))?;
    let invitation = logins.passkey(id).await?.ok_or(PasskeyError::InvitationUnknown)?;
    match invitation.state {
        PasskeyState::Invited => Ok(invitation),
        PasskeyState::Expired => Err(PasskeyError::InvitationExpired),
        PasskeyState::Registered => Err(PasskeyError::InvitationUsed),
        PasskeyState::Removed => Err(PasskeyError::InvitationRemoved),
    }
}

/// An open invitation whose secret the visitor has presented.
pub(crate) struct Invitation<'a> {
    pub(crate) record: PasskeyRecord,
    secret: &'a str,
}

impl<'a> Invitation<'a> {
    pub(crate) async fn check(
        logins: &Logins,
        id: &str,
        secret: &'a str,
    ) -> Result<Self, PasskeyError> {
        let record = open_invitation(logins, id).await?;
        if record.invitation_hash != key_hash(secret) {
            return Err(PasskeyError::InvitationUnknown);
        }
        Ok(Self { record, secret })
    }
}

/// The data that the page's script needs to open the browser's prompt.
#[derive(Serialize)]
pub(crate) struct Prompt {
    /// WebAuthn's options for `navigator.credentials`, with bytes in base64url.
    options: Value,
    /// The script sends it back with the answer.
    challenge: String,
}

/// The answer to a [`Prompt`].
#[derive(Clone, Copy)]
pub(crate) struct Answer<'a> {
    pub(crate) challenge: &'a str,
    /// The browser's `PublicKeyCredential` as JSON.
    pub(crate) credential: &'a str,
}

impl Answer<'_> {
    fn parse<Credential: DeserializeOwned>(self) -> Result<Credential, PasskeyError> {
        serde_json::from_str(self.credential).or(Err(PasskeyError::InvalidResponse))
    }
}

/// The page as a WebAuthn relying party. It accepts one origin, without subdomains or other ports.
pub struct Passkeys(Webauthn);

impl Passkeys {
    /// Sets up passkeys that work only for the origin of the page's public URL.
    ///
    /// # Errors
    ///
    /// Fails if the URL has no host name.
    pub fn new(public_url: &PublicUrl) -> anyhow::Result<Self> {
        let host = public_url.passkey_host().map_err(|why| anyhow!("inbox.public_url {why}"))?;
        let builder = WebauthnBuilder::new(host, public_url.url())?;
        Ok(Self(builder.rp_name("Approvals").timeout(CHALLENGE_TTL.unsigned_abs()).build()?))
    }

    /// Asks for a new passkey. A device that already has one for this person refuses.
    pub(crate) async fn start_registration(
        &self,
        logins: &Logins,
        invitation: &Invitation<'_>,
    ) -> Result<Prompt, PasskeyError> {
        let PasskeyRecord { id, principal, user_handle, .. } = &invitation.record;
        let name = principal.subject();
        let known = credential_ids(logins, principal).await?;
        let (request, state) =
            self.0.start_passkey_registration(*user_handle, name, name, Some(known))?;

        let mut options =
            serde_json::to_value(request.public_key).map_err(PasskeyError::internal)?;
        // The library discourages discoverable keys, but only those can sign in without a name.
        options["authenticatorSelection"]["residentKey"] = json!("required");
        options["authenticatorSelection"]["requireResidentKey"] = json!(true);
        // ES256 and RS256 cover common authenticators, and keep other people's verifiers small.
        options["pubKeyCredParams"] =
            json!([{"type": "public-key", "alg": -7}, {"type": "public-key", "alg": -257}]);

        let purpose = Purpose::Register { invitation: *id };
        Ok(Prompt { options, challenge: Signer::load(logins).await?.sign(&purpose, &state)? })
    }

    /// Stores the new passkey. This uses up the invitation, and with it the challenge.
    pub(crate) async fn register(
        &self,
        logins: &Logins,
        invitation: &Invitation<'_>,
        name: &str,
        answer: Answer<'_>,
    ) -> Result<(), PasskeyError> {
        let PasskeyRecord { id, principal, .. } = &invitation.record;
        let purpose = Purpose::Register { invitation: *id };
        let challenge: Challenge<PasskeyRegistration> =
            Signer::load(logins).await?.verify(&purpose, answer.challenge)?;

        let credential: RegisterPublicKeyCredential = answer.parse()?;
        let key = self.0.finish_passkey_registration(&credential, &challenge.state)?;
        public_key(&key).ok_or(PasskeyError::InvalidResponse)?;

        let stored = serde_json::to_value(&key).map_err(PasskeyError::internal)?;
        if !logins.register_passkey(*id, invitation.secret, key.cred_id(), &stored, name).await? {
            open_invitation(logins, &id.to_string()).await?;
            return Err(PasskeyError::AlreadyRegistered);
        }

        tracing::info!(%principal, passkey = %id, "registered a new passkey");
        Ok(())
    }

    /// Requests a signature from one person's passkeys, or from any passkey.
    pub(crate) async fn start_authentication(
        &self,
        logins: &Logins,
        purpose: &Purpose<'_>,
        person: Option<&Principal>,
    ) -> Result<Prompt, PasskeyError> {
        // Used even for a known person, because the state of the library's other ceremony contains
        // the public keys, and those must come from the database when the answer arrives.
        let (request, _) = self.0.start_discoverable_authentication()?;
        let mut options =
            serde_json::to_value(request.public_key).map_err(PasskeyError::internal)?;

        let seed = key_hash(&new_key());
        options["challenge"] = URL_SAFE_NO_PAD.encode(purpose.challenge(&seed)?.0).into();
        if let Some(person) = person {
            options["allowCredentials"] = credential_ids(logins, person)
                .await?
                .into_iter()
                .map(|id| json!({"type": "public-key", "id": URL_SAFE_NO_PAD.encode(id)}))
                .collect();
        }

        Ok(Prompt { options, challenge: Signer::load(logins).await?.sign(purpose, &seed)? })
    }

    /// The library's state for a challenge of ours. It has no API for that, so this edits the
    /// serialised state. If that format changes, the library refuses every answer.
    fn expecting(&self, challenge: &[u8]) -> Result<DiscoverableAuthentication, PasskeyError> {
        let (_, state) = self.0.start_discoverable_authentication()?;
        let mut state = serde_json::to_value(state).map_err(PasskeyError::internal)?;
        if let Some(random) = state.pointer_mut("/ast/challenge") {
            *random = URL_SAFE_NO_PAD.encode(challenge).into();
        }
        serde_json::from_value(state).map_err(PasskeyError::internal)
    }

    /// Verifies an answer and uses up its challenge. Returns the passkey that made it, and for
    /// [`Purpose::Decide`] the signature of each statement.
    pub(crate) async fn authenticate(
        &self,
        logins: &Logins,
        purpose: &Purpose<'_>,
        person: Option<&Principal>,
        answer: Answer<'_>,
    ) -> Result<(PasskeyRecord, Vec<Signature>), PasskeyError> {
        let challenge: Challenge<[u8; 32]> =
            Signer::load(logins).await?.verify(purpose, answer.challenge)?;
        let (expected, statements) = purpose.challenge(&challenge.state)?;

        let credential: PublicKeyCredential = answer.parse()?;
        let record = logins.passkey_by_credential(credential.get_credential_id()).await?;
        let record = record.ok_or(PasskeyError::UnknownKey)?;
        check_owner(&record, person, credential.get_user_unique_id())?;
        let key = key_for(record.credential.clone().unwrap_or_default(), &credential)?;

        let principal = &record.principal;
        let passkey = record.id;
        let signed = self
            .0
            .finish_discoverable_authentication_v2(&credential, self.expecting(&expected)?, &key)
            .inspect_err(
                |error| tracing::warn!(%principal, %passkey, ?error, "refused a passkey"),
            )?;
        if record.state != PasskeyState::Registered {
            tracing::warn!(%principal, %passkey, "refused a removed passkey");
            return Err(PasskeyError::RemovedKey);
        }

        let signatures = match statements {
            // This runs the verifier of receipts, so that an audit accepts whatever is stored.
            Some(group) => assertion(passkey, &key, &credential)
                .and_then(|assertion| group.signatures(&assertion))
                .ok_or(PasskeyError::InvalidResponse)?,
            None => Vec::new(),
        };

        let used = PasskeyUse {
            passkey,
            sign_count: signed.counter(),
            challenge_hash: challenge.hash,
            challenge_expire_time: challenge.expire_time,
        };
        match logins.use_passkey(&used).await? {
            UseOutcome::Accepted => Ok((record, signatures)),
            UseOutcome::ChallengeUsed => Err(PasskeyError::ChallengeUsed),
            UseOutcome::KeyRefused => {
                tracing::warn!(%principal, %passkey, "refused a passkey whose counter did not increase");
                Err(PasskeyError::PossibleCopy)
            }
        }
    }
}

/// The stored key, with the backup eligibility that the response claims.
///
/// The library refuses a change of that flag, but KeePassXC 2.7.12 sets it for existing passkeys,
/// and two apps that share a passkey can disagree. Without attestation, the flag proves nothing.
fn key_for(mut stored: Value, credential: &PublicKeyCredential) -> Result<Passkey, PasskeyError> {
    let flags = credential.response.authenticator_data.get(FLAGS_OFFSET);
    let flags = flags.ok_or(PasskeyError::InvalidResponse)?;
    if let Some(is_eligible) = stored.pointer_mut("/cred/backup_eligible") {
        *is_eligible = (flags & BACKUP_ELIGIBLE_FLAG != 0).into();
    }
    serde_json::from_value(stored).map_err(PasskeyError::internal)
}

fn assertion(id: Uuid, key: &Passkey, credential: &PublicKeyCredential) -> Option<Assertion> {
    let response = &credential.response;
    Some(Assertion {
        passkey: id,
        public_key: public_key(key)?,
        authenticator_data: Base64(response.authenticator_data.clone()),
        client_data_json: Base64(response.client_data_json.clone()),
        signature: Base64(response.signature.clone()),
    })
}

/// Step 6 of WebAuthn Level 3, section 7.2. An authenticator may omit the user handle only if the
/// person was known before.
fn check_owner(
    record: &PasskeyRecord,
    person: Option<&Principal>,
    user_handle: Option<&[u8]>,
) -> Result<(), PasskeyError> {
    if person.is_some_and(|person| *person != record.principal) {
        return Err(PasskeyError::OtherPerson);
    }
    match user_handle {
        Some(handle) if handle == record.user_handle.as_bytes() => Ok(()),
        None if person.is_some() => Ok(()),
        Some(_) | None => Err(PasskeyError::InvalidResponse),
    }
}

async fn credential_ids(logins: &Logins, person: &Principal) -> Result<Vec<Vec<u8>>, StoreError> {
    let keys = logins.passkeys(Some(person)).await?.into_iter();
    let registered = keys.filter(|key| key.state == PasskeyState::Registered);
    Ok(registered.filter_map(|key| key.credential_id).collect())
}

#[cfg(test)]
mod tests;
