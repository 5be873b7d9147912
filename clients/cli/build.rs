//! Generates the clients of the experimental API, which `approval-client` omits.

use tonic_prost_build::{Config, configure};

const SERVICES: [&str; 2] =
    ["approvals/v1alpha/reports.proto", "approvals/v1alpha/tool_calls.proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/approvals/v1alpha");
    let mut config = Config::new();
    config.extern_path(".approvals.v1alpha", "::approval_api::proto::v1alpha");
    let descriptors = protox::compile(SERVICES, ["proto"])?;
    configure().build_server(false).compile_fds_with_config(descriptors, config)?;
    Ok(())
}
