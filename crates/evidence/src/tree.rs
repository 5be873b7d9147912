//! Merkle trees as in RFC 6962: hashes, roots, and inclusion proofs.
//!
//! The hashes are kept in tiles. A tile of level 0 holds the hashes of 16 leaves, and a tile of the
//! next level holds the roots of 16 tiles. So a proof needs few tiles, however large the tree is.
//! Roots and proofs don't depend on the tile width.
//!
//! We implement the tree ourselves because it is small enough to audit, and the tests can then use
//! the `tlog_tiles` crate as an independent check.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use sha2::{Digest, Sha256};

/// A SHA-256 digest.
pub type Hash = [u8; 32];

/// The base-2 logarithm of a full tile's width.
///
/// C2SP tlog-tiles has tiles of 256 hashes, but ours never leave the database. They are smaller
/// because each checkpoint rewrites the last tile, and PostgreSQL would store 8 KiB out of line and
/// log all of it every time.
const TILE_HEIGHT: u32 = 4;

/// The number of hashes in a full tile.
pub const TILE_WIDTH: usize = 1 << TILE_HEIGHT;

/// The hash of a leaf. Its prefix keeps a leaf from passing for a node.
pub fn leaf_hash(leaf: &[u8]) -> Hash {
    Sha256::new().chain_update([0]).chain_update(leaf).finalize().into()
}

/// The hash of a node with two children.
fn node_hash(left: &Hash, right: &Hash) -> Hash {
    Sha256::new().chain_update([1]).chain_update(left).chain_update(right).finalize().into()
}

/// Identifies a tile: its level, and its position in the level.
pub type TileId = (u32, u64);

/// A complete subtree: its height, and its position among those of this height.
type Node = (u32, u64);

/// Where the left half of a tree with two or more leaves ends: the largest power of two below its
/// size.
fn split_point(size: u64) -> u64 {
    1 << (size - 1).ilog2()
}

/// For each step from a leaf up to the root: the leaves below the sibling.
fn siblings(index: u64, size: u64) -> Vec<Range<u64>> {
    let mut start = 0;
    let mut end = size;
    let mut siblings = Vec::new();
    while end - start > 1 {
        let middle = start + split_point(end - start);
        if index < middle {
            siblings.push(middle..end);
            end = middle;
        } else {
            siblings.push(start..middle);
            start = middle;
        }
    }
    siblings.reverse();
    siblings
}

/// The complete subtrees that make up a range of leaves, the largest first.
fn subtrees(leaves: Range<u64>) -> impl Iterator<Item = Node> {
    let mut start = leaves.start;
    std::iter::from_fn(move || {
        let height = (leaves.end - start).checked_ilog2()?;
        let node = (height, start >> height);
        start += 1 << height;
        Some(node)
    })
}

/// The root over subtrees of strictly decreasing size.
fn join(subtrees: &[Hash]) -> Hash {
    let root = subtrees.iter().copied().rev().reduce(|right, left| node_hash(&left, &right));
    root.unwrap_or_else(|| Sha256::digest([]).into())
}

/// The root over a row of hashes.
pub fn root_of(row: &[Hash]) -> Hash {
    match row {
        [] => Sha256::digest([]).into(),
        [hash] => *hash,
        _ => {
            let (left, right) = row.split_at(split_point(row.len() as u64) as usize);
            node_hash(&root_of(left), &root_of(right))
        }
    }
}

/// The root that a proof leads to. `None` if the proof's length is wrong for the tree's size.
pub fn root_from_proof(leaf: Hash, index: u64, size: u64, path: &[Hash]) -> Option<Hash> {
    if index >= size {
        return None;
    }
    let siblings = siblings(index, size);
    let steps = siblings.iter().zip(path);
    (siblings.len() == path.len()).then(|| {
        steps.fold(leaf, |hash, (sibling, other)| {
            if sibling.start > index { node_hash(&hash, other) } else { node_hash(other, &hash) }
        })
    })
}

/// A subset of a tree's tiles.
#[derive(Clone, Debug, Default)]
pub struct Tiles(pub BTreeMap<TileId, Vec<Hash>>);

impl Tiles {
    /// The tiles that a proof for a leaf needs.
    pub fn for_proof(index: u64, size: u64) -> BTreeSet<TileId> {
        siblings(index, size).into_iter().flat_map(subtrees).map(|node| locate(node).0).collect()
    }

    /// The tiles that the root of a tree needs.
    pub fn for_root(size: u64) -> BTreeSet<TileId> {
        subtrees(0..size).map(|node| locate(node).0).collect()
    }

    /// The proof for a leaf: the hash of each sibling, from the leaf to the root. None if a tile is
    /// missing.
    pub fn proof(&self, index: u64, size: u64) -> Option<Vec<Hash>> {
        siblings(index, size).into_iter().map(|leaves| self.root(leaves)).collect()
    }

    /// The root of a tree that ends at a size, or of a later part of it. None if a tile is missing.
    pub fn root(&self, leaves: Range<u64>) -> Option<Hash> {
        let hashes: Option<Vec<Hash>> = subtrees(leaves).map(|node| self.node(node)).collect();
        hashes.map(|hashes| join(&hashes))
    }

    fn node(&self, node: Node) -> Option<Hash> {
        let (id, row) = locate(node);
        self.0.get(&id)?.get(row).map(root_of)
    }
}

/// The tile that holds a subtree, and the subtree's part of it.
fn locate((height, index): Node) -> (TileId, Range<usize>) {
    let level = height / TILE_HEIGHT;
    let above = height % TILE_HEIGHT;
    let start = index << above;
    let first = (start as usize) % TILE_WIDTH;
    ((level, start >> TILE_HEIGHT), first..first + (1 << above))
}

/// The right edge of a growing tree: the last tile of each level, which is never full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    size: u64,
    rows: Vec<Vec<Hash>>,
}

impl Frontier {
    /// The ids of the tiles on the right edge of a tree. A level whose tiles are all full has none.
    pub fn tile_ids(size: u64) -> Vec<TileId> {
        let levels =
            (0..u64::BITS / TILE_HEIGHT).map(|level| (level, size >> (TILE_HEIGHT * level)));
        levels
            .filter(|(_, hashes)| hashes % TILE_WIDTH as u64 != 0)
            .map(|(level, hashes)| (level, hashes >> TILE_HEIGHT))
            .collect()
    }

    /// Loads the right edge of a tree. `None` if a tile is missing or too short.
    pub fn new(size: u64, tiles: &Tiles) -> Option<Self> {
        let mut rows = Vec::new();
        for (level, index) in Self::tile_ids(size) {
            let hashes = (size >> (TILE_HEIGHT * level)) as usize % TILE_WIDTH;
            rows.resize(level as usize, Vec::new());
            rows.push(tiles.0.get(&(level, index))?.get(..hashes)?.to_vec());
        }
        Some(Self { size, rows })
    }

    /// Appends leaves. Returns the tiles that have changed.
    pub fn append(&mut self, leaves: impl IntoIterator<Item = Hash>) -> Tiles {
        let before = self.size;
        let mut changed = Tiles::default();
        for leaf in leaves {
            self.push(0, leaf, &mut changed);
            self.size += 1;
        }
        for (level, index) in Self::tile_ids(self.size) {
            if self.size >> (TILE_HEIGHT * level) != before >> (TILE_HEIGHT * level) {
                changed.0.insert((level, index), self.rows[level as usize].clone());
            }
        }
        changed
    }

    fn push(&mut self, level: usize, hash: Hash, full: &mut Tiles) {
        if self.rows.len() == level {
            self.rows.push(Vec::new());
        }
        self.rows[level].push(hash);
        if self.rows[level].len() == TILE_WIDTH {
            let row = std::mem::take(&mut self.rows[level]);
            let root = root_of(&row);
            full.0.insert((level as u32, self.size >> (TILE_HEIGHT * (level as u32 + 1))), row);
            self.push(level + 1, root, full);
        }
    }

    /// The number of leaves.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn root(&self) -> Hash {
        let rows = self.rows.iter().rev().filter(|row| !row.is_empty());
        let subtrees = rows.flat_map(|row| {
            subtrees(0..row.len() as u64).map(|(height, index)| {
                let start = (index as usize) << height;
                root_of(&row[start..start + (1 << height)])
            })
        });
        let subtrees: Vec<Hash> = subtrees.collect();
        join(&subtrees)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(count: u64) -> Vec<Hash> {
        (0..count).map(|n| leaf_hash(&n.to_be_bytes())).collect()
    }

    /// Sizes around the tile boundaries, where bugs are most likely.
    const SIZES: [u64; 15] = [1, 2, 3, 7, 8, 15, 16, 17, 31, 255, 256, 257, 700, 4_096, 4_200];

    #[test]
    #[ignore = "slow"]
    fn inclusion_proof_verifies_only_at_its_index() {
        for size in SIZES {
            let leaves = leaves(size);
            let mut frontier = Frontier::default();
            let tiles = frontier.append(leaves.iter().copied());
            let root = root_of(&leaves);

            assert_eq!(frontier.root(), root, "{size}");
            assert_eq!(tiles.root(0..size), Some(root));

            for index in
                [0, 1, 14, 15, 16, 255, 256, size / 2, size - 1].into_iter().filter(|i| *i < size)
            {
                let path = tiles.proof(index, size).expect("all tiles are there");
                let leaf = leaves[index as usize];
                assert_eq!(
                    root_from_proof(leaf, index, size, &path),
                    Some(root),
                    "{index} of {size}"
                );
                assert_ne!(root_from_proof(leaf, index + 1, size, &path), Some(root));

                let needed = Tiles::for_proof(index, size);
                let few = tiles.0.iter().filter(|(id, _)| needed.contains(id));
                let few = Tiles(few.map(|(id, row)| (*id, row.clone())).collect());
                assert_eq!(few.proof(index, size), Some(path));
            }
        }
    }

    #[test]
    #[ignore = "slow"]
    fn incremental_appends_give_the_same_root() {
        let leaves = leaves(4_200);
        let mut stored = Tiles::default();
        let mut size = 0;

        for to in SIZES {
            let tile_ids = Frontier::tile_ids(size);
            let known = tile_ids.iter().map(|id| (*id, stored.0[id].clone())).collect();
            let mut frontier = Frontier::new(size, &Tiles(known)).unwrap();
            let changed = frontier.append(leaves[size as usize..to as usize].iter().copied());
            stored.0.extend(changed.0);
            size = to;

            assert_eq!(frontier.root(), root_of(&leaves[..to as usize]));
            for older in SIZES.into_iter().filter(|older| *older <= to) {
                assert_eq!(stored.root(0..older), Some(root_of(&leaves[..older as usize])));
            }
        }
    }
}
