//! Generates the protobuf messages. protox parses the proto itself, so no protoc is needed.

#[cfg(not(feature = "proto"))]
fn main() {
    println!("cargo:rerun-if-changed=build.rs");
}

#[cfg(feature = "proto")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    use std::{env, fs, path::PathBuf};

    use prost::Message;

    /// These import the other files of the API.
    const PROTO_FILES: [&str; 6] = [
        "approvals/v1/approval_service.proto",
        "approvals/v1/errors.proto",
        "approvals/v1/http_checks.proto",
        "approvals/v1/workspaces.proto",
        "approvals/v1alpha/reports.proto",
        "approvals/v1alpha/tool_calls.proto",
    ];
    const ENVOY: &str = "envoy/service/auth/v3/external_auth.proto";

    println!("cargo:rerun-if-changed=proto/approvals");
    println!("cargo:rerun-if-changed=proto/envoy");
    let descriptors = protox::compile(PROTO_FILES, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("approvals.bin"), descriptors.encode_to_vec())?;
    let stable = descriptors.file.iter().filter(|file| file.package() == "approvals.v1");
    let requests = stable.flat_map(|file| &file.message_type).filter(|message| {
        message.name().ends_with("Request")
            && message.field.iter().any(|field| field.name() == "namespace")
    });
    let requests: Vec<String> =
        requests.map(|request| format!("super::{}", request.name())).collect();
    fs::write(out.join("namespaced.rs"), format!("impl_namespaced!({});", requests.join(", ")))?;
    let mut config = prost_build::Config::new();
    // The type name lets a message look up its descriptor, which defines its JSON form.
    config.enable_type_names();
    // Contexts stay encoded: see src/proto/object.rs.
    config.extern_path(".google.protobuf.Struct", "crate::proto::Struct");
    // Bodies and headers of requests are read without a copy.
    config.bytes([
        ".envoy.service.auth.v3",
        ".approvals.v1.CheckHttpRequestRequest",
        ".approvals.v1.HttpHeader",
    ]);
    config.compile_fds(protox::compile(PROTO_FILES.into_iter().chain([ENVOY]), ["proto"])?)?;
    Ok(())
}
