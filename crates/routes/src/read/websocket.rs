//! WebSocket handshakes. The gate sees none of the messages that follow one.

use crate::{HttpRequest, ParsedRequest, Route};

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

impl ParsedRequest<'_> {
    /// Whether the request's route, and that of every other interpretation of its path, has
    /// `websocket = true`.
    pub(crate) fn has_websocket_route(&self) -> bool {
        let passes_sockets = |route: &Route| route.websocket;
        self.path.readings().all(|path| self.route_of(path).is_ok_and(passes_sockets))
    }
}
