//! `policy draft`: prints a backend for the policy, for an HTTP, gRPC or GraphQL API or an MCP
//! server.

use std::{
    ffi::OsString,
    io::{self, Write},
};

use anyhow::{Context, Error, Result};
use approval_api::names::{BackendName, WorkspaceId};

use crate::draft::{self, Draft, Options};

mod description;
mod descriptors;
mod reflection;
mod tool_list;

/// The size limit for an API description or an MCP server's output. GitHub's description is 13 MB.
const MAX_INPUT_BYTES: usize = 64 << 20;

/// The comments in the draft list all warnings.
const MAX_PRINTED_WARNINGS: usize = 10;

#[derive(clap::Args)]
#[command(
    group(clap::ArgGroup::new("input").args(["openapi", "grpc", "graphql", "mcp"])),
    after_help = "\
The draft allows reads and holds every write. Review it, because it can miss a read that writes.

It grants no role.

Examples:
  approvalctl policy draft --backend shop >> policy.toml
  approvalctl policy draft --backend gitea --observe \\
    --openapi http://127.0.0.1:3000/swagger.v1.json >> policy.toml
  approvalctl policy draft --backend git --workspace alice --self-approval \\
    --mcp -- uvx mcp-server-git >> policy.toml"
)]
pub(crate) struct DraftArgs {
    /// The backend's name. It starts the name of each action.
    #[arg(long, value_name = "NAME", value_parser = |name: &str| BackendName::parse(name))]
    backend: BackendName,
    /// The workspace of held requests. The proxy or agent must be a requester there [default: the
    /// backend's name]
    #[arg(long, value_name = "ID", value_parser = |id: &str| WorkspaceId::parse(id))]
    workspace: Option<WorkspaceId>,
    /// Let people approve what their own agent requests.
    #[arg(long)]
    self_approval: bool,
    /// Only count what the draft would hold or refuse, and let every request pass.
    #[arg(long)]
    observe: bool,
    /// An OpenAPI 3 or Swagger 2 description, in JSON or YAML, to find GETs that write, POSTs that
    /// read, and secret fields.
    #[arg(long, value_name = "FILE|URL")]
    openapi: Option<String>,
    /// A gRPC server with reflection (HOST:PORT, or https://HOST for TLS), or a descriptor set. A
    /// server's descriptors are saved as NAME.binpb.
    #[arg(long, value_name = "ADDRESS|FILE")]
    grpc: Option<String>,
    /// The path of a GraphQL endpoint, such as /graphql. No schema is needed.
    #[arg(long, value_name = "PATH", conflicts_with = "header")]
    graphql: Option<String>,
    /// A header for fetching the description, or @FILE with one on each line. Can be repeated.
    #[arg(long, value_name = "NAME: VALUE", conflicts_with = "mcp")]
    header: Vec<String>,
    /// The prefix of all paths, such as /admin/realms [default: the description's]
    #[arg(long, value_name = "PATH", requires = "openapi", conflicts_with_all = ["grpc", "graphql", "mcp"])]
    base_path: Option<String>,
    /// Start COMMAND as an MCP server that speaks stdio, and list its tools. No tool is called.
    #[arg(long, requires = "command")]
    mcp: bool,
    /// The server's command and its arguments.
    #[arg(last = true, value_name = "COMMAND", requires = "mcp", conflicts_with_all = ["openapi", "grpc", "graphql"])]
    command: Vec<OsString>,
}

pub(super) async fn run(arguments: DraftArgs) -> Result<()> {
    let DraftArgs {
        backend,
        workspace,
        self_approval,
        observe,
        openapi,
        grpc,
        graphql,
        header,
        base_path,
        mcp,
        command,
    } = arguments;
    let options = Options { backend, workspace, self_approval, observe };
    let headers = description::headers(&header).context("--header")?;

    let draft = match openapi {
        Some(location) => {
            let document = description::load(&location, headers).await.context("--openapi")?;
            draft::from_openapi(&document, &options, base_path.as_deref())
        }
        None if mcp => {
            draft::from_tools(&tool_list::fetch(&command).await.context("--mcp")?, &options)
        }
        None => match (grpc, graphql) {
            (Some(location), _) => {
                Ok(descriptors::draft(&location, headers, &options).await.context("--grpc")?)
            }
            (None, Some(path)) => draft::for_graphql(&path, &options),
            (None, None) => draft::without_description(&options),
        },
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
    let backend = options.backend;
    let mode = if observe { " in observe mode" } else { "" };
    eprintln!("Drafted the backend {backend}{mode}: {held} held, {allowed} allowed.");
    Ok(())
}
