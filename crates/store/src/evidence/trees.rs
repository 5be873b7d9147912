//! The Merkle trees over the logs: their tiles and checkpoints.

use std::collections::BTreeSet;

use approval_api::{names::Namespace, selector::Selector};
use approval_evidence::{
    checkpoint::Checkpoint,
    tree::{Hash, TileId, Tiles},
};
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, column, ordinal_to_index},
    log::changed::names_or_null,
};

/// The maximum number of trees whose tiles one statement reads. A tile has up to 512 bytes.
const MAX_TREES_PER_READ: usize = 128;

/// The tree over the current history of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    pub namespace: Namespace,
    /// The history that the tree belongs to.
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

/// Whether a tree extends a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    Extends,
    Diverged,
    /// The tree extends the checkpoint if it had this root at that size. Only its tiles can tell.
    ExtendsIf(TreeRoot),
}

/// The head of each log, and its tree.
const TREES: &str = "\
SELECT /* trees_of() */ l.namespace, l.epoch, coalesce(t.size, 0) AS size, t.checkpoint,
    coalesce(e.revision, l.floor_revision) AS head
FROM unnest(coalesce($1::text[], ARRAY(SELECT l.namespace FROM approval_authority.logs AS l)))
    AS n (namespace)
JOIN approval_authority.logs AS l ON l.namespace = n.namespace
LEFT JOIN approval_authority.trees AS t ON t.namespace = l.namespace AND t.epoch = l.epoch
LEFT JOIN LATERAL (
    SELECT e.revision FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
) AS e ON true
ORDER BY l.namespace";

const TILES: &str = "\
SELECT /* read_tiles() */ n.ordinal, t.hashes
FROM unnest($1::text[], $2::uuid[], $3::integer[], $4::bigint[])
    WITH ORDINALITY AS n (namespace, epoch, level, position, ordinal)
CROSS JOIN LATERAL (
    SELECT t.hashes FROM approval_authority.tree_tiles AS t
    WHERE t.namespace = n.namespace AND t.epoch = n.epoch AND t.level = n.level
        AND t.position = n.position
    OFFSET 0
) AS t";

impl Store {
    /// The trees of all logs, or of one.
    pub async fn trees(&self, namespace: Option<&Namespace>) -> Result<Vec<Tree>, StoreError> {
        let namespaces = namespace.map(|one| Selector::Some(vec![one.clone()]));
        self.trees_of(&namespaces.unwrap_or(Selector::All)).await
    }

    /// The trees of some logs, sorted by namespace.
    pub async fn trees_of(&self, logs: &Selector<Namespace>) -> Result<Vec<Tree>, StoreError> {
        read(&self.reading_connection().await?, logs).await
    }

    /// Some tiles of a tree. Those that do not exist are omitted.
    pub async fn tiles(&self, tree: &Tree, places: &BTreeSet<TileId>) -> Result<Tiles, StoreError> {
        let wanted = [(tree, Vec::from_iter(places.iter().copied()))];
        Ok(read_tiles(&self.reading_connection().await?, &wanted).await?.pop().unwrap_or_default())
    }

    /// The first of some trees that did not have the given root when it had that size.
    pub async fn first_diverged_tree<'a>(
        &self,
        trees: &[(&'a Tree, TreeRoot)],
    ) -> Result<Option<&'a Tree>, StoreError> {
        for chunk in trees.chunks(MAX_TREES_PER_READ) {
            let diverged = first_diverged(&self.reading_connection().await?, chunk).await?;
            if diverged.is_some() {
                return Ok(diverged);
            }
        }
        Ok(None)
    }
}

pub(crate) async fn read(on: &Lease, logs: &Selector<Namespace>) -> Result<Vec<Tree>, StoreError> {
    on.rows(TREES, &[&names_or_null(logs)]).await?.iter().map(tree).collect()
}

/// Like [`Store::first_diverged_tree`], with one statement.
pub(crate) async fn first_diverged<'a>(
    on: &Lease,
    trees: &[(&'a Tree, TreeRoot)],
) -> Result<Option<&'a Tree>, StoreError> {
    let wanted = column(trees, |(tree, earlier)| {
        (*tree, Vec::from_iter(Tiles::for_root(earlier.size.cast_unsigned())))
    });
    for (&(tree, earlier), tiles) in trees.iter().zip(read_tiles(on, &wanted).await?) {
        let root = tiles.root(0..earlier.size.cast_unsigned());
        if root.ok_or_else(|| missing_tiles(tree))? != earlier.root {
            return Ok(Some(tree));
        }
    }
    Ok(None)
}

pub(super) fn missing_tiles(tree: &Tree) -> StoreError {
    StoreError::corrupt(format!("tiles of the tree over {} are missing", tree.namespace))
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

/// Some tiles of each tree, in the same order. Those that do not exist are omitted.
pub(super) async fn read_tiles(
    on: &Lease,
    wanted: &[(&Tree, Vec<TileId>)],
) -> Result<Vec<Tiles>, StoreError> {
    let mut places: Vec<(usize, &Tree, TileId)> = Vec::new();
    for (index, (tree, ids)) in wanted.iter().enumerate() {
        places.extend(ids.iter().map(|id| (index, *tree, *id)));
    }
    let parameters: [&(dyn ToSql + Sync); 4] = [
        &column(&places, |(_, tree, _)| tree.namespace.as_str()),
        &column(&places, |(_, tree, _)| tree.epoch),
        &column(&places, |(.., (level, _))| level.cast_signed()),
        &column(&places, |(.., (_, position))| position.cast_signed()),
    ];
    let mut tiles = vec![Tiles::default(); wanted.len()];
    for row in &on.rows(TILES, &parameters).await? {
        let columns = Columns::of(row);
        let (index, _, id) = places[ordinal_to_index(columns.get("ordinal")?, places.len())?];
        let (hashes, _) = columns.get::<&[u8]>("hashes")?.as_chunks::<32>();
        tiles[index].0.insert(id, hashes.to_vec());
    }
    Ok(tiles)
}
