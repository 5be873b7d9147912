//! `approvalctl`: parses the command line, runs one command, exits with its code.

use std::{env, process::ExitCode};

fn main() -> ExitCode {
    approval_cli::main(&env::args_os().collect::<Vec<_>>())
}
