//! Compiles the gRPC services. Their messages are in the crate `approval-api`. protox parses the
//! proto files, so the build does not need protoc.

use std::{env, fs, path::PathBuf};

use prost::Message;
use tonic_prost_build::{Config, configure};

/// These import the other files of the API.
const CONTRACT: [&str; 6] = [
    "approvals/v1/approval_service.proto",
    "approvals/v1/errors.proto",
    "approvals/v1/http_checks.proto",
    "approvals/v1/workspaces.proto",
    "approvals/v1alpha/reports.proto",
    "approvals/v1alpha/tool_calls.proto",
];

/// The part of Envoy's API that the server implements.
const ENVOY: &str = "envoy/service/auth/v3/external_auth.proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::Compiler::new(["proto"])?
        .include_source_info(true)
        .include_imports(true)
        .open_files(CONTRACT.into_iter().chain([ENVOY]))?
        .encode_file_descriptor_set();
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("approvals.bin"), &descriptors)?;

    let mut config = Config::new();
    config.extern_path(".approvals.v1", "::approval_api::proto");
    config.extern_path(".approvals.v1alpha", "::approval_api::proto::v1alpha");
    config.extern_path(".envoy.service.auth.v3", "::approval_api::proto::envoy");
    configure()
        // Disable the generated v1 clients, because the crate `approval-client` has them.
        .client_mod_attribute("approvals.v1", "#[cfg(false)]")
        .compile_fds_with_config(Message::decode(descriptors.as_slice())?, config)?;
    Ok(())
}
