//! Opaque page tokens (AIP-158).
//!
//! A token is a version, a checksum and the position of the last item, in base64url. The checksum
//! covers the request, so a token continues only the list that it came from. It is not a
//! signature: a token grants no permissions, and every page is checked against the caller's roles.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use prost::Name;
use sha2::{Digest, Sha256};

/// The token's format. As the first byte, it also keeps a token from starting with `-`, like a
/// command-line option.
const VERSION: u8 = 1;

const CHECKSUM_BYTES: usize = 8;

/// Encodes and decodes the tokens of one list.
pub struct PageTokens {
    request_hash: Vec<u8>,
}

impl PageTokens {
    /// The request's `page_token` and `page_size` must be cleared, because they vary by page.
    pub fn new<M: Name>(request: &M) -> Self {
        let hash = Sha256::new().chain_update(M::NAME).chain_update(request.encode_to_vec());
        Self { request_hash: hash.finalize().to_vec() }
    }

    /// The token of the page after the item at `position`.
    pub fn encode(&self, position: &[u8]) -> String {
        let mut bytes = vec![VERSION];
        bytes.extend(self.checksum(position));
        bytes.extend_from_slice(position);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The position in a token. `None` if the token is damaged, or belongs to another list.
    pub fn decode(&self, token: &str) -> Option<Vec<u8>> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let position = bytes.get(1 + CHECKSUM_BYTES..)?;
        (self.encode(position) == token).then(|| position.to_vec())
    }

    fn checksum(&self, position: &[u8]) -> Vec<u8> {
        let hash = Sha256::new().chain_update(&self.request_hash).chain_update(position);
        hash.finalize().iter().copied().take(CHECKSUM_BYTES).collect()
    }
}

#[cfg(test)]
mod tests {
    use approval_api::proto::{ListApprovalsRequest, ListWorkspacesRequest};

    use super::*;

    #[test]
    fn token_continues_only_its_own_list() {
        let tokens = PageTokens::new(&ListApprovalsRequest::default());
        let token = tokens.encode(b"w1");
        assert_eq!(tokens.decode(&token), Some(b"w1".to_vec()));
        let filtered = ListApprovalsRequest { person: "sam".to_owned(), ..Default::default() };
        assert_eq!(PageTokens::new(&filtered).decode(&token), None);
        assert_eq!(PageTokens::new(&ListWorkspacesRequest::default()).decode(&token), None);
        for invalid in ["w1", "01980000-0000-7000-8000-000000000001", &token[..token.len() - 1]] {
            assert_eq!(tokens.decode(invalid), None, "{invalid}");
        }
    }
}
