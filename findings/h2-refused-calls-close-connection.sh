#!/usr/bin/env bash
# An h2 0.4.21 server answers each request with 401 before it has read the body, as authentication
# middleware does. A client makes one such request after the other, and its five bytes of body are
# still on their way when the response arrives.
# h2 limits the small DATA frames that it buffers. It buffers none of these, so one would expect any
# number of requests to work. Instead it charges each frame to the connection, and never refunds it.
# Seen on 2027-01-04: GOAWAY "too_many_data_frames" after 131 requests, and none if the server reads the bodies.
# This hurts servers behind a proxy that keeps its connections, where other requests fail with them.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src

cat >Cargo.toml <<'TOML'
[package]
name = "refused-calls"
edition = "2024"

[dependencies]
h2 = "=0.4.21"
http = "1"
tokio = { version = "=1.55.1", features = ["io-util", "rt"] }
TOML

cat >src/main.rs <<'RUST'
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

async fn serve(socket: DuplexStream, reads_bodies: bool) {
    let mut server = h2::server::Builder::new();
    let mut connection = server.initial_connection_window_size(65_535).handshake::<_, &[u8]>(socket).await.unwrap();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        respond.send_response(http::Response::builder().status(401).body(()).unwrap(), true).unwrap();
        if reads_bodies {
            let mut body = request.into_body();
            tokio::spawn(async move { while let Some(Ok(_)) = body.data().await {} });
        }
    }
}

async fn send(socket: &mut DuplexStream, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let head = [0, 0, payload.len() as u8, kind, flags];
    let _closed = socket.write_all(&[&head[..], &stream.to_be_bytes(), payload].concat()).await;
}

async fn call_repeatedly(mut socket: DuplexStream) -> String {
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    send(&mut socket, SETTINGS, 0, 0, &[]).await;
    for answered in 0..1_000 {
        let stream = 2 * answered + 1;
        // POST http://a/
        send(&mut socket, HEADERS, 4, stream, &[0x83, 0x86, 0x84, 1, 1, b'a']).await;
        loop {
            let mut head = [0; 9];
            socket.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; head[2].into()];
            socket.read_exact(&mut payload).await.unwrap();
            match head[3] {
                HEADERS => break,
                GOAWAY => return format!("{} after {answered} requests", String::from_utf8_lossy(&payload[8..])),
                _ => {}
            }
        }
        send(&mut socket, DATA, 0, stream, b"hello").await;
        send(&mut socket, DATA, 1, stream, &[]).await;
    }
    "1000 requests answered".to_owned()
}

fn main() {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        for reads_bodies in [true, false] {
            let (client, server) = tokio::io::duplex(65_536);
            tokio::spawn(serve(server, reads_bodies));
            println!("reads bodies {reads_bodies}: {}", call_repeatedly(client).await);
        }
    });
}
RUST

got=$(cargo run --quiet)
want='reads bodies true: 1000 requests answered
reads bodies false: too_many_data_frames after 131 requests'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
