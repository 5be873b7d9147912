//! Signals for child processes, and for those of a PostgreSQL cluster.

use approval_store::postgres::Cluster;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::process::Child;

/// The processes of a cluster, the postmaster first, so that it does not see its children go.
pub fn processes(cluster: &Cluster) -> Vec<i32> {
    let postmaster = cluster.pid().unwrap();
    let children = format!("/proc/{postmaster}/task/{postmaster}/children");
    let children = std::fs::read_to_string(children).unwrap();
    let children = children.split_whitespace().map(|pid| pid.parse().unwrap());
    [postmaster].into_iter().chain(children).collect()
}

/// Sends a signal to processes. Returns once those that were killed have ended: a new server is
/// refused while one of them still holds the old one's memory.
pub fn signal(processes: &[i32], signal: Signal) {
    for pid in processes {
        let _ = kill(Pid::from_raw(*pid), signal);
    }
    while signal == Signal::SIGKILL && processes.iter().any(is_running) {
        std::thread::yield_now();
    }
}

fn is_running(pid: &i32) -> bool {
    process_state(*pid).is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// Whether no thread of a process is running, or waits for a processor.
pub fn is_idle(child: &Child) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", child.id().unwrap()));
    let mut ids = threads.unwrap().map(|thread| thread.unwrap().file_name());
    ids.all(|id| process_state(id.to_str().unwrap().parse().unwrap()) != Some('R'))
}

/// The state's letter, as in proc(5). `None` if there is no such process.
fn process_state(pid: i32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().and_then(|rest| rest.chars().next())
}

/// A frozen cluster, as in a network partition. It resumes when this is dropped.
pub struct FrozenCluster(Vec<i32>);

impl FrozenCluster {
    pub fn of(cluster: &Cluster) -> Self {
        // The postmaster first, or it could start a backend that is missing from the list.
        let postmaster = processes(cluster)[0];
        signal(&[postmaster], Signal::SIGSTOP);
        while process_state(postmaster).is_some_and(|state| state != 'T') {
            std::thread::yield_now();
        }
        let silence = Self(processes(cluster));
        signal(&silence.0, Signal::SIGSTOP);
        silence
    }
}

impl Drop for FrozenCluster {
    fn drop(&mut self) {
        signal(&self.0, Signal::SIGCONT);
    }
}

pub fn send_signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().unwrap().cast_signed()), signal).unwrap();
}
