//! Third-party binaries that the tests run.

use std::{net::SocketAddr, path::Path, process::Command};

use tokio::{net::TcpStream, process::Child};

use crate::poll::Wait;

/// The path of a tool from `scripts/tool`, which downloads it on first use, but never with `sudo`.
///
/// # Panics
///
/// If the tool is not available, with a message that says what to install. Always in `make test`,
/// which needs only PostgreSQL.
pub fn tool(name: &str) -> String {
    assert!(
        std::env::var_os("ONLY_POSTGRES").is_none(),
        "mark this test with #[ignore = \"needs {name}\"], so that only `make test-all` runs it"
    );
    let mut script = Command::new(Path::new(env!("CARGO_WORKSPACE_DIR")).join("scripts/tool"));
    let found = script.arg(name).env("NO_SUDO", "1").output().unwrap();
    let errors = String::from_utf8_lossy(&found.stderr);
    assert!(found.status.success(), "`scripts/tool {name}` failed: {errors}");
    String::from_utf8(found.stdout).unwrap().trim().to_owned()
}

/// Starts a server, and waits until it accepts connections. It is killed when it is dropped.
pub async fn listening(command: &mut tokio::process::Command, address: SocketAddr) -> Child {
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let wait = Wait::until("the program listens");
    while TcpStream::connect(address).await.is_err() {
        assert_eq!(child.try_wait().unwrap(), None, "{command:?} has ended");
        wait.pause().await;
    }
    child
}
