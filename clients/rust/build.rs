//! Generates the gRPC clients. The crate `approval-api` has their messages.

use tonic_prost_build::{Config, configure};

const PROTO: &str = "approvals/v1/approvals.proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/{PROTO}");
    let mut config = Config::new();
    config.extern_path(".approvals.v1", "::approval_api::proto");
    let descriptors = protox::compile([PROTO], ["proto"])?;
    configure().build_server(false).compile_fds_with_config(descriptors, config)?;
    Ok(())
}
