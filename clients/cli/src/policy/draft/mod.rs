//! `policy draft`: prints a backend for the policy, from an OpenAPI description or an MCP server.

use std::{
    ffi::OsString,
    io::{self, Write},
};

use anyhow::{Context, Error, Result};
use approval_api::names::BackendName;
use approval_core::policy::draft::{self, Draft};

mod description;
mod tool_list;

/// The size limit for an API description or an MCP server's output. GitHub's description is 13 MB.
const MAX_INPUT_BYTES: usize = 64 << 20;

/// The comments in the draft list all warnings.
const MAX_PRINTED_WARNINGS: usize = 10;

#[derive(clap::Args)]
#[command(
    group(clap::ArgGroup::new("input").required(true).args(["openapi", "mcp"])),
    after_help = "\
The draft allows reads, holds every write, and starts in observe mode. Review it before you enforce it.

Examples:
  approvalctl policy draft --backend gitea \\
    --openapi http://127.0.0.1:3000/swagger.v1.json >> policy.toml
  approvalctl policy draft --backend git --mcp -- uvx mcp-server-git \\
    >> policy.toml"
)]
pub(crate) struct DraftArgs {
    /// The backend's name. It is also the workspace, and starts the name of each action.
    #[arg(long, value_name = "NAME", value_parser = |name: &str| BackendName::parse(name))]
    backend: BackendName,
    /// An OpenAPI 3 or Swagger 2 description, in JSON or YAML.
    #[arg(long, value_name = "FILE|URL")]
    openapi: Option<String>,
    /// The prefix of all paths, such as /admin/realms [default: the description's]
    #[arg(long, value_name = "PATH", conflicts_with = "mcp")]
    base_path: Option<String>,
    /// Start COMMAND as an MCP server that speaks stdio, and list its tools. No tool is called.
    #[arg(long, requires = "command")]
    mcp: bool,
    /// The server's command and its arguments.
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "openapi")]
    command: Vec<OsString>,
}

pub(super) async fn run(arguments: DraftArgs) -> Result<()> {
    let DraftArgs { backend, openapi, base_path, command, .. } = arguments;
    let draft = match openapi {
        Some(location) => {
            let document = description::load(&location).await.context("--openapi")?;
            draft::from_openapi(&document, &backend, base_path.as_deref())
        }
        None => draft::from_tools(&tool_list::fetch(&command).await.context("--mcp")?, &backend),
    };
    let Draft { text, warnings, held, allowed } = draft.map_err(Error::msg)?;
    io::stdout().write_all(text.as_bytes()).context("cannot write the draft")?;
    for warning in warnings.iter().take(MAX_PRINTED_WARNINGS) {
        eprintln!("warning: {warning}");
    }
    if warnings.len() > MAX_PRINTED_WARNINGS {
        let more = warnings.len() - MAX_PRINTED_WARNINGS;
        eprintln!("warning: and {more} more, in the comments at the top of the draft");
    }
    eprintln!("Drafted the backend {backend} in observe mode: {held} held, {allowed} allowed.");
    Ok(())
}
