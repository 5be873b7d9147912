//! The Merkle trees over the logs: their tiles and checkpoints.
//!
//! A checkpoint is stored in two steps. First its size and root are committed, with the tiles. Then
//! the signed checkpoint is added. So no two servers ever sign different roots for one size, and no
//! failover can remove events that were signed.

use std::collections::BTreeSet;

use approval_api::{names::Namespace, selector::Selector};
use approval_core::evidence::{
    checkpoint::Checkpoint,
    tree::{Frontier, Hash, TileId, Tiles, leaf_hash, root_of},
};
use uuid::Uuid;

use crate::{
    Lease, Store, StoreError,
    client::{rows::Columns, transaction::Transaction},
    log::changed::names_or_null,
};

/// The maximum number of leaves that one transaction appends to a tree.
const CHUNK_SIZE: i64 = 4_000;

/// The tree over the current history of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    pub namespace: Namespace,
    /// Its history.
    pub epoch: Uuid,
    /// The size of the tree: its last revision.
    pub size: i64,
    /// The last signed checkpoint, and its size.
    pub signed: Option<(i64, String)>,
    /// The last revision of the log.
    pub newest: i64,
}

impl Tree {
    /// The size of the last signed checkpoint; 0 if there is none.
    pub fn signed_size(&self) -> i64 {
        self.signed.as_ref().map_or(0, |(size, _)| *size)
    }
}

/// A size and a root that are stored, and can be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeRoot {
    pub size: i64,
    pub root: Hash,
}

const TREES: &str = "-- trees(): how far each log has come, and its tree
SELECT l.namespace, l.epoch, coalesce(t.size, 0) AS size, t.checkpoint,
    coalesce(e.revision, l.floor_revision) AS head
FROM unnest(coalesce($1::text[], ARRAY(SELECT l.namespace FROM approval_authority.logs AS l))) AS n (namespace)
JOIN approval_authority.logs AS l ON l.namespace = n.namespace
LEFT JOIN approval_authority.trees AS t ON t.namespace = l.namespace AND t.epoch = l.epoch
LEFT JOIN LATERAL (
    SELECT e.revision FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
) AS e ON true
ORDER BY l.namespace";

const BEGIN: &str = "-- begin_tree(): an empty one
INSERT INTO approval_authority.trees (namespace, epoch, size, root) VALUES ($1, $2, 0, $3) ON CONFLICT DO NOTHING";

const LOCK: &str = "-- lock_tree(): unless another server is at it
SELECT t.size, l.floor_revision FROM approval_authority.trees AS t
JOIN approval_authority.logs AS l ON l.namespace = t.namespace AND l.epoch = t.epoch
WHERE t.namespace = $1 AND t.epoch = $2 FOR UPDATE OF t SKIP LOCKED";

const LEAVES: &str = "-- leaves_after(): the next ones, in order
SELECT e.revision, e.leaf_hash FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.revision > $2 ORDER BY e.namespace, e.revision LIMIT $3";

const TILES: &str = "-- tiles(): some tiles of a tree
SELECT n.level, n.position, t.hashes FROM unnest($3::integer[], $4::bigint[]) AS n (level, position)
CROSS JOIN LATERAL (
    SELECT t.hashes FROM approval_authority.tree_tiles AS t
    WHERE t.namespace = $1 AND t.epoch = $2 AND t.level = n.level AND t.position = n.position OFFSET 0
) AS t";

const STORE_TILES: &str = "-- store_tiles(): new ones, and longer ones
INSERT INTO approval_authority.tree_tiles (namespace, epoch, level, position, hashes)
SELECT $1, $2, n.level, n.position, n.hashes FROM unnest($3::integer[], $4::bigint[], $5::bytea[]) AS n (level, position, hashes)
ON CONFLICT (namespace, epoch, level, position) DO UPDATE SET hashes = excluded.hashes";

const GROW: &str = "-- grow_tree(): only from the size that was read
UPDATE approval_authority.trees SET size = $3, root = $4 WHERE namespace = $1 AND epoch = $2 AND size = $5";

const PUBLISH: &str = "-- publish_head(): unless a later one is there
UPDATE approval_authority.trees SET signed_size = $3, checkpoint = $4
WHERE namespace = $1 AND epoch = $2 AND signed_size <= $3";

impl Store {
    /// The trees of all logs, or of one.
    pub async fn trees(&self, namespace: Option<&Namespace>) -> Result<Vec<Tree>, StoreError> {
        let namespaces = namespace.map(|one| Selector::Some(vec![one.clone()]));
        self.trees_of(&namespaces.unwrap_or(Selector::All)).await
    }

    /// The trees of some logs, sorted by namespace.
    pub async fn trees_of(&self, logs: &Selector<Namespace>) -> Result<Vec<Tree>, StoreError> {
        let rows = self.reading_connection().await?.rows(TREES, &[&names_or_null(logs)]).await?;
        rows.iter().map(tree).collect()
    }

    /// Appends the next leaves of a log to its tree, and returns the new checkpoint once it is
    /// durable. `None` if another server holds the lock.
    ///
    /// `signed` is the last signed checkpoint that the caller knows. An attacker with the service's
    /// password can change tiles, but not events. So we check the tiles against that checkpoint,
    /// and read all leaves after it again. Otherwise we could sign two roots for one size. Without
    /// a checkpoint, we read all leaves.
    pub async fn grow_tree(
        &self,
        tree: &Tree,
        signed: Option<TreeRoot>,
    ) -> Result<Option<TreeRoot>, StoreError> {
        let tx = self.begin().await?;
        let name = tree.namespace.as_str();
        let epoch = tree.epoch;
        tx.with_timeout(tx.execute(BEGIN, &[&name, &epoch, &&root_of(&[])[..]])).await?;
        let locked = tx.rows(LOCK, &[&name, &epoch]).await?;
        let Some(row) = locked.first() else {
            tx.rollback().await?;
            return Ok(None);
        };
        let columns = Columns::of(row);
        let size: i64 = columns.get("size")?;
        let floor: i64 = columns.get("floor_revision")?;
        // The leaves below the floor are deleted.
        let signed = match signed.filter(|signed| signed.size >= floor) {
            None if floor == 0 => {
                Some(TreeRoot { size, root: root_of_log(&tx, name, size).await? })
            }
            signed => signed,
        };
        let start = signed.map_or(size, |signed| signed.size).cast_unsigned();
        let stored = tiles(&tx, tree, &Frontier::tile_ids(start).into_iter().collect()).await?;
        let mut frontier = Frontier::new(start, &stored).ok_or_else(|| missing_tiles(tree))?;
        if signed.is_some_and(|signed| frontier.root() != signed.root) {
            return Err(StoreError::corrupt(format!(
                "the tree over {name} does not match its events"
            )));
        }
        let mut changed = Tiles::default();
        loop {
            let next = leaves(&tx, name, frontier.size().cast_signed(), floor).await?;
            let is_end = next.is_empty();
            changed.0.extend(frontier.append(next).0);
            if frontier.size().cast_signed() >= size {
                break;
            }
            if is_end {
                return Err(truncated_log(name));
            }
        }
        let grown = TreeRoot { size: frontier.size().cast_signed(), root: frontier.root() };
        store_tiles(&tx, tree, &changed).await?;
        let root = &grown.root[..];
        let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 5] =
            [&name, &epoch, &grown.size, &root, &size];
        if tx.with_timeout(tx.execute(GROW, &parameters)).await? != 1 {
            return Err(StoreError::Internal("a tree has changed while it was locked".to_owned()));
        }
        tx.commit().await?;
        Ok(Some(grown))
    }

    /// Adds the signed checkpoint of a size and root that are stored.
    pub async fn publish_checkpoint(
        &self,
        tree: &Tree,
        size: i64,
        checkpoint: &str,
    ) -> Result<(), StoreError> {
        let tx = self.begin().await?;
        let name = tree.namespace.as_str();
        tx.with_timeout(tx.execute(PUBLISH, &[&name, &tree.epoch, &size, &checkpoint])).await?;
        tx.commit().await
    }

    /// Some tiles of a tree. Those that do not exist are omitted.
    pub async fn tiles(&self, tree: &Tree, places: &BTreeSet<TileId>) -> Result<Tiles, StoreError> {
        tiles(&self.reading_connection().await?, tree, places).await
    }

    /// The root that a tree had at a smaller size.
    pub async fn root_at(&self, tree: &Tree, size: u64) -> Result<Hash, StoreError> {
        let tiles = self.tiles(tree, &Tiles::for_root(size)).await?;
        tiles.root(0..size).ok_or_else(|| missing_tiles(tree))
    }
}

fn missing_tiles(tree: &Tree) -> StoreError {
    StoreError::corrupt(format!("tiles of the tree over {} are missing", tree.namespace))
}

fn truncated_log(name: &str) -> StoreError {
    StoreError::corrupt(format!("the newest events of the log {name} are missing"))
}

fn tree(row: &tokio_postgres::Row) -> Result<Tree, StoreError> {
    let columns = Columns::of(row);
    let namespace = columns.parse("namespace", Namespace::parse)?;
    let epoch = columns.get("epoch")?;
    let size = columns.get("size")?;
    let signed = columns.get::<Option<String>>("checkpoint")?.map(|note| {
        let size = Checkpoint::of_note(&note).map_or(0, |checkpoint| checkpoint.size.cast_signed());
        (size, note)
    });
    Ok(Tree { namespace, epoch, size, signed, newest: columns.get("head")? })
}

/// The hashes of the leaves after a revision. An event without a leaf, or one that retention has
/// deleted, counts as an empty leaf.
async fn leaves(
    tx: &Transaction,
    name: &str,
    after: i64,
    floor: i64,
) -> Result<Vec<Hash>, StoreError> {
    let empty = leaf_hash(b"");
    if after < floor {
        let deleted = (floor - after).min(CHUNK_SIZE);
        return Ok(vec![empty; usize::try_from(deleted).map_err(StoreError::corrupt)?]);
    }
    let rows = tx.rows(LEAVES, &[&name, &after, &CHUNK_SIZE]).await?;
    let next = rows.iter().zip(after + 1..).map(|(row, expected)| {
        let columns = Columns::of(row);
        let revision: i64 = columns.get("revision")?;
        let leaf: Option<&[u8]> = columns.get("leaf_hash")?;
        if revision != expected {
            return Err(StoreError::corrupt(format!(
                "revision {expected} is missing in the log {name}"
            )));
        }
        leaf.map_or(Ok(empty), |leaf| leaf.try_into().map_err(StoreError::corrupt))
    });
    next.collect()
}

/// The root hash over the first leaves of a log from which nothing was deleted.
async fn root_of_log(tx: &Transaction, name: &str, size: i64) -> Result<Hash, StoreError> {
    let mut frontier = Frontier::default();
    while frontier.size().cast_signed() < size {
        let read = frontier.size().cast_signed();
        let next = leaves(tx, name, read, 0).await?;
        if next.is_empty() {
            return Err(truncated_log(name));
        }
        // Their tiles are stored already.
        drop(frontier.append(next.into_iter().take((size - read) as usize)));
    }
    Ok(frontier.root())
}

async fn tiles(on: &Lease, tree: &Tree, places: &BTreeSet<TileId>) -> Result<Tiles, StoreError> {
    let levels: Vec<i32> = places.iter().map(|(level, _)| level.cast_signed()).collect();
    let positions: Vec<i64> = places.iter().map(|(_, position)| position.cast_signed()).collect();
    let rows =
        on.rows(TILES, &[&tree.namespace.as_str(), &tree.epoch, &levels, &positions]).await?;
    let tiles = rows.iter().map(|row| {
        let columns = Columns::of(row);
        let level: i32 = columns.get("level")?;
        let position: i64 = columns.get("position")?;
        let (hashes, _) = columns.get::<&[u8]>("hashes")?.as_chunks::<32>();
        Ok(((level.cast_unsigned(), position.cast_unsigned()), hashes.to_vec()))
    });
    Ok(Tiles(tiles.collect::<Result<_, StoreError>>()?))
}

async fn store_tiles(tx: &Transaction, tree: &Tree, tiles: &Tiles) -> Result<(), StoreError> {
    let levels: Vec<i32> = tiles.0.keys().map(|(level, _)| level.cast_signed()).collect();
    let positions: Vec<i64> = tiles.0.keys().map(|(_, position)| position.cast_signed()).collect();
    let hashes: Vec<Vec<u8>> = tiles.0.values().map(|hashes| hashes.concat()).collect();
    let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 5] =
        [&tree.namespace.as_str(), &tree.epoch, &levels, &positions, &hashes];
    tx.with_timeout(tx.execute(STORE_TILES, &parameters)).await?;
    Ok(())
}
