//! Checks blocks and views with Slack's own SDK, which is independent of this stand-in.

use std::{path::Path, process::Stdio};

use serde_json::Value;
use tokio::{io::AsyncWriteExt, process::Command};

use crate::tool::tool;

/// Each item is a message's list of blocks, or a view. Returns the SDK's complaint.
pub async fn check_with_sdk(items: &[Value]) -> Result<(), String> {
    let package = tool("slack-sdk");
    let script =
        Path::new(env!("CARGO_WORKSPACE_DIR")).join("tests/support/src/peers/slack/sdk.py");
    let mut python = Command::new("python3");
    python.arg(script).env("PYTHONPATH", Path::new(&package).parent().unwrap());
    let mut child = python.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    let mut input = child.stdin.take().unwrap();
    input.write_all(&serde_json::to_vec(items).unwrap()).await.unwrap();
    drop(input);

    let output = child.wait_with_output().await.unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}
