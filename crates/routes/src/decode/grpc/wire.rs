//! The records of a message (<https://protobuf.dev/programming-guides/encoding/>).

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};

const MALFORMED: &str = "is not valid protobuf";

/// One occurrence of a field.
pub(super) struct WireRecord<'a> {
    pub(super) number: u32,
    pub(super) payload: Payload<'a>,
    /// The record as it was sent, with its key.
    pub(super) bytes: &'a [u8],
}

#[derive(Clone, Copy)]
pub(super) enum Payload<'a> {
    Varint(u64),
    Fixed32([u8; 4]),
    Fixed64([u8; 8]),
    Bytes(&'a [u8]),
}

impl<'a> Payload<'a> {
    /// The encoding of a type's default value.
    pub(super) fn zero(wire_type: WireType) -> Self {
        match wire_type {
            WireType::Varint => Self::Varint(0),
            WireType::ThirtyTwoBit => Self::Fixed32([0; 4]),
            WireType::SixtyFourBit => Self::Fixed64([0; 8]),
            WireType::LengthDelimited | WireType::StartGroup | WireType::EndGroup => {
                Self::Bytes(&[])
            }
        }
    }

    /// Removes a payload from the start of `input`.
    pub(super) fn take(input: &mut &'a [u8], wire_type: WireType) -> Result<Self, &'static str> {
        Ok(match wire_type {
            WireType::Varint => Self::Varint(decode_varint(input).map_err(|_| MALFORMED)?),
            WireType::ThirtyTwoBit => Self::Fixed32(take_array(input)?),
            WireType::SixtyFourBit => Self::Fixed64(take_array(input)?),
            WireType::LengthDelimited => {
                let length = decode_varint(input).map_err(|_| MALFORMED)?;
                let length = usize::try_from(length).map_err(|_| MALFORMED)?;
                Self::Bytes(input.split_off(..length).ok_or(MALFORMED)?)
            }
            WireType::StartGroup | WireType::EndGroup => {
                return Err("has a group, which is not supported");
            }
        })
    }
}

fn take_array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], &'static str> {
    input.split_off(..N).and_then(|bytes| bytes.try_into().ok()).ok_or(MALFORMED)
}

/// The records in the order in which they were sent.
pub(super) fn records(mut input: &[u8]) -> Result<Vec<WireRecord<'_>>, &'static str> {
    let mut records = Vec::new();
    while !input.is_empty() {
        let start = input;
        let (number, wire_type) = decode_key(&mut input).map_err(|_| MALFORMED)?;
        let payload = Payload::take(&mut input, wire_type)?;
        records.push(WireRecord { number, payload, bytes: &start[..start.len() - input.len()] });
    }
    Ok(records)
}
