//! Ports for programs that cannot listen on port 0.

use std::{
    net::{SocketAddr, TcpListener},
    sync::atomic::{AtomicU32, Ordering},
};

/// A port that no other test gets. It is below 32768, where the system gives none away. A port that
/// the system has chosen may be chosen again as soon as it is closed.
pub fn free_port() -> u16 {
    static PORTS_TAKEN: AtomicU32 = AtomicU32::new(0);
    loop {
        // Two runs on one machine begin at different ports. Every other port stays unused, because
        // Vault also listens on the one after its own.
        let number = std::process::id() % 100 * 200 + PORTS_TAKEN.fetch_add(2, Ordering::Relaxed);
        let port = 12_000 + (number % 20_000) as u16;
        if TcpListener::bind(("0.0.0.0", port)).is_ok() {
            return port;
        }
    }
}

/// An address without a listener. No other test gets it.
pub fn unused_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}
