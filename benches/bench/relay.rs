//! A relay between a server and PostgreSQL that counts statements and adds latency. It uses
//! threads, because tokio's timers round up to milliseconds.

use std::{
    fs,
    io::{self, BufReader, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use tokio_postgres::{Config, config::Host};

use super::Bench;

/// The types of the messages Query and Execute (PostgreSQL documentation, "Message Formats").
const STATEMENT_TYPES: [u8; 2] = *b"QE";

#[derive(Clone)]
pub struct Relay {
    round_trip: Duration,
    statements: Arc<AtomicUsize>,
    /// The URL through the relay, without a user.
    pub url: String,
}

impl Bench {
    /// Replaces the first server with one that reaches the database through a relay.
    pub async fn restart_behind_relay(&mut self, round_trip: Duration) -> Relay {
        let database: Config = self.url.parse().unwrap();
        let [Host::Unix(dir)] = database.get_hosts() else { panic!("not a socket") };
        let socket = dir.join(".s.PGSQL.5432");
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let url = format!("host=127.0.0.1 port={port} dbname=bench");
        let relay = Relay { round_trip, statements: Arc::default(), url };
        let accepting = relay.clone();
        thread::spawn(move || -> io::Result<()> {
            loop {
                accepting.forward(listener.accept()?.0, UnixStream::connect(&socket)?)?;
            }
        });

        let direct = toml::Value::from(self.cluster.url_as("service", "bench")).to_string();
        let relayed = format!("\"{} user=service\"", relay.url);
        let config = fs::read_to_string(&self.config).unwrap();
        assert!(config.contains(&direct), "the server is behind a relay already");
        fs::write(&self.config, config.replace(&direct, &relayed)).unwrap();
        self.restart_server().await;
        relay
    }
}

impl Relay {
    /// The statements so far, including BEGIN and COMMIT.
    pub fn statements(&self) -> usize {
        self.statements.load(Ordering::Relaxed)
    }

    fn forward(&self, mut server: TcpStream, mut database: UnixStream) -> io::Result<()> {
        server.set_nodelay(true)?;
        let from_server = BufReader::new(server.try_clone()?);
        let mut from_database = database.try_clone()?;
        let (sender, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
        let relay = self.clone();
        thread::spawn(move || relay.read_messages(from_server, &sender));
        thread::spawn(move || {
            for (due, bytes) in delayed {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                database.write_all(&bytes)?;
            }
            database.shutdown(Shutdown::Both)
        });
        thread::spawn(move || io::copy(&mut from_database, &mut server));
        Ok(())
    }

    fn read_messages(
        &self,
        mut from: BufReader<TcpStream>,
        to: &mpsc::Sender<(Instant, Vec<u8>)>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        // Starts at the length, because a session's first message has no type.
        loop {
            let mut length = [0; 4];
            from.read_exact(&mut length)?;
            bytes.extend(length);
            let body_length = u64::from(u32::from_be_bytes(length)) - 4;
            from.by_ref().take(body_length).read_to_end(&mut bytes)?;
            if from.buffer().is_empty() {
                let due = Instant::now() + self.round_trip;
                to.send((due, std::mem::take(&mut bytes))).map_err(io::Error::other)?;
            }
            let mut kind = [0];
            from.read_exact(&mut kind)?;
            bytes.extend(kind);
            if STATEMENT_TYPES.contains(&kind[0]) {
                self.statements.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
