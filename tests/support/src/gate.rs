//! The Rust client, connected to test servers.

use std::net::SocketAddr;

use approval_client::{Builder, Gate};

use crate::program::Token;

/// A gate to some servers, which it tries in this order.
pub fn to(servers: &[SocketAddr], token: &Token) -> Builder {
    let urls: Vec<String> = servers.iter().map(|address| format!("http://{address}")).collect();
    let (first, others) = urls.split_first().unwrap();
    others
        .iter()
        .fold(Gate::builder(first).token_file(token.path()).keep_order(), Builder::endpoint)
}

/// A subject's gate with custom settings. It keeps working after its token file is deleted.
pub async fn gate_of(
    subject: &str,
    servers: &[SocketAddr],
    change: impl FnOnce(Builder) -> Builder,
) -> Gate {
    let token = Token::of(subject);
    change(to(servers, &token)).connect().await.unwrap()
}
