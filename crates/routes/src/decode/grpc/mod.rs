//! Decodes the body of a gRPC call into the JSON that routes read.
//!
//! Protobuf libraries accept input that they then read in different ways: they merge repeated
//! occurrences of a field, keep the last member of a `oneof`, and truncate integers. So this module
//! takes only the descriptors from a library, and refuses all such input.
//!
//! Errors continue the sentence "the message …". They name fields, and never quote a value.

pub use self::{
    descriptors::{DescriptorError, Descriptors, Method},
    frame::{Encoding, has_several_messages},
    message::Decoded,
};
pub(crate) use self::{frame::only_message, message::decode};

mod descriptors;
mod frame;
#[cfg(test)]
mod fuzz_tests;
mod message;
mod redacted;
#[cfg(test)]
mod tests;
mod well_known;
mod wire;
