//! `approval-authority`: parses the command line, runs one command, exits with its code.

use std::process::ExitCode;

use approval_authority::commands;

/// glibc keeps the memory that parsing a large policy has freed, so a server would stay at the peak
/// of its largest reload. jemalloc's background thread returns it within about ten seconds.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    commands::main()
}
