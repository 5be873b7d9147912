//! Appends to the trees of many logs together.
//!
//! A checkpoint is stored in two steps. First its size and root are committed, with the tiles. Then
//! the signed checkpoint is added. So no two servers ever sign different roots for one size, and no
//! failover can remove events that were signed.

use approval_evidence::tree::{Frontier, Hash, Tiles, leaf_hash, root_of};
use tokio_postgres::{Row, types::ToSql};

use super::trees::{Tree, TreeRoot, missing_tiles, read_tiles};
use crate::{
    Store, StoreError,
    client::{
        rows::{Columns, column, ordinal_to_index, sql_limit},
        transaction::Transaction,
    },
    log,
};

/// The maximum number of leaves that one statement reads. Its logs get equal shares.
const CHUNK_SIZE: i64 = 4_000;

/// Creates empty trees.
const BEGIN: &str = "\
INSERT /* begin_trees() */ INTO approval_authority.trees (namespace, epoch, size, root)
SELECT n.namespace, n.epoch, 0, $3 FROM unnest($1::text[], $2::uuid[]) AS n (namespace, epoch)
ON CONFLICT DO NOTHING";

const LOCK: &str = "\
SELECT /* lock_trees() */ n.ordinal, t.size, l.floor_revision
FROM unnest($1::text[], $2::uuid[]) WITH ORDINALITY AS n (namespace, epoch, ordinal)
CROSS JOIN LATERAL (
    SELECT l.floor_revision FROM approval_authority.logs AS l
    WHERE l.namespace = n.namespace AND l.epoch = n.epoch OFFSET 0
) AS l
CROSS JOIN LATERAL (
    SELECT t.size FROM approval_authority.trees AS t
    WHERE t.namespace = n.namespace AND t.epoch = n.epoch FOR UPDATE SKIP LOCKED
) AS t";

/// The next leaves of each log, in order.
const LEAVES: &str = "\
SELECT /* read_leaves() */ n.ordinal, e.revision, e.leaf_hash
FROM unnest($1::text[], $2::bigint[]) WITH ORDINALITY AS n (namespace, revision, ordinal)
CROSS JOIN LATERAL (
    SELECT e.revision, e.leaf_hash FROM approval_authority.events AS e
    WHERE e.namespace = n.namespace AND e.revision > n.revision
    ORDER BY e.namespace, e.revision LIMIT $3
) AS e
ORDER BY e.revision";

/// Inserts new tiles, and replaces those that have grown.
const STORE_TILES: &str = "\
INSERT /* store_tiles() */ INTO approval_authority.tree_tiles
    (namespace, epoch, level, position, hashes)
SELECT n.namespace, n.epoch, n.level, n.position, n.hashes
FROM unnest($1::text[], $2::uuid[], $3::integer[], $4::bigint[], $5::bytea[])
    AS n (namespace, epoch, level, position, hashes)
ON CONFLICT (namespace, epoch, level, position) DO UPDATE SET hashes = excluded.hashes";

/// Changes only the trees that still have the size that was read.
///
/// The condition with `ANY` looks redundant. Without it, a plan that was made for one tree reads
/// the whole table, however many trees are added later.
const GROW: &str = "\
UPDATE /* store_roots() */ approval_authority.trees AS t SET size = n.size, root = n.root
FROM unnest($1::text[], $2::uuid[], $3::bigint[], $4::bytea[], $5::bigint[])
    AS n (namespace, epoch, size, root, old_size)
WHERE t.namespace = n.namespace AND t.epoch = n.epoch AND t.size = n.old_size
    AND t.namespace = ANY ($1)";

/// Never replaces a later checkpoint. It needs `ANY` for the same reason as [`GROW`].
const PUBLISH: &str = "\
UPDATE /* publish_checkpoints() */ approval_authority.trees AS t
SET signed_size = n.size, checkpoint = n.checkpoint
FROM unnest($1::text[], $2::uuid[], $3::bigint[], $4::text[])
    AS n (namespace, epoch, size, checkpoint)
WHERE t.namespace = n.namespace AND t.epoch = n.epoch AND t.signed_size <= n.size
    AND t.namespace = ANY ($1)";

/// The result of appending to one tree.
#[derive(Debug)]
pub enum Growth {
    /// The new size and root are durable. The log may have more leaves.
    Grown(TreeRoot),
    /// Another server holds the tree's lock, the log has a new history, or retention has just
    /// deleted events.
    Skipped,
    /// The tree does not match its log, and was not changed.
    Damaged(StoreError),
}

struct LockedTree<'a> {
    /// The tree's position in the caller's list.
    index: usize,
    tree: &'a Tree,
    size: i64,
    /// The last revision that retention has deleted.
    floor: i64,
    /// The caller's checkpoint, if the leaves after it still exist.
    signed: Option<TreeRoot>,
}

struct GrownTree<'a> {
    tree: &'a Tree,
    old_size: i64,
    new: TreeRoot,
    changed: Tiles,
}

impl Store {
    /// Appends the next leaves of some logs to their trees in one transaction, and returns the
    /// results in the same order. Sort the trees by namespace, or two servers may deadlock.
    ///
    /// Each tree comes with the last signed checkpoint that the caller knows. An attacker with the
    /// service's password can change tiles, but not events. So we check the tiles against that
    /// checkpoint, and read all leaves after it again. Otherwise we could sign two roots for one
    /// size. Without a checkpoint, we read all leaves.
    pub async fn grow_trees(
        &self,
        trees: &[(&Tree, Option<TreeRoot>)],
    ) -> Result<Vec<Growth>, StoreError> {
        let tx = self.begin().await?;
        let locked = lock_trees(&tx, trees).await?;
        let mut results = column(trees, |_| Growth::Skipped);
        if locked.is_empty() {
            tx.rollback().await?;
            return Ok(results);
        }
        let edges =
            column(&locked, |one| (one.tree, Frontier::tile_ids(one.start().cast_unsigned())));
        let tiles = read_tiles(&tx, &edges).await?;
        let starts = column(&locked, |one| (one.tree, one.start()));
        let share = CHUNK_SIZE / sql_limit(starts.len()).clamp(1, CHUNK_SIZE);
        let leaves = read_leaves(&tx, &starts, share).await?;

        let mut grown = Vec::new();
        for ((one, tiles), leaves) in locked.iter().zip(tiles).zip(leaves) {
            match one.grow(&tx, &tiles, &leaves, share).await {
                Ok(tree) => {
                    results[one.index] = Growth::Grown(tree.new);
                    grown.push(tree);
                }
                // If a statement failed, so will the next one, and nothing is committed.
                Err(why @ (StoreError::Internal(_) | StoreError::Corrupt(_))) => {
                    // Retention can delete events between the reads of the floor and the leaves.
                    if log::read(&tx, &one.tree.namespace).await?.floor == one.floor {
                        results[one.index] = Growth::Damaged(why);
                    }
                }
                Err(failure) => return Err(failure),
            }
        }
        store_tiles(&tx, &grown).await?;
        store_roots(&tx, &grown).await?;
        tx.commit().await?;
        Ok(results)
    }

    /// Adds the signed checkpoints of roots that [`grow_trees`](Self::grow_trees) has stored.
    pub async fn publish_checkpoints(
        &self,
        checkpoints: &[(&Tree, TreeRoot, String)],
    ) -> Result<(), StoreError> {
        let parameters: [&(dyn ToSql + Sync); 4] = [
            &column(checkpoints, |(tree, ..)| tree.namespace.as_str()),
            &column(checkpoints, |(tree, ..)| tree.epoch),
            &column(checkpoints, |(_, root, _)| root.size),
            &column(checkpoints, |(.., note)| note.as_str()),
        ];
        let tx = self.begin().await?;
        tx.execute_cached(PUBLISH, &parameters).await?;
        tx.commit().await
    }
}

impl<'a> LockedTree<'a> {
    /// The size from which leaves are appended.
    fn start(&self) -> i64 {
        self.signed.map_or(self.size, |signed| signed.size)
    }

    /// Appends to the right edge at [`start`](Self::start). It needs statements of its own only if
    /// the caller's checkpoint is missing or far behind.
    async fn grow(
        &self,
        tx: &Transaction,
        edge: &Tiles,
        leaves: &[Row],
        share: i64,
    ) -> Result<GrownTree<'a>, StoreError> {
        let tree = self.tree;
        let expected = match self.signed {
            Some(signed) => Some(signed.root),
            None if self.floor == 0 => Some(self.root_of_log(tx).await?),
            None => None,
        };
        let mut frontier =
            Frontier::new(self.start().cast_unsigned(), edge).ok_or_else(|| missing_tiles(tree))?;
        if expected.is_some_and(|root| frontier.root() != root) {
            let why = format!("the tree over {} does not match its events", tree.namespace);
            return Err(StoreError::corrupt(why));
        }
        let mut changed = frontier.append(self.leaf_hashes(self.start(), leaves, share)?);
        while frontier.size().cast_signed() < self.size {
            let next = self.next_chunk(tx, frontier.size().cast_signed()).await?;
            changed.0.extend(frontier.append(next).0);
        }
        let new = TreeRoot { size: frontier.size().cast_signed(), root: frontier.root() };
        Ok(GrownTree { tree, old_size: self.size, new, changed })
    }

    /// The root of the stored size, computed from the events alone.
    async fn root_of_log(&self, tx: &Transaction) -> Result<Hash, StoreError> {
        let mut frontier = Frontier::default();
        while frontier.size().cast_signed() < self.size {
            let read = frontier.size().cast_signed();
            let next = self.next_chunk(tx, read).await?;
            // Their tiles are stored already.
            drop(frontier.append(next.into_iter().take((self.size - read) as usize)));
        }
        Ok(frontier.root())
    }

    /// At least one leaf after a revision.
    async fn next_chunk(&self, tx: &Transaction, after: i64) -> Result<Vec<Hash>, StoreError> {
        let rows =
            read_leaves(tx, &[(self.tree, after)], CHUNK_SIZE).await?.pop().unwrap_or_default();
        let hashes = self.leaf_hashes(after, &rows, CHUNK_SIZE)?;
        if hashes.is_empty() {
            let why = format!("the newest events of the log {} are missing", self.tree.namespace);
            return Err(StoreError::corrupt(why));
        }
        Ok(hashes)
    }

    /// The hashes of the leaves after a revision. An event without a leaf, or one that retention
    /// has deleted, counts as an empty leaf.
    fn leaf_hashes(&self, after: i64, rows: &[Row], limit: i64) -> Result<Vec<Hash>, StoreError> {
        let empty = leaf_hash(b"");
        if after < self.floor {
            let deleted = (self.floor - after).min(limit);
            return Ok(vec![empty; usize::try_from(deleted).map_err(StoreError::corrupt)?]);
        }
        let name = &self.tree.namespace;
        let next = rows.iter().zip(after + 1..).map(|(row, expected)| {
            let columns = Columns::of(row);
            let revision: i64 = columns.get("revision")?;
            let leaf: Option<&[u8]> = columns.get("leaf_hash")?;
            if revision != expected {
                let why = format!("revision {expected} is missing in the log {name}");
                return Err(StoreError::corrupt(why));
            }
            leaf.map_or(Ok(empty), |leaf| leaf.try_into().map_err(StoreError::corrupt))
        });
        next.collect()
    }
}

async fn lock_trees<'a>(
    tx: &Transaction,
    trees: &[(&'a Tree, Option<TreeRoot>)],
) -> Result<Vec<LockedTree<'a>>, StoreError> {
    let new: Vec<&Tree> =
        trees.iter().map(|(tree, _)| *tree).filter(|tree| tree.size == 0).collect();
    if !new.is_empty() {
        let names = column(&new, |tree| tree.namespace.as_str());
        let epochs = column(&new, |tree| tree.epoch);
        tx.execute_cached(BEGIN, &[&names, &epochs, &&root_of(&[])[..]]).await?;
    }
    let names = column(trees, |(tree, _)| tree.namespace.as_str());
    let epochs = column(trees, |(tree, _)| tree.epoch);
    let mut locked = Vec::new();
    for row in &tx.rows(LOCK, &[&names, &epochs]).await? {
        let columns = Columns::of(row);
        let index = ordinal_to_index(columns.get("ordinal")?, trees.len())?;
        let size = columns.get("size")?;
        let floor: i64 = columns.get("floor_revision")?;
        let (tree, signed) = trees[index];
        let signed = signed.filter(|signed| signed.size >= floor);
        locked.push(LockedTree { index, tree, size, floor, signed });
    }
    Ok(locked)
}

/// The rows of `LEAVES` for each tree and revision, in the same order.
async fn read_leaves(
    tx: &Transaction,
    starts: &[(&Tree, i64)],
    limit: i64,
) -> Result<Vec<Vec<Row>>, StoreError> {
    let names = column(starts, |(tree, _)| tree.namespace.as_str());
    let revisions = column(starts, |(_, after)| *after);
    let mut leaves: Vec<Vec<Row>> = column(starts, |_| Vec::new());
    for row in tx.rows(LEAVES, &[&names, &revisions, &limit]).await? {
        let index = ordinal_to_index(Columns::of(&row).get("ordinal")?, starts.len())?;
        leaves[index].push(row);
    }
    Ok(leaves)
}

async fn store_tiles(tx: &Transaction, grown: &[GrownTree<'_>]) -> Result<(), StoreError> {
    let mut tiles = Vec::new();
    for one in grown {
        for (id, hashes) in &one.changed.0 {
            tiles.push((one.tree, *id, hashes.as_flattened()));
        }
    }
    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(&tiles, |(tree, ..)| tree.namespace.as_str()),
        &column(&tiles, |(tree, ..)| tree.epoch),
        &column(&tiles, |(_, (level, _), _)| level.cast_signed()),
        &column(&tiles, |(_, (_, position), _)| position.cast_signed()),
        &column(&tiles, |(.., hashes)| *hashes),
    ];
    tx.rows(STORE_TILES, &parameters).await?;
    Ok(())
}

async fn store_roots(tx: &Transaction, grown: &[GrownTree<'_>]) -> Result<(), StoreError> {
    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(grown, |one| one.tree.namespace.as_str()),
        &column(grown, |one| one.tree.epoch),
        &column(grown, |one| one.new.size),
        &column(grown, |one| &one.new.root[..]),
        &column(grown, |one| one.old_size),
    ];
    if tx.execute_cached(GROW, &parameters).await? != grown.len() as u64 {
        return Err(StoreError::Internal("a tree has changed while it was locked".to_owned()));
    }
    Ok(())
}
