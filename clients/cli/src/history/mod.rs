//! `history`: the commands that read many approvals.

use clap::Subcommand;

use crate::exit::CommandFailure;

mod export;
pub(crate) mod list;
mod stats;
mod watch;

#[derive(Subcommand)]
pub(crate) enum HistoryCommand {
    /// List approvals and budget uses, or export them as CSV. The newest come first.
    List(list::List),
    /// Show events as they happen.
    Watch(watch::Watch),
    /// Count requests by action and outcome, with hints.
    Stats(stats::Stats),
}

impl HistoryCommand {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        match self {
            Self::List(list) => list.run().await,
            Self::Watch(watch) => watch.run().await,
            Self::Stats(stats) => stats.run().await,
        }
    }
}
