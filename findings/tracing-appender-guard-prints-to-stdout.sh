#!/usr/bin/env bash
# Logs through the non-blocking writer of tracing-appender 0.2.6 to a slow destination, and drops
# its guard while the queue is full.
# One would expect a logging library to write only to its destination, or at most to stderr.
# Instead the guard prints a message of its own on stdout.
# Seen on 2026-12-31: Failed to send shutdown signal to logging worker. Error: Shutdown
# This hurts programs whose stdout is data, such as JSON or a protocol.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init --quiet --vcs none --name probe
cargo add --quiet tracing-appender@=0.2.6
cat >src/main.rs <<'RUST'
use std::{io::Write, sync::mpsc, thread, time::Duration};

/// Takes five seconds for a line, and reports when it begins.
struct Slow(mpsc::Sender<()>);

impl Write for Slow {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let _ = self.0.send(());
        thread::sleep(Duration::from_secs(5));
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn main() {
    let (begins, has_begun) = mpsc::channel();
    let (mut log, guard) = tracing_appender::non_blocking::NonBlockingBuilder::default()
        .buffered_lines_limit(1)
        .finish(Slow(begins));
    log.write_all(b"first\n").unwrap();
    has_begun.recv().unwrap();
    log.write_all(b"second\n").unwrap();
    drop(guard);
}
RUST
cargo build --quiet --target-dir target
seen=$(target/debug/probe)
echo "stdout: $seen"
[ "$seen" = "Failed to send shutdown signal to logging worker. Error: Shutdown" ]
