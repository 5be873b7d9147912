//! Ports for programs that cannot listen on port 0.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

const FIRST_PORT: u16 = 12_000;
const BLOCKS: usize = 6_000;

/// A block has the port that a test gets, the next one, on which Vault also listens, and one that
/// reserves the block.
const BLOCK_SIZE: usize = 3;

/// A port that no other test gets, in any process. It is below 32768, where the system assigns
/// none. A port that the system has chosen may be chosen again as soon as it is closed.
pub fn free_port() -> u16 {
    let bind = |port: u16| TcpListener::bind(("0.0.0.0", port));
    let blocks = (FIRST_PORT..).step_by(BLOCK_SIZE).take(BLOCKS);
    // Processes start at different blocks, so that a test does not get the port of the one before.
    for port in blocks.cycle().skip(std::process::id() as usize % BLOCKS).take(BLOCKS) {
        if let Ok(reservation) = bind(port + 2)
            && bind(port).is_ok()
        {
            std::mem::forget(reservation);
            return port;
        }
    }
    panic!("all ports are in use");
}

/// An address without a listener. No other test gets it.
pub fn unused_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

/// A loopback host that no other test uses, so that a server's URL is known before it starts.
pub fn unused_host() -> SocketAddr {
    let [high, low] = free_port().to_be_bytes();
    (Ipv4Addr::new(127, high, low, 1), 8080).into()
}
