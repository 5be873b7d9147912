//! What a passkey signs, and how its signature is verified.

use approval_api::{
    digest::RequestHash,
    names::{Namespace, Principal, Text},
};
use approval_core::approval::{
    Decision,
    signature::{Assertion, Base64, Signature},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::keys::is_signed_by;
use crate::{
    leaf::Hex,
    tree::{Frontier, Hash, Tiles, leaf_hash, root_from_proof},
};

/// The first field of a statement, and the prefix of its challenge. All other challenges are 32
/// bytes long, so a sign-in is never a decision, or the reverse.
const FORMAT: &str = "approval-authority-decision/1";

/// The flags for user presence and user verification (WebAuthn Level 3, section 6.1).
const REQUIRED_FLAGS: u8 = 0b101;

/// Limits what an approver can make the log store. Browsers send about 300 bytes.
const MAX_SIGNED_BYTES: usize = 4096;

/// Why a signature proves nothing. The message completes the sentence "The signature ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("is invalid")]
    Invalid,
    #[error("is malformed")]
    Malformed,
    #[error("is not for its statement")]
    OtherStatement,
    #[error("was made on another site")]
    OtherSite,
    #[error("was made without user verification")]
    UserNotVerified,
}

/// One decision on one approval. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The origin of the inbox page, such as `https://approvals.example.com`.
    pub origin: String,
    pub namespace: Namespace,
    pub approval_id: Uuid,
    pub request_hash: RequestHash,
    pub decision: Decision,
    pub allow_retry: bool,
    /// The time of the last run that the page showed, in microseconds since 1970.
    pub last_run: Option<i64>,
    pub approver: Principal,
    pub reason: Text,
}

impl Statement {
    fn text(&self, salt: Hex) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct Document<'a> {
            format: &'static str,
            #[serde(flatten)]
            statement: &'a Statement,
            salt: Hex,
        }
        serde_json::to_string(&Document { format: FORMAT, statement: self, salt })
    }

    /// Accepts only what [`Self::text`] writes, so that no two readers can disagree on it.
    fn parse(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Salted {
            salt: Hex,
        }
        let statement: Self = serde_json::from_str(text).ok()?;
        let Salted { salt } = serde_json::from_str(text).ok()?;
        (statement.text(salt).ok()? == text).then_some(statement)
    }
}

/// The statements that one prompt signs.
#[derive(Debug)]
pub struct StatementGroup {
    texts: Vec<String>,
    tiles: Tiles,
    root: Hash,
}

impl StatementGroup {
    /// Salts each statement. `seed` must be random, and must not be stored: with it, the holder of
    /// one receipt could confirm a guess of the other statements.
    pub fn new(statements: &[Statement], seed: &[u8; 32]) -> serde_json::Result<Self> {
        let texts = statements.iter().zip(0_u64..).map(|(statement, index)| {
            let salt = Sha256::new().chain_update(seed).chain_update(index.to_be_bytes());
            statement.text(Hex(salt.finalize().into()))
        });
        let texts = texts.collect::<serde_json::Result<Vec<String>>>()?;
        let mut tree = Frontier::default();
        let tiles = tree.append(texts.iter().map(|text| leaf_hash(text.as_bytes())));
        Ok(Self { texts, tiles, root: tree.root() })
    }

    /// The WebAuthn challenge.
    pub fn challenge(&self) -> Vec<u8> {
        challenge(&self.root)
    }

    /// The signature of each statement, in order. `None` if there are more than 65,535 statements,
    /// or if the assertion would not pass [`verify`].
    pub fn signatures(&self, assertion: &Assertion) -> Option<Vec<Signature>> {
        let size = u16::try_from(self.texts.len()).ok()?;
        let signatures = (0..size).zip(&self.texts).map(|(index, text)| {
            let path = self.tiles.proof(index.into(), size.into())?;
            let path = path.iter().map(|hash| Base64(hash.to_vec())).collect();
            let statement = text.clone();
            let assertion = assertion.clone();
            Some(Signature { statement, index, size, path, assertion })
        });
        let signatures = signatures.collect::<Option<Vec<Signature>>>()?;
        verify(signatures.first()?).is_ok().then_some(signatures)
    }
}

fn challenge(root: &Hash) -> Vec<u8> {
    [FORMAT.as_bytes(), root.as_slice()].concat()
}

/// Browsers add other fields at random, so that nobody compares the text with a template.
#[derive(Deserialize)]
struct ClientData {
    r#type: String,
    challenge: String,
    origin: String,
}

/// Returns the statement if the key in the signature has signed it, on the statement's origin and
/// after verifying its user (WebAuthn Level 3, section 7.2). It does not check whose key that is.
///
/// The counter is ignored, because an old signature is as good as a new one here.
///
/// # Errors
///
/// If any of these checks fails.
pub fn verify(signature: &Signature) -> Result<Statement, SignatureError> {
    let Signature { statement: text, index, size, path, assertion } = signature;
    let authenticator = &assertion.authenticator_data.0;
    let client = &assertion.client_data_json.0;
    let signed = [authenticator.as_slice(), Sha256::digest(client).as_slice()].concat();
    if authenticator.len() + client.len() > MAX_SIGNED_BYTES
        || !is_signed_by(&assertion.public_key.0, &signed, &assertion.signature.0)
    {
        return Err(SignatureError::Invalid);
    }

    let client: ClientData = serde_json::from_slice(client).or(Err(SignatureError::Malformed))?;
    let statement = Statement::parse(text).ok_or(SignatureError::Malformed)?;
    let path: Option<Vec<Hash>> =
        path.iter().map(|hash| Hash::try_from(hash.0.as_slice()).ok()).collect();
    let leaf = leaf_hash(text.as_bytes());
    let root = path.and_then(|path| root_from_proof(leaf, (*index).into(), (*size).into(), &path));
    let expected = root.map(|root| URL_SAFE_NO_PAD.encode(challenge(&root)));
    if client.r#type != "webauthn.get" || Some(client.challenge) != expected {
        return Err(SignatureError::OtherStatement);
    }

    let authority = statement.origin.split_once("://").map_or("", |(_, authority)| authority);
    let host = authority.split_once(':').map_or(authority, |(host, _)| host);
    if client.origin != statement.origin
        || !authenticator.starts_with(Sha256::digest(host).as_slice())
    {
        return Err(SignatureError::OtherSite);
    }

    match authenticator.get(32) {
        Some(flags) if flags & REQUIRED_FLAGS == REQUIRED_FLAGS => Ok(statement),
        Some(_) | None => Err(SignatureError::UserNotVerified),
    }
}
