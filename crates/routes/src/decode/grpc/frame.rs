//! The framing of a call: a flag for compression, a length of four bytes, and the message
//! (<https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>).

use std::{borrow::Cow, io::Read};

use flate2::bufread::GzDecoder;

/// A supported value of the header `grpc-encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Identity,
    Gzip,
}

impl Encoding {
    /// `None`: the header names another encoding.
    pub fn of_header(value: Option<&str>) -> Option<Self> {
        match value {
            None | Some("identity") => Some(Self::Identity),
            Some("gzip") => Some(Self::Gzip),
            Some(_) => None,
        }
    }
}

/// The flag and the bytes of the first message, and what follows. `None`: it is incomplete.
fn split(body: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[flag, a, b, c, d], rest) = body.split_first_chunk::<5>()?;
    let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).ok()?;
    rest.split_at_checked(length).map(|(message, rest)| (flag, message, rest))
}

/// Whether anything follows the first message.
pub fn has_several_messages(body: &[u8]) -> bool {
    split(body).is_some_and(|(_, _, rest)| !rest.is_empty())
}

/// The message of a body that has exactly one, decompressed to at most `max_bytes`.
pub(crate) fn only_message(
    body: &[u8],
    encoding: Encoding,
    max_bytes: usize,
) -> Result<Cow<'_, [u8]>, String> {
    match (split(body), encoding) {
        (Some((0, message, [])), _) => Ok(Cow::Borrowed(message)),
        (Some((1, message, [])), Encoding::Gzip) => decompress(message, max_bytes).map(Cow::Owned),
        (Some((1, _, [])), Encoding::Identity) => {
            Err("is compressed, but grpc-encoding is not gzip".to_owned())
        }
        (Some(_) | None, _) => Err("is not exactly one complete gRPC frame".to_owned()),
    }
}

fn decompress(compressed: &[u8], max_bytes: usize) -> Result<Vec<u8>, String> {
    let mut decoder = GzDecoder::new(compressed);
    let mut message = Vec::new();
    let limit = (max_bytes as u64).saturating_add(1);
    let read = decoder.by_ref().take(limit).read_to_end(&mut message);
    if message.len() > max_bytes {
        return Err(format!("has more than {max_bytes} bytes when it is decompressed"));
    }
    // Some backends append a second gzip member to the first, and others ignore it.
    if read.is_err() || !decoder.into_inner().is_empty() {
        return Err("is not exactly one gzip member".to_owned());
    }
    Ok(message)
}
