//! Reads the new events of many logs together, with one confirming commit for all of them.

use approval_api::names::Namespace;

use super::{
    Log, Position,
    events::{Page, PageQuery, add_paths_and_confirm, read_pages},
};
use crate::{Store, StoreError, client::rows::column};

/// A log, and the events that a reader lacks.
#[derive(Debug)]
pub struct TailPage {
    pub log: Log,
    /// Ends at the head of `log`, or earlier if the events are too many or too large.
    pub events: Page,
}

impl Store {
    /// Reads each log after its position, and returns the results in the same order. A log without
    /// a position returns no events. No failover can remove anything that is returned.
    ///
    /// The logs share `max_events`, but each may return one. If their next events are very large,
    /// only some of the logs return theirs.
    pub async fn read_tails(
        &self,
        tails: &[(&Namespace, Option<Position>)],
        max_events: i64,
    ) -> Result<Vec<TailPage>, StoreError> {
        let lease = self.reading_connection().await?;
        let names = column(tails, |(namespace, _)| namespace.as_str());
        let logs = super::read_all(&lease, &names).await?;

        let mut changed = Vec::new();
        let mut queries = Vec::new();
        for (index, (&(namespace, position), log)) in tails.iter().zip(&logs).enumerate() {
            if let Some(after) = position.filter(|position| *position != log.end()) {
                changed.push(index);
                queries.push(PageQuery { namespace, after, limit: log.head - after.revision });
            }
        }
        share_fairly(queries.iter_mut().map(|query| &mut query.limit).collect(), max_events);

        let mut new_events = read_pages(&lease, &queries).await?;
        if !queries.is_empty() || tails.iter().any(|(_, position)| position.is_none()) {
            add_paths_and_confirm(lease, &queries, &mut new_events).await?;
        }
        let mut pages = column(&logs, |log| TailPage { log: *log, events: Ok(Vec::new()) });
        for (index, events) in changed.into_iter().zip(new_events) {
            pages[index].events = events;
        }
        Ok(pages)
    }
}

/// Reduces the largest demands until their sum is at most `total`, but none below 1.
fn share_fairly(mut demands: Vec<&mut i64>, mut total: i64) {
    demands.sort_unstable();
    let remaining = (1..=demands.len() as i64).rev();
    for (demand, remaining) in demands.into_iter().zip(remaining) {
        *demand = (*demand).min(total / remaining).max(1);
        total -= *demand;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_logs_share_what_quiet_logs_leave() {
        let mut demands = [5_000, 1, 3, 900];
        share_fairly(demands.iter_mut().collect(), 100);
        assert_eq!(demands, [48, 1, 3, 48]);
    }
}
