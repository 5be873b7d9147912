//! Puts PostgreSQL some milliseconds away. It uses threads, because tokio's timers round up to
//! milliseconds, and a busy runtime would add its own delay.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    path::Path,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use tokio_postgres::{Config, config::Host};

/// Returns a URL for the same database, at which each round trip takes this much longer. The relay
/// runs until the process ends.
pub fn distant_url(url: &str, round_trip: Duration) -> String {
    let config: Config = url.parse().unwrap();
    let [Host::Unix(dir)] = config.get_hosts() else { panic!("not one socket: {config:?}") };
    let socket = dir.join(".s.PGSQL.5432");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // While PostgreSQL is down, the client's connection is closed.
            let _ = forward(client, &socket, round_trip);
        }
    });

    let user = config.get_user().unwrap();
    let name = config.get_dbname().unwrap();
    format!("host=127.0.0.1 port={port} user={user} dbname={name}")
}

fn forward(mut to_client: TcpStream, socket: &Path, delay: Duration) -> io::Result<()> {
    to_client.set_nodelay(true)?;
    let mut from_client = to_client.try_clone()?;
    let mut to_database = UnixStream::connect(socket)?;
    let mut from_database = to_database.try_clone()?;
    let (sender, in_flight) = mpsc::channel();

    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from_client.read(&mut buffer) {
            let _ = sender.send((Instant::now() + delay, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to_database.write_all(&bytes)?;
        }
        to_database.shutdown(Shutdown::Both)
    });
    thread::spawn(move || {
        let _ = io::copy(&mut from_database, &mut to_client);
        to_client.shutdown(Shutdown::Both)
    });
    Ok(())
}
