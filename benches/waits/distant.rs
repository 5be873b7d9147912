//! `approvalctl` on a laptop that is far from the server.
//!
//! The relay only delays data. A real network also has handshakes, TCP's slow start and limited
//! bandwidth.

use std::{io, net::SocketAddr, path::Path, time::Duration};

use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{Instant, sleep_until},
    try_join,
};

use crate::{
    bench::{
        Bench,
        table::{Sample, Scenario},
    },
    lookups, terminal,
};

const ROUND_TRIP: Duration = Duration::from_millis(20);

pub struct DistantClient {
    bench: Bench,
    relay: SocketAddr,
    pending_id: String,
}

impl Scenario for DistantClient {
    async fn start(program: &Path) -> Self {
        let bench = Bench::start_build(program).await;
        lookups::fill_history(&bench, 5_000).await;

        let backend = bench.caller("backend").await;
        let mut pending_id = String::new();
        for number in 0..50 {
            let context = json!({ "number": number, "plan": "~ instance_type\n".repeat(940) });
            pending_id = backend.require_pending("plans", "delete_workspace", &context).await;
        }

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = listener.local_addr().unwrap();
        let server: SocketAddr = bench.servers[0].address.parse().unwrap();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server));
            }
        });
        Self { bench, relay, pending_id }
    }

    async fn measure(&mut self) -> Vec<Sample> {
        let cases: [(&str, &[&str]); 3] = [
            ("`pending` with 50 requests of 15 KB", &["pending", "--namespace", "plans"]),
            ("`show` of one of them", &["show", &self.pending_id, "--namespace", "plans"]),
            ("a CSV of 5,000 approvals", &["list", "--output", "csv"]),
        ];

        let mut samples = Vec::new();
        for (name, arguments) in cases {
            samples.push(Sample {
                work: format!("{name}, {ROUND_TRIP:?} away / beside the server"),
                ms: self.run_ms(&self.relay.to_string(), arguments).await,
                reference_ms: self.run_ms(&self.bench.servers[0].address, arguments).await,
            });
        }
        samples
    }
}

impl DistantClient {
    async fn run_ms(&self, server: &str, arguments: &[&str]) -> f64 {
        let mut command = terminal::command(&self.bench, "alice", arguments);
        command.env("APPROVAL_AUTHORITY_SERVER", server);

        let start = Instant::now();
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        start.elapsed().as_secs_f64() * 1e3
    }
}

/// Delays the client's data by a whole round trip, without limiting its rate.
async fn forward(client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();

    let (sender, mut delayed) = mpsc::unbounded_channel();
    let receive = async move {
        let mut bytes = Vec::with_capacity(1 << 16);
        while from_client.read_buf(&mut bytes).await? > 0 {
            sender.send((Instant::now() + ROUND_TRIP, bytes.clone())).map_err(io::Error::other)?;
            bytes.clear();
        }
        io::Result::Ok(())
    };
    let deliver = async move {
        while let Some((due, bytes)) = delayed.recv().await {
            sleep_until(due).await;
            to_server.write_all(&bytes).await?;
        }
        io::Result::Ok(())
    };
    try_join!(receive, deliver, tokio::io::copy(&mut from_server, &mut to_client)).map(drop)
}
