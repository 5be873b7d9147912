//! The limits of connections to clients and to the backend.

use std::time::Duration;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The headers and the buffered body must fit into one check.
pub(super) const MAX_HEADER_BYTES: usize = 64 * 1024;

/// The limit of each connection's buffers. hyper's default is about 400 KiB.
pub(super) const MAX_BUFFER_BYTES: usize = 128 * 1024;

/// How much an HTTP/2 stream may send before the proxy has passed it on.
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
