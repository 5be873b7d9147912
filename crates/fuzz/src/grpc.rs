//! An example gRPC service, and encoders for its messages.

use std::{io::Write, sync::LazyLock};

use flate2::{Compression, write::GzEncoder};
use prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor,
    prost::{Message, encoding::encode_varint},
};

/// The descriptor set of `shop.proto`.
pub static SHOP: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
    let mut compiler = protox::Compiler::new([directory]).unwrap();
    compiler.include_imports(true).open_file("shop.proto").unwrap().encode_file_descriptor_set()
});

static ORDER: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    DescriptorPool::decode(&SHOP[..]).unwrap().get_message_by_name("shop.v1.Order").unwrap()
});

/// Encodes an order in protobuf's text format. Concatenate two to repeat a field.
pub fn order(text: &str) -> Vec<u8> {
    DynamicMessage::parse_text_format(ORDER.clone(), text).expect(text).encode_to_vec()
}

pub fn varint(field: u64, value: u64) -> Vec<u8> {
    let mut record = Vec::new();
    encode_varint(field << 3, &mut record);
    encode_varint(value, &mut record);
    record
}

pub fn delimited(field: u64, value: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    encode_varint((field << 3) | 2, &mut record);
    encode_varint(value.len() as u64, &mut record);
    [&record[..], value].concat()
}

pub fn frame(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

pub fn gzip(message: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message).unwrap();
    encoder.finish().unwrap()
}
