//! `proxy`: starts the reverse proxy of the crate `approval-proxy`.

use std::process::ExitCode;

use anyhow::Result;
use approval_proxy::ProxyArgs;

use crate::{
    authority::{Authority, ConnectionArgs},
    exit::exit_code,
};

#[derive(clap::Args)]
#[command(after_help = "\
The policy's routes define which requests need approval. Give the proxy a requester's token; it \
never uses the token from `login`. Make sure that clients cannot reach the backend directly, or \
give the backend's credential only to the proxy, with --backend-headers.

Examples:
  approvalctl proxy --backend gitea --to http://127.0.0.1:3000 --user agent-7 \\
    --token-file backend.token")]
pub struct ProxyCommand {
    #[command(flatten)]
    proxy: ProxyArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub async fn run(ProxyCommand { proxy, connection }: ProxyCommand) -> Result<ExitCode> {
    let settings = approval_proxy::Settings::load(proxy)?;
    match connection.open_for_agent().await {
        Ok(Authority { gate, server, namespace }) => {
            approval_proxy::run(settings, approval_proxy::Authority { gate, server, namespace })
                .await
        }
        Err(failure) => Ok(exit_code(Err(failure))),
    }
}
