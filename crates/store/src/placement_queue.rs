//! Calls that need a workspace's place in the tree share their reads, as lookups do.
//!
//! Nothing is cached. A call joins only a read that begins after the call has arrived, so it sees
//! every move that was committed before. The limits on calls and on streams bound the queues.

use std::{
    collections::{HashMap, VecDeque},
    iter,
    time::Duration,
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::workspace::Placement;
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};

use crate::{Store, StoreError, client::rows::column, workspaces};

/// The maximum number of calls that share one statement.
const MAX_CALLS_PER_READ: usize = 128;

/// After this time, the next read begins, even if the last one has not finished.
const SLOW_READ_THRESHOLD: Duration = Duration::from_millis(200);

struct WaitingCall {
    namespace: Namespace,
    workspace: WorkspaceId,
    reply: oneshot::Sender<Result<Placement, StoreError>>,
}

/// Streams have their own queue, because one event can make thousands of them read at once.
#[derive(Default)]
pub(crate) struct PlacementQueues {
    calls: PlacementQueue,
    streams: PlacementQueue,
}

#[derive(Clone, Copy)]
enum Readers {
    Calls,
    Streams,
}

impl PlacementQueues {
    fn of(&self, readers: Readers) -> &PlacementQueue {
        match readers {
            Readers::Calls => &self.calls,
            Readers::Streams => &self.streams,
        }
    }
}

/// The calls that wait for the next read. `None` while no task starts reads.
#[derive(Default)]
struct PlacementQueue(Mutex<Option<RoundRobin>>);

impl PlacementQueue {
    /// If this returns `true`, the caller must spawn the task that starts reads.
    #[must_use]
    fn push(&self, call: WaitingCall) -> bool {
        let mut queue = self.0.lock();
        let was_idle = queue.is_none();
        queue.get_or_insert_default().push(call);
        was_idle
    }

    /// The calls for the next read. Returns `None` if there are none, and the task must then exit.
    fn take(&self) -> Option<Vec<WaitingCall>> {
        let mut queue = self.0.lock();
        let mut waiting = queue.take().filter(|waiting| !waiting.order.is_empty())?;
        let calls = iter::from_fn(|| waiting.pop()).take(MAX_CALLS_PER_READ).collect();
        *queue = Some(waiting);
        Some(calls)
    }
}

/// Yields one call of each namespace after another, so that a tenant's backlog delays no others.
#[derive(Default)]
struct RoundRobin {
    /// The keys of `calls`, starting with the namespace that is served next.
    order: VecDeque<Namespace>,
    calls: HashMap<Namespace, VecDeque<WaitingCall>>,
}

impl RoundRobin {
    fn push(&mut self, call: WaitingCall) {
        let calls = self.calls.entry(call.namespace.clone()).or_default();
        if calls.is_empty() {
            self.order.push_back(call.namespace.clone());
        }
        calls.push_back(call);
    }

    fn pop(&mut self) -> Option<WaitingCall> {
        let namespace = self.order.pop_front()?;
        let calls = self.calls.get_mut(&namespace)?;
        let call = calls.pop_front();

        if calls.is_empty() {
            self.calls.remove(&namespace);
        } else {
            self.order.push_back(namespace);
        }
        call
    }
}

impl Store {
    /// A workspace's path and tags. The path is empty if the workspace is not in the tree.
    pub async fn placement(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Placement, StoreError> {
        self.queue_read(Readers::Calls, namespace, workspace).await
    }

    /// Returns a workspace with its ancestors, itself first. Roles are looked up along this path.
    pub async fn path(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Vec<WorkspaceId>, StoreError> {
        Ok(workspaces::into_path(self.placement(namespace, workspace).await?, workspace))
    }

    /// Like [`Self::path`], but it never delays a call. No failover can undo the result, so a
    /// stream may keep it until an event changes it.
    pub async fn path_for_stream(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Vec<WorkspaceId>, StoreError> {
        let placement = self.queue_read(Readers::Streams, namespace, workspace).await?;
        Ok(workspaces::into_path(placement, workspace))
    }

    async fn queue_read(
        &self,
        readers: Readers,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Placement, StoreError> {
        let (reply, result) = oneshot::channel();
        let call =
            WaitingCall { namespace: namespace.clone(), workspace: workspace.clone(), reply };
        if self.limits.placement_reads.of(readers).push(call) {
            // The task reads for all callers, so it must not wait for this caller's share.
            tokio::spawn(self.with_limits(self.limits.for_shared_reads()).start_reads(readers));
        }
        result.await.unwrap_or_else(|_| {
            Err(StoreError::Internal("a read of the tree ended without a reply".to_owned()))
        })
    }

    async fn start_reads(self, readers: Readers) {
        while let Some(calls) = self.limits.placement_reads.of(readers).take() {
            // In a separate task, so that a slow read continues, and a panic fails only its calls.
            let read = tokio::spawn(self.clone().read_for(readers, calls));
            drop(timeout(SLOW_READ_THRESHOLD, read).await);
        }
    }

    async fn read_for(self, readers: Readers, calls: Vec<WaitingCall>) {
        let keys = column(&calls, |call| (&call.namespace, &call.workspace));
        let read = async {
            match readers {
                Readers::Calls => {
                    workspaces::each_placement(&self.lookup_connection().await?, &keys).await
                }
                Readers::Streams => {
                    workspaces::confirmed_placements(self.reading_connection().await?, &keys).await
                }
            }
        };
        let results = read.await.unwrap_or_else(|failure| vec![Err(failure); calls.len()]);
        for (call, result) in calls.into_iter().zip(results) {
            // The caller may have disconnected.
            let _ = call.reply.send(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call_in(namespace: &str) -> WaitingCall {
        WaitingCall {
            namespace: Namespace::parse(namespace).unwrap(),
            workspace: WorkspaceId::parse("w1").unwrap(),
            reply: oneshot::channel().0,
        }
    }

    #[test]
    fn backlog_of_one_namespace_does_not_delay_another() {
        let queue = PlacementQueue::default();
        for _ in 0..10 * MAX_CALLS_PER_READ {
            let _ = queue.push(call_in("noisy"));
        }
        let _ = queue.push(call_in("quiet"));

        let reads: Vec<_> = iter::from_fn(|| queue.take()).collect();

        assert!(reads[0].iter().any(|call| call.namespace.as_str() == "quiet"));
        assert_eq!(reads.iter().map(Vec::len).sum::<usize>(), 10 * MAX_CALLS_PER_READ + 1);
    }
}
