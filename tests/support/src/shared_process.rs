//! Processes that all tests of a run share. `cargo test` runs the tests as threads of one process,
//! but nextest starts a process for each.

use std::{
    env,
    fs::{self, File},
    os::unix::process::{CommandExt, parent_id},
    path::PathBuf,
    process::{self, Command, Stdio},
};

/// The first test process of a run calls `start`, and records the path that it returns for the
/// others. Call this once per process and name.
pub fn find_or_start(name: &str, start: impl FnOnce() -> PathBuf) -> PathBuf {
    let Ok(run_id) = env::var("NEXTEST_RUN_ID") else { return start() };
    let record = crate::program::scratch_directory().join(format!("{name}-{run_id}"));
    let lock = File::options().create(true).append(true).open(&record).unwrap();
    lock.lock().unwrap();
    if lock.metadata().unwrap().len() == 0 {
        fs::write(&record, start().to_str().unwrap()).unwrap();
    }
    fs::read_to_string(&record).unwrap().into()
}

/// Keeps a pipe open until the run ends, even by SIGKILL.
pub fn hold_until_run_ends(pipe: impl Into<Stdio>) {
    let runner = if env::var("NEXTEST_RUN_ID").is_ok() { parent_id() } else { process::id() };
    let mut holder = Command::new("sh");
    holder.arg("-c").arg(format!("while kill -0 {runner}; do sleep 1; done &"));
    holder.stdin(Stdio::null()).stdout(pipe).stderr(Stdio::null());
    // nextest kills the process group of a test that times out.
    assert!(holder.process_group(0).status().unwrap().success());
}
