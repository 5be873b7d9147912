//! Generates the client of `HttpCheckService`, which `approval-client` omits.

use tonic_prost_build::{Config, configure};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/approvals/v1/http_checks.proto");
    let mut config = Config::new();
    config.extern_path(".approvals.v1", "::approval_api::proto");
    let descriptors = protox::compile(["approvals/v1/http_checks.proto"], ["proto"])?;
    configure().build_server(false).compile_fds_with_config(descriptors, config)?;
    Ok(())
}
