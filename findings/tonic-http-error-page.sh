#!/usr/bin/env bash
# Calls a gRPC method with tonic 0.14.11, at an HTTP/2 server that answers 502, as a load balancer
# does while its backend restarts.
# gRPC maps HTTP 502 to UNAVAILABLE, so one would expect that code with or without an error page.
# Instead tonic reads the page as a gRPC message, and takes its first character for a flag.
# Seen on 2026-12-30: UNAVAILABLE without a body, and INTERNAL, "invalid compression flag: 60", with one.
# This hurts clients that retry only UNAVAILABLE: behind nginx, they give up during a restart.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src

cat >Cargo.toml <<'TOML'
[package]
name = "error-page"
edition = "2024"

[dependencies]
axum = { version = "=0.8.9", default-features = false, features = ["http2", "tokio"] }
tokio = { version = "=1.55.1", features = ["macros", "rt"] }
tonic = "=0.14.11"
tonic-health = "=0.14.11"
TOML

cat >src/main.rs <<'RUST'
use axum::{Router, http::StatusCode, response::Html};
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    for (name, page) in [("no body", ""), ("a page", "<h1>Bad Gateway</h1>")] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let answer = move |_: axum::body::Bytes| async move { (StatusCode::BAD_GATEWAY, Html(page)) };
        tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());

        let channel = Endpoint::new(url).unwrap().connect().await.unwrap();
        let status = HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap_err();
        let names_flag = status.message().contains("invalid compression flag: 60");
        println!("{name}: {:?}, names a compression flag: {names_flag}", status.code());
    }
}
RUST

got=$(cargo run --quiet)
want='no body: Unavailable, names a compression flag: false
a page: Internal, names a compression flag: true'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
