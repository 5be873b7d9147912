//! The resource usage of the first server and the database, from `/proc` (proc(5)).

use std::{fs, time::Duration};

use nix::{time::clock_getcpuclockid, unistd::Pid};

use super::{
    Bench,
    measure::{Costs, Figures},
};

impl Bench {
    pub fn server_pid(&self) -> Pid {
        Pid::from_raw(self.servers[0].process.id().unwrap().cast_signed())
    }

    pub fn server_kib(&self) -> i64 {
        counter(self.server_pid(), "status", "VmRSS:")
    }

    pub fn server_cpu(&self) -> Duration {
        cpu_time(self.server_pid()).unwrap()
    }

    fn all_servers_cpu(&self) -> Duration {
        let pids = self.servers.iter().filter_map(|server| server.process.id());
        pids.filter_map(|pid| cpu_time(Pid::from_raw(pid.cast_signed()))).sum()
    }

    /// The processor time of all processes of the database, also those that have ended.
    pub fn database_cpu(&self) -> Duration {
        let postmaster = self.cluster.pid().unwrap().to_string();
        let children = fs::read_to_string(format!("/proc/{postmaster}/task/{postmaster}/children"));
        let children = children.unwrap();
        let running = children.split_whitespace().chain([&*postmaster]);
        let running = running.filter_map(|pid| cpu_time(Pid::from_raw(pid.parse().ok()?)));
        // After the name in brackets, fields 14 and 15 count ended children, in ticks of 10 ms.
        let stat = fs::read_to_string(format!("/proc/{postmaster}/stat")).unwrap();
        let ended = stat.rsplit(')').next().unwrap().split_whitespace().skip(13).take(2);
        let ticks: u64 = ended.map(|field| field.parse::<u64>().unwrap()).sum();
        running.sum::<Duration>() + Duration::from_millis(10 * ticks)
    }

    /// Measures calls, and their costs for the database.
    pub async fn with_costs(&self, measuring: impl Future<Output = Figures>) -> Figures {
        let client = self.connect().await;
        let wal = async || {
            let written = "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint";
            let row = client.query_one(written, &[]).await.unwrap();
            row.get::<_, i64>(0).cast_unsigned()
        };
        let cpu = self.database_cpu();
        let written = wal().await;
        let server_cpu = self.all_servers_cpu();
        let figures = measuring.await;
        let calls = u32::try_from(figures.calls).unwrap();
        let cpu = self.database_cpu().saturating_sub(cpu) / calls;
        let server_cpu = (self.all_servers_cpu() - server_cpu) / calls;
        let database =
            Costs { server_cpu, cpu, wal_bytes: (wal().await - written) / u64::from(calls) };
        Figures { database, ..figures }
    }
}

/// The number after a name in a file of `/proc/PID`.
pub fn counter(pid: Pid, file: &str, name: &str) -> i64 {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
    let line = text.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).and_then(|count| count.parse().ok()).unwrap()
}

/// `None`: the process has ended.
pub fn cpu_time(pid: Pid) -> Option<Duration> {
    clock_getcpuclockid(pid).and_then(|clock| clock.now()).ok().map(Duration::from)
}

/// The largest resident size of a process so far. `None` once it has ended.
pub fn peak_kib(pid: u32) -> Option<i64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}
