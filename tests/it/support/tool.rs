//! Third-party binaries that the tests run.

use std::{
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::{Mutex, PoisonError},
};

use tokio::{net::TcpStream, process::Child};

/// The path of a tool from `scripts/tool`, which downloads it on first use. `make test-all`
/// fetches all tools up front and passes their paths in variables: `PYTHON_MCP` for `python-mcp`.
///
/// # Panics
///
/// In `make test`: a test that needs a tool must be listed in `tests/extended.txt`.
pub fn tool(name: &str) -> String {
    // Parallel tests would otherwise download the same tool several times.
    static FETCH_LOCK: Mutex<()> = Mutex::new(());
    let variable = name.to_uppercase().replace('-', "_");
    std::env::var(variable).unwrap_or_else(|_| {
        let _guard = FETCH_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/tool"));
        let found = script.arg(name).env_remove("RUSTC_BOOTSTRAP").output().expect("the script");
        let errors = String::from_utf8_lossy(&found.stderr);
        assert!(found.status.success(), "`scripts/tool {name}` failed: {errors}");
        String::from_utf8(found.stdout).expect("a path").trim().to_owned()
    })
}

/// A tool that some machines cannot have. `None`: the test is skipped. CI must have all tools.
pub fn optional_tool(name: &str) -> Option<String> {
    let path = tool(name);
    if !path.is_empty() {
        return Some(path);
    }
    assert!(std::env::var_os("CI").is_none(), "CI must not skip the tests with {name}");
    eprintln!("skipped: there is no {name}");
    None
}

/// Starts a server, and waits until it accepts connections. It is killed when it is dropped.
pub async fn listening(command: &mut tokio::process::Command, address: SocketAddr) -> Child {
    let mut child = command.kill_on_drop(true).spawn().expect("started");
    while TcpStream::connect(address).await.is_err() {
        assert_eq!(child.try_wait().expect("a child"), None, "{command:?} has ended");
        crate::poll::pause().await;
    }
    child
}
