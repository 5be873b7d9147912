//! `google.protobuf.Struct`, kept in its encoded form.
//!
//! A context only passes through the server, and its requester chooses it: as a tree of
//! `prost_types::Value` it can take 80 times the memory.

use std::fmt;

use prost::{
    DecodeError, Message,
    bytes::{Buf, BufMut, Bytes},
    encoding::{self, DecodeContext, WireType, skip_field},
};

/// The field number of the map in a `google.protobuf.Struct`.
pub(super) const FIELDS_TAG: u32 = 1;

/// A JSON object in protobuf's encoding. Two of them are equal if their bytes are.
///
/// [`context::object`](crate::proto::context::object) makes one from JSON, and `from` makes one
/// from a `prost_types::Struct`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Struct(Vec<u8>);

impl Struct {
    /// Wraps an encoded message without validating its fields.
    pub fn from_encoded(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// The message's bytes.
    pub fn as_encoded(&self) -> &[u8] {
        &self.0
    }
}

impl From<prost_types::Struct> for Struct {
    fn from(tree: prost_types::Struct) -> Self {
        Self(tree.encode_to_vec())
    }
}

impl fmt::Debug for Struct {
    /// Shows only the size, because parameters may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Struct({} bytes)", self.0.len())
    }
}

impl Message for Struct {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag != FIELDS_TAG {
            return skip_field(wire_type, tag, buf, ctx);
        }
        let mut member = Bytes::new();
        encoding::bytes::merge(wire_type, &mut member, buf, ctx)?;
        encoding::bytes::encode(FIELDS_TAG, &member, &mut self.0);
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
