//! A cache of verified tokens. Checking a signature costs more than the rest of a call.

use std::{collections::HashMap, fmt, sync::Arc};

use parking_lot::Mutex;

use super::Verified;

/// The approximate memory limit. The cache is cleared when it is full.
const MAX_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// The memory overhead of an entry, and of each name in it.
const ENTRY_BYTES: usize = 384;
const NAME_BYTES: usize = 48;

/// The SHA-256 of a complete token. The token itself is a secret, so it is not kept.
type TokenDigest = [u8; 32];

#[derive(Default)]
pub(super) struct TokenCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_digest: HashMap<TokenDigest, Arc<Verified>>,
    bytes: usize,
}

impl TokenCache {
    /// The caller must check that the token has not expired, and that its key is still in use.
    pub(super) fn get(&self, digest: &TokenDigest) -> Option<Arc<Verified>> {
        self.0.lock().by_digest.get(digest).cloned()
    }

    pub(super) fn insert(&self, digest: TokenDigest, verified: Arc<Verified>) {
        let identity = &verified.identity;
        let names = identity.groups.iter().chain([&identity.principal]).map(|name| name.as_str());
        let names = names.chain(identity.alias.as_ref().map(|alias| alias.as_str()));
        let names = names.chain(identity.claimed_names.iter());
        let bytes = ENTRY_BYTES + names.map(|name| NAME_BYTES + name.len()).sum::<usize>();
        let mut entries = self.0.lock();
        if entries.bytes + bytes > MAX_CACHE_BYTES {
            *entries = Entries::default();
        }
        entries.bytes += bytes;
        entries.by_digest.insert(digest, verified);
    }
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenCache")
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::Principal;
    use jiff::{SignedDuration, Timestamp};
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::auth::{
        Identity,
        jwks::{KeySet, Keys},
        jwt::{Issuer, Issuers},
    };

    #[tokio::test]
    async fn cached_token_is_refused_once_it_expires_or_its_key_is_withdrawn() {
        // The public key of RFC 8037, appendix A.2.
        let keys = br#"{"keys": [{"kty": "OKP", "crv": "Ed25519",
            "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
        let keys = Arc::new(KeySet::parse(keys).unwrap());
        let issuers = Issuers::from_iter([Issuer {
            name: "corp".to_owned(),
            issuer: "https://login.example.com".to_owned(),
            audiences: Vec::new(),
            audience_claim: None,
            subject_claim: "sub".to_owned(),
            groups_claim: None,
            alias_claim: None,
            max_lifetime: SignedDuration::MAX,
            keys: Keys::Static(keys.clone()),
        }]);

        let before = Timestamp::MIN;
        let expires = Timestamp::UNIX_EPOCH;
        let identity = Identity::new(Principal::parse("corp:sam").unwrap(), Some(expires));
        // Neither token would pass verification, so only the cache can accept them.
        for (token, key) in
            [("a.b.c", keys.only()[0].thumbprint().clone()), ("d.e.f", "old".into())]
        {
            let verified = Verified { identity: identity.clone(), key };
            issuers.verified.insert(Sha256::digest(token).into(), Arc::new(verified));
        }

        assert!(issuers.authenticate("a.b.c", before).await.is_ok());
        for (token, now) in [("a.b.c", expires), ("d.e.f", before), ("a.b.x", before)] {
            assert!(issuers.authenticate(token, now).await.is_err(), "{token}");
        }
    }

    #[test]
    fn tokens_with_many_groups_do_not_exceed_the_limit() {
        let principal = Principal::parse("corp:sam").unwrap();
        let groups = vec![principal.clone(); 2_000];
        let identity = Identity { groups, ..Identity::new(principal, None) };
        let verified = Arc::new(Verified { identity, key: "key".into() });
        let cache = TokenCache::default();
        for number in 0..=u8::MAX {
            cache.insert([number; 32], verified.clone());
            assert!(cache.get(&[number; 32]).is_some());
            assert!(Arc::strong_count(&verified) * 2_000 * NAME_BYTES < MAX_CACHE_BYTES);
        }
    }
}
