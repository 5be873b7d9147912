//! The services and messages of a gRPC backend.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use approval_api::digest::sha256_hex;
use prost_reflect::{
    DescriptorPool, Kind, MessageDescriptor, MethodDescriptor,
    prost::Message,
    prost_types::{FileDescriptorSet, method_options::IdempotencyLevel},
};

use super::{message::ANY, redacted::redacted_fields, well_known::WellKnown};

/// Why a descriptor set is unusable. The message continues a sentence about the file, and can quote
/// names from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DescriptorError(String);

/// A valid `google.protobuf.FileDescriptorSet` with at least one method. It is cheap to clone.
#[derive(Clone)]
pub struct Descriptors {
    sha256: String,
    /// The methods, by path.
    methods: Arc<BTreeMap<String, Method>>,
    redacted: Arc<BTreeSet<String>>,
}

#[derive(Clone, Debug)]
pub struct Method(MethodDescriptor);

impl Descriptors {
    /// Reads the output of `buf build` or `protoc --include_imports --descriptor_set_out`.
    ///
    /// # Errors
    ///
    /// If the set is malformed, lacks its imports, or describes no method.
    pub fn parse(bytes: &[u8]) -> Result<Self, DescriptorError> {
        let mut set = FileDescriptorSet::decode(bytes)
            .map_err(|_| {
                "is not a binary descriptor set: create one with `buf build -o FILE.binpb`"
                    .to_owned()
            })
            .map_err(DescriptorError)?;

        for file in &mut set.file {
            file.source_code_info = None;
            // prost-reflect does not support protobuf editions. Clear `syntax`, so that such a file
            // is read as proto2, which also tracks field presence by default.
            file.syntax.take_if(|syntax| syntax != "proto3");
        }
        let pool = DescriptorPool::from_file_descriptor_set(set)
            .map_err(|error| format!("is invalid, or was built without --include_imports: {error}"))
            .map_err(DescriptorError)?;

        let mut methods = BTreeMap::new();
        for service in pool.services() {
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                methods.insert(path, Method(method));
            }
        }
        if methods.is_empty() {
            return Err(DescriptorError("describes no method".to_owned()));
        }

        Ok(Self {
            sha256: sha256_hex(bytes),
            methods: Arc::new(methods),
            redacted: Arc::new(redacted_fields(bytes)),
        })
    }

    /// Whether the field with this full name has the option `debug_redact`.
    pub(crate) fn is_redacted(&self, field: &str) -> bool {
        self.redacted.contains(field)
    }

    /// The SHA-256 of the file, in hex.
    pub fn sha256(&self) -> &str {
        &self.sha256
    }

    /// The method at exactly this path, such as `/etcdserverpb.KV/Put`.
    pub fn method(&self, path: &str) -> Option<&Method> {
        self.methods.get(path)
    }

    /// All methods, ordered by their paths.
    pub fn methods(&self) -> impl ExactSizeIterator<Item = (&str, &Method)> {
        self.methods.iter().map(|(path, method)| (path.as_str(), method))
    }
}

impl PartialEq for Descriptors {
    fn eq(&self, other: &Self) -> bool {
        self.sha256 == other.sha256
    }
}

impl Eq for Descriptors {}

impl fmt::Debug for Descriptors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Descriptors({})", self.sha256)
    }
}

impl Method {
    /// The name without the service.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// The type of its requests.
    pub fn input(&self) -> MessageDescriptor {
        self.0.input()
    }

    /// Whether a call can have any number of messages.
    pub fn is_client_stream(&self) -> bool {
        self.0.is_client_streaming()
    }

    /// Whether it has the option `idempotency_level = NO_SIDE_EFFECTS`.
    pub fn has_no_side_effects(&self) -> bool {
        let options = self.0.method_descriptor_proto().options.as_ref();
        options.is_some_and(|all| all.idempotency_level() == IdempotencyLevel::NoSideEffects)
    }

    /// Whether a decoded request can have a value at this path of field names, list indices and
    /// map keys.
    pub fn has_field(&self, path: &[String]) -> bool {
        let mut kind = Kind::Message(self.input());
        let mut names = path.iter();
        while let Some(name) = names.next() {
            let Kind::Message(message) = &kind else { return false };
            if message.full_name() == ANY && name == "value" {
                return true;
            }
            let field = if message.is_map_entry() {
                message.get_field(2)
            } else {
                message.get_field_by_name(name)
            };
            let Some(field) = field else { return false };
            if field.is_list() && names.next().is_some_and(|at| at.parse::<usize>().is_err()) {
                return false;
            }
            kind = field.kind();
            if let Some(known) = kind.as_message().and_then(WellKnown::of) {
                return known == WellKnown::Json || names.next().is_none();
            }
        }
        true
    }
}
