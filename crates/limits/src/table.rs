//! The table of limits. `docs/reference/limits.md` lists all but those that only delay work, and a
//! test compares the two.

use approval_core::approval::stop_limit::MAX_ACTIVE_STOPS;

/// Requests and events up to this size take no turn, because they cost little more than waiting.
pub const MAX_SMALL_BYTES: usize = 8 * 1024;

/// Connections to the inbox's listener.
pub const MAX_PAGE_CONNECTIONS: usize = 1_000;

/// Pages that are built at once. Each can hold megabytes of contexts meanwhile.
pub const MAX_CONCURRENT_PAGES: usize = 8;

/// How many namespaces change their trees at once. Calls and stops need connections too.
pub const MAX_TREE_TRANSACTIONS: usize = 3;

pub(crate) const UNLIMITED: usize = usize::MAX;

/// What the sizes of the limits depend on: the keys of `[limits]`, the pool and the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Capacity {
    pub connections: usize,
    pub calls: usize,
    pub calls_per_principal: usize,
    pub streams: usize,
    pub streams_per_principal: usize,
    /// In bytes.
    pub memory: usize,
    pub pool_size: usize,
    pub cores: usize,
}

impl Capacity {
    /// The most calls that one principal can have, because it leaves half of them to others.
    pub fn own_calls(&self) -> usize {
        self.calls_per_principal.min(self.calls.div_ceil(2))
    }

    /// With a distant database, this caps the reads of a platform that has one principal.
    fn own_reads(&self) -> usize {
        (self.pool_size / 4).max(2)
    }
}

/// What happens to work that finds no free permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    Queue,
    /// A call that is still queued when its time is up is refused.
    QueueThenRefuse,
    Refuse,
    /// The work continues without what the permit was for.
    Degrade,
}

/// The permits of a limit, or its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// For each owner, which is a principal unless the limit says otherwise.
    pub share: usize,
    pub total: usize,
}

macro_rules! limits {
    (|$server:ident| $($(#[$about:meta])* $limit:ident $name:literal: $when_full:ident, $share:expr, $total:expr;)+) => {
        /// A limit of one server. Work takes its slot first, then its turn, and then a connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Limit {
            $($(#[$about])* $limit,)+
        }

        impl Limit {
            pub const ALL: &[Self] = &[$(Self::$limit,)+];

            /// The name in errors, metrics, the log and the documentation.
            pub fn name(self) -> &'static str {
                match self { $(Self::$limit => $name,)+ }
            }

            pub fn when_full(self) -> WhenFull {
                match self { $(Self::$limit => WhenFull::$when_full,)+ }
            }

            pub fn size(self, $server: &Capacity) -> Size {
                match self { $(Self::$limit => Size { share: $share, total: $total },)+ }
            }
        }
    };
}

// Each row has the name, what happens at the limit, an owner's share, and the total.
limits! { |server|
    Calls "calls": Refuse, server.calls_per_principal, server.calls;
    /// Reads that wait for a turn, and would otherwise crowd out their principal's other calls.
    QueuedReads "queued_reads": Refuse, server.own_calls() / 2, UNLIMITED;
    /// Calls that wait for a decision. Beyond the limit, a call's `wait` is ignored.
    WaitingCalls "waiting_calls": Degrade, server.own_calls() / 2, UNLIMITED;
    /// The same calls, for each namespace.
    NamespaceWaits "namespace_waits": Degrade, server.calls / 2, server.calls / 2;
    /// The bytes of requests and unread responses.
    Memory "memory": Refuse, UNLIMITED, server.memory;
    /// gRPC's client-side health checking watches once on each connection.
    HealthWatches "health_watches": Refuse, UNLIMITED, server.connections;
    ReflectionCalls "reflection_calls": Refuse, UNLIMITED, 128;
    /// Unsent errors over plain HTTP. Beyond the limit, an error has no body.
    ErrorResponses "error_responses": Degrade, UNLIMITED, server.connections;
    /// Resumed stops that are not swept yet, for each principal in a namespace.
    ResumedStops "resumed_stops": Refuse, MAX_ACTIVE_STOPS as usize, UNLIMITED;

    Streams "streams": Refuse, server.streams_per_principal, server.streams;
    /// These are never idle, so they cannot be closed to make room for other calls.
    StreamConnections "stream_connections":
        Refuse, three_quarters(server.connections), three_quarters(server.connections);
    /// Streams have their own bytes, so that they cannot block a decision.
    StreamMemory "stream_memory": Refuse, UNLIMITED, server.memory / 2;
    /// A filter stays as long as its stream, so half of those bytes are kept for messages.
    FilterMemory "filter_memory": Refuse, server.memory / 4, UNLIMITED;

    /// A call that reads holds this turn until its response is ready.
    Reads "reads": QueueThenRefuse, server.own_reads(), UNLIMITED;
    /// A turn to parse and evaluate. A platform's one principal must be able to use every core.
    LargeRequests "large_requests": QueueThenRefuse, server.cores.max(2), UNLIMITED;
    /// A turn until a stream's first message, and for each further page of pending approvals.
    StreamStarts "stream_starts": QueueThenRefuse, 2, UNLIMITED;
    /// A turn to send an event that is larger than `MAX_SMALL_BYTES`.
    LargeEvents "large_events": Queue, server.cores.max(2), UNLIMITED;

    /// For each session and kind of route. Until a session has been read, its principal is unknown.
    SessionReads "session_reads": Queue, 1, UNLIMITED;
    PageRequests "page_requests": Refuse, 32, MAX_PAGE_CONNECTIONS;
    /// Each has its own connection. Hidden pages don't hold a stream.
    PageStreams "page_streams": Refuse, 10, three_quarters(MAX_PAGE_CONNECTIONS);
    /// A form with hundreds of decisions takes megabytes. Take this before a turn.
    GroupForms "group_forms": Queue, 2, UNLIMITED;
    /// A turn to build a page.
    Pages "pages": Queue, 2, MAX_CONCURRENT_PAGES;
    /// Separate turns, so that an emergency never waits behind the person's other pages.
    StopPages "stop_pages": Queue, 2, MAX_CONCURRENT_PAGES;
    /// Rendering takes the most memory. With only one, a large request would hold up all pages.
    Layouts "layouts": Queue, UNLIMITED, 2;
    /// Each holds a few megabytes while the browser does not read.
    Exports "exports": Refuse, 2, UNLIMITED;
    /// The bytes of unread pages. Beyond the limit, the largest user's connections are closed.
    PageMemory "page_memory": Degrade, UNLIMITED, 32 * 1024 * 1024;
    /// Slack allows about as many lookups of users in a minute, so more could not succeed.
    SlackPresses "slack_presses": Refuse, UNLIMITED, 100;

    // The remaining limits divide `database.pool_size` between kinds of work.
    /// Lists and streams leave four connections free, so that they cannot delay a decision.
    ReadConnections "read_connections":
        Queue, server.own_reads(), server.pool_size.saturating_sub(4).max(1);
    /// Streams that queue for those. After a restart, lists would time out behind thousands.
    CatchUps "catch_ups": Queue, 2, UNLIMITED;
    /// The share of `ReadConnections` for each reader that has no principal, such as the notifier.
    InternalConnections "internal_connections": Queue, 2, UNLIMITED;
    /// The share of `ReadConnections` for the slow counts of all callers together.
    StatsConnections "stats_connections": Queue, 1, UNLIMITED;
    /// Lookups by key have their own, so that a decision never waits behind a list.
    LookupConnections "lookup_connections": Queue, 2, 2;
    /// Replaces the total of `ReadConnections` for the feed and the background jobs.
    BackgroundConnections "background_connections": Queue, UNLIMITED, 2;
    /// Keeps a burst of new callers from filling the pool while their aliases are stored.
    AliasWrites "alias_writes": Queue, UNLIMITED, 1;
    /// Transactions that change a tree of workspaces.
    TreeChanges "tree_changes": Queue, UNLIMITED, MAX_TREE_TRANSACTIONS;
    /// Stops and resumptions: for each principal in a namespace, and then for each namespace.
    StopWrites "stop_writes": Queue, 1, UNLIMITED;
    /// Connections that wait for a lock, so that locked logs cannot fill the pool.
    LockWaits "lock_waits": Queue, UNLIMITED, (server.pool_size / 4).max(1);
    /// One more for stops, unless that could be the last connection.
    StopLockWaits "stop_lock_waits": Queue, UNLIMITED, usize::from(server.pool_size > 2);
}

impl Limit {
    pub fn can_refuse(self) -> bool {
        matches!(self.when_full(), WhenFull::Refuse | WhenFull::QueueThenRefuse)
    }
}

fn three_quarters(count: usize) -> usize {
    count - count / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// The default configuration, on the machine that `limits.md` assumes.
    const DOCUMENTED: Capacity = Capacity {
        connections: 30_000,
        calls: 10_000,
        calls_per_principal: 1_000,
        streams: 30_000,
        streams_per_principal: 10_000,
        memory: 1024 * MIB,
        pool_size: 8,
        cores: 2,
    };

    /// The cells of the rows that start with a name, in one section of a page.
    fn rows<'a>(page: &'a str, heading: &str, next_heading: &str) -> Vec<Vec<&'a str>> {
        let (_, below) = page.split_once(heading).unwrap();
        let (section, _) = below.split_once(next_heading).unwrap();
        let rows = section.lines().filter_map(|line| line.strip_prefix("| `"));
        rows.map(|row| row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect()).collect()
    }

    /// The number at the start of a cell, such as `1,000 (a setting)` or `32 MiB`.
    fn number(cell: &str) -> usize {
        let Some(digits) = cell.split_whitespace().next() else { return UNLIMITED };
        let unit = if cell.contains("MiB") { MIB } else { 1 };
        unit * digits.replace(',', "").parse::<usize>().expect(cell)
    }

    #[test]
    fn reference_matches_the_table() {
        let page = include_str!("../../../docs/reference/limits.md");
        let rows = rows(page, "\n## Named limits\n", "\n## ");

        let documented: Vec<&str> = rows.iter().map(|row| row[0]).collect();
        let visible = Limit::ALL.iter().filter(|limit| limit.when_full() != WhenFull::Queue);
        let names: Vec<&str> = visible.clone().map(|limit| limit.name()).collect();
        assert_eq!(documented, names);

        for (limit, row) in visible.zip(rows) {
            let size = limit.size(&DOCUMENTED);
            assert_eq!(number(row[2]), size.share, "the share of {limit:?}");
            assert_eq!(number(row[3]), size.total, "the total of {limit:?}");

            let when_full = match row[4] {
                "queues, then refuses" => WhenFull::QueueThenRefuse,
                "refuses" => WhenFull::Refuse,
                _ => WhenFull::Degrade,
            };
            assert_eq!(when_full, limit.when_full(), "{limit:?}");
        }
    }

    #[test]
    fn only_the_share_of_api_reads_grows_with_the_pool() {
        for (pool_size, reads) in [(1, 2), (8, 2), (11, 2), (12, 3), (32, 8)] {
            let capacity = Capacity { pool_size, ..DOCUMENTED };

            for &limit in Limit::ALL {
                let expected = match limit {
                    Limit::Reads | Limit::ReadConnections => reads,
                    _ => limit.size(&DOCUMENTED).share,
                };
                assert_eq!(limit.size(&capacity).share, expected, "{limit:?}, pool of {pool_size}");
            }
        }
    }

    #[test]
    fn runbook_has_a_remedy_for_each_limit_that_refuses() {
        let page = include_str!("../../../docs/guides/runbook.md");
        let rows = rows(page, "\n### ApprovalAuthorityRefusesCalls\n", "\n### ");

        let documented: Vec<&str> = rows.iter().map(|row| row[0]).collect();
        let refusing = Limit::ALL.iter().filter(|limit| limit.can_refuse());
        let names: Vec<&str> = refusing.map(|limit| limit.name()).collect();
        assert_eq!(documented, names);
    }
}
