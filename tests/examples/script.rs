//! The `run` script of an example.

use std::{net::SocketAddr, path::Path};

use nix::sys::signal::Signal;
use test_support::{documents::root, processes::send_signal, program};
use tokio::process::{Child, Command};

/// The command that starts `examples/NAME`, with a new data directory in `dir`.
pub fn run_command(name: &str, address: SocketAddr, dir: &Path) -> Command {
    let path = format!("{}:{}", program::directory().display(), std::env::var("PATH").unwrap());
    let mut run = Command::new(root().join("examples").join(name).join("run"));
    run.arg(address.port().to_string()).env("PATH", path).env("TMPDIR", dir);
    run
}

pub struct Script(pub Child);

impl Drop for Script {
    /// SIGKILL would leave the script's servers running.
    fn drop(&mut self) {
        let script = &mut self.0;
        send_signal(script, Signal::SIGTERM);
        while script.try_wait().unwrap().is_none() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}
