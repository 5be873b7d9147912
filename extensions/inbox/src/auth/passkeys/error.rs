//! User-facing reasons why a passkey or an invitation is refused.

use std::fmt::Display;

use approval_service::extension::StoreError;
use webauthn_rs::prelude::WebauthnError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum PasskeyError {
    #[error(
        "This invitation is not valid. Check that you have the complete link, or ask for a new one."
    )]
    InvitationUnknown,
    #[error(
        "This invitation was already used. If that was not you, tell whoever invited you now: somebody else can sign in with your name."
    )]
    InvitationUsed,
    #[error("This invitation has expired. Ask for a new one.")]
    InvitationExpired,
    #[error("This invitation is no longer valid. Ask for a new one.")]
    InvitationRemoved,
    #[error("This passkey is already registered.")]
    AlreadyRegistered,
    #[error("This passkey is not registered here. Choose another, or ask for an invitation.")]
    UnknownKey,
    #[error("This passkey was removed. Choose another, or ask for a new invitation.")]
    RemovedKey,
    #[error("This passkey belongs to somebody else. Use your own.")]
    OtherPerson,
    #[error(
        "This passkey may have been copied: its counter has not increased. Ask for a new invitation."
    )]
    PossibleCopy,
    #[error("The passkey prompt was for something else. Try again.")]
    WrongChallenge,
    #[error("The passkey prompt has expired. Try again.")]
    ChallengeExpired,
    #[error("This passkey response was already used. Try again.")]
    ChallengeUsed,
    #[error("The passkey was used on another site, so it is refused here.")]
    WrongOrigin,
    #[error("Your device did not verify you. A passkey needs a PIN, a fingerprint or your face.")]
    NotVerified,
    #[error("The passkey's response is not valid. Try again.")]
    InvalidResponse,
    #[error("The passkey cannot be checked now. Try again.")]
    Database(StoreError),
}

impl PasskeyError {
    pub(crate) fn internal(why: impl Display) -> Self {
        Self::Database(StoreError::Internal(why.to_string()))
    }
}

impl From<StoreError> for PasskeyError {
    fn from(failure: StoreError) -> Self {
        Self::Database(failure)
    }
}

impl From<WebauthnError> for PasskeyError {
    fn from(error: WebauthnError) -> Self {
        match error {
            WebauthnError::MismatchedChallenge => Self::WrongChallenge,
            WebauthnError::InvalidRPOrigin | WebauthnError::InvalidRPIDHash => Self::WrongOrigin,
            WebauthnError::UserNotVerified => Self::NotVerified,
            WebauthnError::CredentialPossibleCompromise => Self::PossibleCopy,
            _ => Self::InvalidResponse,
        }
    }
}
