//! The summary of a run.

use std::{collections::BTreeMap, time::Duration};

use test_support::history::record::Call;

use super::fault::Fault;

#[derive(Default)]
pub struct Summary {
    /// How long writes paused in each failover.
    pub pauses: BTreeMap<Fault, Vec<Duration>>,
    pub calls: usize,
    pub events: usize,
    pub cancelled: i64,
    pub violations: Vec<String>,
}

impl Summary {
    pub fn print(&mut self) {
        println!("\n{:34}{:>9}{:>16}{:>9}", "fault", "failovers", "pause, median", "longest");
        for (fault, pauses) in &mut self.pauses {
            pauses.sort();
            let [median, longest] =
                [pauses[pauses.len() / 2], pauses[pauses.len() - 1]].map(|it| it.as_secs_f64());
            println!("{:34}{:>9}{median:>14.1} s{longest:>7.1} s", fault.name(), pauses.len());
        }
        println!(
            "{} failovers, {} COMMITs cancelled\n{} calls and {} events checked: {} violations",
            self.pauses.values().map(Vec::len).sum::<usize>(),
            self.cancelled,
            self.calls,
            self.events,
            self.violations.len(),
        );
        for violation in self.violations.iter().take(20) {
            println!("  {violation}");
        }
    }
}

/// The longest time without an acknowledged write.
pub fn pause(calls: &[Call], from: Duration, to: Duration) -> Duration {
    let writes = calls.iter().filter(|call| call.is_acknowledged_write());
    let ends = writes.map(|call| call.ended).filter(|ended| (from..to).contains(ended));
    let mut ends: Vec<_> = ends.chain([from, to]).collect();
    ends.sort();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}
