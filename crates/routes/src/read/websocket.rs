//! WebSocket handshakes. The gate sees none of the messages that follow one.

use crate::HttpRequest;

impl HttpRequest<'_> {
    /// Whether it asks for a WebSocket and no other protocol, with a `GET` that has no body (RFC
    /// 6455, section 4.1).
    pub(crate) fn is_websocket_handshake(&self) -> bool {
        self.method == "GET"
            && self.header("upgrade").is_some_and(|name| name.eq_ignore_ascii_case("websocket"))
            && self.body.is_empty()
            && self.header("transfer-encoding").is_none()
            && self.length_proves_complete()
            && !self.says_partial()
    }
}
