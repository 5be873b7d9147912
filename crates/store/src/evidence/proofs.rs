//! Reads the evidence for events: a whole log for an audit, or the events of one approval for a
//! receipt.

use std::{pin::pin, sync::Arc};

use approval_api::names::{Namespace, WorkspaceId};
use approval_evidence::{
    VerifyError,
    audit::{Audit, Log},
    checkpoint::{Checkpoint, InclusionProof},
    counts::Counts,
    leaf::Texts,
    passkey::Requirements,
    receipt::Receipt,
    tree::{Frontier, Hash, TILE_WIDTH, TileId, Tiles, root_from_proof},
    tree_check::TreeCheck,
};
use futures_util::{TryStreamExt, future::try_join_all};
use tokio::sync::Mutex;
use tokio_postgres::{Client, Row, types::ToSql};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::{
    leaves::{self, APPROVALS, EVENTS, Microseconds, PLAIN_EVENTS, USE_EVENT},
    tables,
    trees::Tree,
};
use crate::{
    Store, StoreError,
    approvals::sizes::{self, HISTORY_SIZES},
};

/// The maximum number of approvals that an audit reads at once.
const CHUNK_SIZE: i64 = 2_000;

/// How many connections read concurrently. While the database sends to some, the events of the
/// others are checked.
const AUDIT_CONNECTIONS: usize = 4;

/// All reads of an audit see one snapshot. Indexes provide the order that it needs, because sorting
/// the wide rows takes longer than reading them.
const SNAPSHOT: &str =
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL enable_sort = off";

/// Lets other connections see the same state.
const SHARE: &str = "\
SELECT /* share_snapshot() */ pg_catalog.pg_export_snapshot() AS snapshot";

/// The last deleted revision, the newest revision, the time, and the time of the oldest event.
const ENDS: &str = "\
SELECT /* ends() */ l.floor_revision, coalesce(e.revision, l.floor_revision) AS head,
    approval_authority.clock() AS now,
    (
        SELECT o.event_time FROM approval_authority.events AS o
        WHERE o.namespace = l.namespace AND o.revision > l.floor_revision
        ORDER BY o.namespace, o.revision LIMIT 1
    ) AS oldest_time
FROM approval_authority.logs AS l
LEFT JOIN LATERAL (
    SELECT e.revision FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
) AS e ON true
WHERE l.namespace = $1";

const HISTORY_BYTES: &str = "\
SELECT /* history_bytes() */ coalesce(sum(pg_column_size(e.verdicts)), 0) AS bytes
FROM approval_authority.events AS e WHERE e.namespace = $1 AND e.approval_id = $2";

/// The tiles of a tree's level `$4`, in order, each with its root from the level above. `$3` is the
/// width of a tile.
const LEVEL_TILES: &str = "\
SELECT /* level_tiles() */ t.position, t.hashes, (
    SELECT substr(p.hashes, (t.position % $3)::integer * 32 + 1, 32)
    FROM approval_authority.tree_tiles AS p
    WHERE p.namespace = $1 AND p.epoch = $2 AND p.level = t.level + 1
        AND p.position = t.position / $3
) AS root
FROM approval_authority.tree_tiles AS t
WHERE t.namespace = $1 AND t.epoch = $2 AND t.level = $4::integer AND t.position >= 0
ORDER BY t.position";

/// Audits one log after another on the same connections. They are not from the store's pool,
/// because an audit must have no timeouts.
pub struct Auditor {
    store: Store,
    /// A connection returns here only after its transaction has ended without an error.
    idle: Mutex<Vec<Client>>,
}

impl Auditor {
    pub fn new(store: &Store) -> Self {
        Self { store: store.clone(), idle: Mutex::default() }
    }

    /// Checks all events of a log against signed checkpoints of its tree, and their verdicts
    /// against their signatures.
    pub async fn audit(
        &self,
        tree: &Tree,
        checkpoints: &[Checkpoint],
        requirements: Requirements,
    ) -> Result<Result<Counts, VerifyError>, StoreError> {
        let client = self.begin().await?;
        let name = tree.namespace.as_str();
        let log = Arc::new(read_log(&client, tree, checkpoints).await?);
        let requirements = Arc::new(requirements);

        let snapshot: String = client.query_one(SHARE, &[]).await?.try_get("snapshot")?;
        let next = Arc::new(Mutex::new(Some(Uuid::nil())));
        let readers = (0..AUDIT_CONNECTIONS).map(async |_| {
            let client = self.begin().await?;
            client.batch_execute(&format!("SET TRANSACTION SNAPSHOT '{snapshot}'")).await?;
            let reader =
                AuditReader { client, namespace: tree.namespace.clone(), next: next.clone() };
            let checking =
                tokio::spawn(reader.check_all(Audit::new(log.clone(), requirements.clone())));
            let (part, client) = AbortOnDropHandle::new(checking)
                .await
                .map_err(|panic| StoreError::Internal(panic.to_string()))??;
            self.release(client).await;
            Ok::<_, StoreError>(part)
        });

        let mut audit = Audit::new(log.clone(), requirements.clone());
        for part in try_join_all(readers).await? {
            audit.add(part);
        }

        // Streamed row by row, because there can be many budget uses, each with a context.
        let mut plain_events = pin!(client.query_raw(PLAIN_EVENTS.as_str(), [name]).await?);
        while let Some(row) = &plain_events.try_next().await? {
            match leaves::plain_event(row) {
                Ok(event) => audit.check_plain_event(&event),
                Err(failure) => audit.unreadable(revision_of(row), &failure.to_string()),
            }
        }

        tables::check(&client, name, &mut audit).await?;
        self.release(client).await;
        Ok(audit.end())
    }

    /// Whether a tree extends a checkpoint from an earlier history of its log, which had `epoch`.
    ///
    /// A tree that began after retention had deleted events has empty leaves in their place. So the
    /// leaves of deleted events come from the earlier tree, as far as it has them.
    pub async fn extends_earlier_history(
        &self,
        tree: &Tree,
        epoch: Uuid,
        checkpoint: &Checkpoint,
    ) -> Result<bool, StoreError> {
        let client = self.begin().await?;
        let floor: i64 =
            client.query_one(ENDS, &[&tree.namespace.as_str()]).await?.try_get("floor_revision")?;
        let deleted = floor.cast_unsigned().min(checkpoint.size);
        let mut combined = Frontier::default();
        append_leaves(&client, &Tree { epoch, ..tree.clone() }, &mut combined, deleted).await?;
        let size = append_leaves(&client, tree, &mut combined, checkpoint.size).await?;
        self.release(client).await;
        Ok(size >= checkpoint.size && combined.root() == checkpoint.root)
    }

    /// A connection in a new transaction.
    async fn begin(&self) -> Result<Client, StoreError> {
        let idle = self.idle.lock().await.pop();
        let client = match idle {
            Some(client) if !client.is_closed() => client,
            Some(_) | None => self.store.unpooled().await?,
        };
        client.batch_execute(SNAPSHOT).await?;
        Ok(client)
    }

    async fn release(&self, client: Client) {
        if client.batch_execute("ROLLBACK").await.is_ok() {
            self.idle.lock().await.push(client);
        }
    }
}

impl Store {
    /// The stored size of the verdicts in all events of an approval. Its receipt repeats them.
    pub async fn history_bytes(&self, namespace: &Namespace, id: Uuid) -> Result<i64, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(HISTORY_BYTES, &[&namespace.as_str(), &id]).await?;
        Ok(rows.first().ok_or_else(|| StoreError::corrupt("no row"))?.try_get("bytes")?)
    }

    /// The receipt of an approval or a budget use up to the last signed checkpoint. `None` if it
    /// has no events there, retention has deleted the first one, or it names a workspace besides
    /// its own that is outside the subtrees of `roots`. Without `roots`, it may name any.
    pub async fn receipt(
        &self,
        tree: &Tree,
        id: Uuid,
        roots: Option<&[WorkspaceId]>,
    ) -> Result<Option<Receipt>, StoreError> {
        let Some((_, note)) = &tree.signed else { return Ok(None) };
        let checkpoint = Checkpoint::of_note(note)
            .ok_or_else(|| StoreError::corrupt("a checkpoint is malformed"))?;

        let lease = self.reading_connection().await?;
        let name = tree.namespace.as_str();
        let approvals = lease.rows(&APPROVALS, &[&name, &id, &1_i64]).await?;
        let events = lease.rows(&EVENTS, &[&name, &id, &id]).await?;
        let uses = lease.rows(&USE_EVENT, &[&name, &id]).await?;
        drop(lease);

        if let Some(row) = uses.first() {
            let event = leaves::plain_event(row)?;
            let is_signed = event.leaf_hash.is_some() && event.revision <= checkpoint.size;
            if !is_signed {
                return Ok(None);
            }
            let texts = event.texts().ok_or_else(|| altered(event.revision))?;
            let proof = self.prove(tree, &checkpoint, note, event.revision, &texts).await?;
            return Ok(Some(Receipt::new([(texts, proof)])));
        }

        let Some(row) = approvals.first() else { return Ok(None) };
        let approval = leaves::approval(row)?;
        let mut entries = Vec::new();
        let mut named = Vec::new();
        for row in &events {
            let mut event = leaves::event(row, Some(&approval))?;
            if approval.id() != id
                || event.leaf_hash.is_none()
                || event.leaf.version as usize != entries.len() + 1
                || event.revision > checkpoint.size
            {
                break;
            }

            let of_roles = event.private.verdicts.iter().flat_map(|one| &one.role_workspace);
            for workspace in of_roles.chain([&event.leaf.workspace_id]) {
                named.push(WorkspaceId::parse(workspace).map_err(StoreError::corrupt)?);
            }

            let texts = event.texts().map_err(StoreError::corrupt)?;
            let proof = self.prove(tree, &checkpoint, note, event.revision, &texts).await?;
            entries.push((texts, proof));
        }

        named.retain(|workspace| *workspace != approval.request.operation.workspace_id);
        if let Some(roots) = roots
            && !self.are_all_below(&tree.namespace, &named, roots).await?
        {
            return Ok(None);
        }
        Ok((!entries.is_empty()).then(|| Receipt::new(entries)))
    }

    /// Proves that an event is included in a checkpoint, whose signed form is `note`.
    async fn prove(
        &self,
        tree: &Tree,
        checkpoint: &Checkpoint,
        note: &str,
        revision: u64,
        texts: &Texts,
    ) -> Result<InclusionProof, StoreError> {
        let index = revision - 1;
        let size = checkpoint.size;
        let tiles = self.tiles(tree, &Tiles::for_proof(index, size)).await?;
        let path = tiles
            .proof(index, size)
            .ok_or_else(|| StoreError::corrupt("tiles of a tree are missing"))?;
        if root_from_proof(texts.hash(), index, size, &path) != Some(checkpoint.root) {
            return Err(altered(revision));
        }
        Ok(InclusionProof { index, path, checkpoint: note.to_owned() })
    }
}

fn altered(revision: u64) -> StoreError {
    StoreError::corrupt(format!("revision {revision} was altered; run `approval-authority audit`"))
}

/// Reads the bounds of a log, and checks its tree against the checkpoints.
async fn read_log(
    client: &Client,
    tree: &Tree,
    checkpoints: &[Checkpoint],
) -> Result<Log, StoreError> {
    let ends = client.query_one(ENDS, &[&tree.namespace.as_str()]).await?;
    let floor = ends.try_get::<_, i64>("floor_revision")?.cast_unsigned();
    let newest = ends.try_get::<_, i64>("head")?.cast_unsigned();
    let Microseconds(time) = ends.try_get("now")?;
    let oldest_time =
        ends.try_get::<_, Option<Microseconds>>("oldest_time")?.map(|Microseconds(time)| time);
    let mut check = TreeCheck::new(checkpoints, floor);
    for_each_tile(client, tree, 0, |_, leaves, root| check.add_tile(leaves, root)).await?;
    for level in check.upper_levels() {
        for_each_tile(client, tree, level, |id, tile, root| check.add_upper_tile(id, tile, root))
            .await?;
    }
    Ok(Log { tree: check.finish(), floor, newest, oldest_time, time })
}

/// Grows `frontier` to at most the size `end`, with the leaves that a stored tree has at those
/// positions. Returns the size of the stored tree.
async fn append_leaves(
    client: &Client,
    tree: &Tree,
    frontier: &mut Frontier,
    end: u64,
) -> Result<u64, StoreError> {
    let wanted = frontier.size()..end;
    let mut size = 0;
    for_each_tile(client, tree, 0, |_, leaves, _| {
        let numbered = (size..).zip(leaves).filter(|(index, _)| wanted.contains(index));
        frontier.append(numbered.map(|(_, leaf)| *leaf));
        size += leaves.len() as u64;
    })
    .await?;
    Ok(size)
}

/// Streams the rows of [`LEVEL_TILES`], up to the first missing tile.
async fn for_each_tile(
    client: &Client,
    tree: &Tree,
    level: u32,
    mut visit: impl FnMut(TileId, &[Hash], Option<Hash>),
) -> Result<(), StoreError> {
    let parameters: [&(dyn ToSql + Sync); 4] =
        [&tree.namespace.as_str(), &tree.epoch, &(TILE_WIDTH as i64), &level.cast_signed()];
    let mut tiles = pin!(client.query_raw(LEVEL_TILES, parameters).await?);
    let mut position = 0;
    while let Some(tile) = tiles.try_next().await?
        && tile.try_get::<_, i64>("position")?.cast_unsigned() == position
    {
        let (hashes, _) = tile.try_get::<_, &[u8]>("hashes")?.as_chunks();
        let root: Option<&[u8]> = tile.try_get("root")?;
        visit((level, position), hashes, root.and_then(|root| root.try_into().ok()));
        position += 1;
    }
    Ok(())
}

/// Checks a part of a log, on its own connection.
struct AuditReader {
    client: Client,
    namespace: Namespace,
    /// The first id that no reader has read. `None` once all are read.
    next: Arc<Mutex<Option<Uuid>>>,
}

impl AuditReader {
    /// Checks one chunk after another until there is none, and gives the connection back.
    async fn check_all(self, mut audit: Audit) -> Result<(Audit, Client), StoreError> {
        while let Some(chunk) = self.read().await? {
            chunk.check(&mut audit)?;
        }
        Ok((audit, self.client))
    }

    async fn read(&self) -> Result<Option<Chunk>, StoreError> {
        let name = self.namespace.as_str();
        let mut next = self.next.lock().await;
        let Some(first) = *next else { return Ok(None) };
        let histories = self.client.query(HISTORY_SIZES, &[&name, &first, &CHUNK_SIZE]).await?;
        let ids = sizes::first_chunk(&histories)?;
        // The last chunk has no approvals, but finds the events whose approval is missing.
        let last = ids.last().copied().unwrap_or(Uuid::max());
        *next = last.as_u128().checked_add(1).map(Uuid::from_u128);
        drop(next);
        let count = ids.len() as i64;
        let approvals = self.client.query(APPROVALS.as_str(), &[&name, &first, &count]).await?;
        let range: [&(dyn ToSql + Sync); 3] = [&name, &first, &last];
        let events = self.client.query(EVENTS.as_str(), &range).await?;
        Ok(Some(Chunk { approvals, events }))
    }
}

/// Some approvals with their events, both in order of the approvals' ids.
struct Chunk {
    approvals: Vec<Row>,
    events: Vec<Row>,
}

impl Chunk {
    /// Checks the chunk. Values that cannot be read are errors in the log, not in the audit.
    fn check(&self, audit: &mut Audit) -> Result<(), StoreError> {
        let mut events = self.events.iter().peekable();
        for row in &self.approvals {
            let id: Uuid = row.try_get("id")?;
            let approval = leaves::approval(row);

            let mut history = Vec::new();
            while let Some(row) = events.next_if(|row| approval_of(row) <= id) {
                match leaves::event(row, approval.as_ref().ok()) {
                    Ok(event) if event.leaf.approval_id == id => history.push(event),
                    Ok(event) => audit.check(None, &mut [event]),
                    Err(newer @ StoreError::NeedsNewerVersion { .. }) => return Err(newer),
                    Err(failure) => audit.unreadable(revision_of(row), &failure.to_string()),
                }
            }
            match &approval {
                Ok(approval) => audit.check(Some(approval), &mut history),
                Err(failure) => audit.unreadable(None, &failure.to_string()),
            }
        }
        for row in events {
            match leaves::event(row, None) {
                Ok(event) => audit.check(None, &mut [event]),
                Err(failure) => audit.unreadable(revision_of(row), &failure.to_string()),
            }
        }
        Ok(())
    }
}

fn revision_of(event: &Row) -> Option<u64> {
    event.try_get("revision").ok().map(i64::cast_unsigned)
}

fn approval_of(event: &Row) -> Uuid {
    event.get("approval_id")
}
