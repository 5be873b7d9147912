//! Checks a stored tree against signed checkpoints, one tile at a time.
//!
//! Tiles stay for ever, so an audit cannot hold them all. It keeps only the leaves whose events
//! retention has not deleted.

use std::{cmp::Reverse, ops::Range, sync::atomic::AtomicBool};

use super::{
    VerifyError,
    checkpoint::Checkpoint,
    tree::{Frontier, Hash, TILE_WIDTH, TileId, root_of},
};

pub struct TreeCheck {
    /// The last revision that retention has deleted.
    floor: u64,
    /// The number of leaves so far.
    size: u64,
    /// The checkpoints that the tree has not reached yet, the largest first.
    checkpoints: Vec<Checkpoint>,
    /// The size of the last checkpoint that matched.
    proven_size: u64,
    /// The leaves after the last full tile.
    partial_tile: Vec<Hash>,
    /// The tree over the roots of the full tiles.
    computed_roots: Frontier,
    /// The same tree, but over the roots that are stored above those tiles.
    stored_roots: Frontier,
    /// The last revision in the first tile that does not have its stored root.
    altered_tile_end: Option<u64>,
    /// The first tile above the leaves that lacks the root of a tile below it.
    altered_upper_tile: Option<TileId>,
    result: CheckedTree,
}

/// The result of a [`TreeCheck`].
#[derive(Debug, Default)]
pub struct CheckedTree {
    /// The leaves after the floor, up to the largest checkpoint. Later ones cannot be proven yet.
    pub(crate) retained_leaves: Vec<Hash>,
    /// Whether the audit has found the event of each of those leaves. All its readers share this,
    /// so a checked tree serves only one audit.
    pub(crate) has_event: Vec<AtomicBool>,
    /// The error for the smallest checkpoint that the leaves do not match, or else for an altered
    /// tile above them.
    pub(crate) mismatch: Option<VerifyError>,
}

impl TreeCheck {
    /// `floor` is the last revision that retention has deleted.
    pub fn new(checkpoints: &[Checkpoint], floor: u64) -> Self {
        let mut checkpoints = checkpoints.to_vec();
        checkpoints.sort_by_key(|checkpoint| Reverse(checkpoint.size));

        // While a vector grows, the allocator keeps its earlier buffers, which doubles the memory.
        // A size that cannot be reserved is no error, because the tree may be smaller than it says.
        let signed = checkpoints.first().map_or(0, |largest| largest.size);
        let retained = usize::try_from(signed.saturating_sub(floor)).unwrap_or(usize::MAX);
        let mut result = CheckedTree::default();
        let _ = result.retained_leaves.try_reserve_exact(retained);

        let mut check = Self {
            floor,
            size: 0,
            checkpoints,
            proven_size: 0,
            partial_tile: Vec::new(),
            computed_roots: Frontier::default(),
            stored_roots: Frontier::default(),
            altered_tile_end: None,
            altered_upper_tile: None,
            result,
        };
        check.compare_with_checkpoints();
        check
    }

    /// Adds the next tile of leaves. `stored_root` is the tile's hash in the level above, if any.
    pub fn add_tile(&mut self, leaves: &[Hash], stored_root: Option<Hash>) {
        for leaf in leaves {
            if self.checkpoints.is_empty() {
                return;
            }
            self.size += 1;
            if self.size > self.floor {
                self.result.retained_leaves.push(*leaf);
            }
            self.partial_tile.push(*leaf);
            if self.partial_tile.len() == TILE_WIDTH {
                self.complete_tile(stored_root);
            }
            self.compare_with_checkpoints();
        }
    }

    /// The levels above the leaves that have a full tile. Call it after the last tile of leaves.
    pub fn upper_levels(&self) -> Range<u32> {
        1..self.size.checked_ilog(TILE_WIDTH as u64).unwrap_or(0)
    }

    /// Adds a tile of the [upper levels](Self::upper_levels), the lowest level first. An audit
    /// needs only the leaves, but the proofs in receipts are made from these tiles.
    pub fn add_upper_tile(&mut self, id: TileId, hashes: &[Hash], stored_root: Option<Hash>) {
        let (level, position) = id;
        let full_tiles = self.size / (TILE_WIDTH as u64).saturating_pow(level + 1);
        if position < full_tiles {
            self.compare_with_parent(id, root_of(hashes), stored_root);
        }
    }

    pub fn finish(mut self) -> CheckedTree {
        if let Some(beyond_the_tree) = self.checkpoints.pop() {
            self.record_mismatch(&beyond_the_tree);
        }
        if let Some((level, position)) = self.altered_upper_tile {
            self.result.mismatch.get_or_insert(VerifyError::Altered(format!(
                "the tree's tile at level {level}, position {position} does not match the tiles \
                 below it, so receipts can fail; the events match their checkpoints"
            )));
        }
        self.result.has_event.resize_with(self.result.retained_leaves.len(), AtomicBool::default);
        self.result
    }

    fn compare_with_parent(&mut self, (level, position): TileId, root: Hash, stored: Option<Hash>) {
        if stored != Some(root) {
            self.altered_upper_tile.get_or_insert((level + 1, position / TILE_WIDTH as u64));
        }
    }

    fn complete_tile(&mut self, stored_root: Option<Hash>) {
        let root = root_of(&self.partial_tile);
        self.compare_with_parent((0, self.computed_roots.size()), root, stored_root);
        let stored_root = stored_root.unwrap_or(root);
        if stored_root != root {
            self.altered_tile_end.get_or_insert(self.size);
        }
        self.computed_roots.append([root]);
        self.stored_roots.append([stored_root]);
        self.partial_tile.clear();
    }

    /// Compares the tree with each checkpoint of its current size.
    fn compare_with_checkpoints(&mut self) {
        while let Some(checkpoint) = self.checkpoints.pop_if(|next| next.size == self.size) {
            if self.root(&self.computed_roots) == checkpoint.root {
                self.proven_size = self.size;
            } else {
                self.record_mismatch(&checkpoint);
            }
        }
    }

    /// The root over the roots of the full tiles, followed by the partial tile.
    fn root(&self, full_tiles: &Frontier) -> Hash {
        let mut tiles = full_tiles.clone();
        if !self.partial_tile.is_empty() {
            tiles.append([root_of(&self.partial_tile)]);
        }
        tiles.root()
    }

    /// If events were altered together with the tree, their original hashes are lost. But if the
    /// roots above them still lead to the signed root, they identify the tile that changed.
    fn record_mismatch(&mut self, Checkpoint { size, root, .. }: &Checkpoint) {
        let (start, last) = match self.altered_tile_end {
            Some(end) if self.root(&self.stored_roots) == *root => (end - TILE_WIDTH as u64, end),
            Some(_) | None => (0, *size),
        };
        let first = start.max(self.proven_size) + 1;
        self.result.mismatch.get_or_insert(VerifyError::Altered(format!(
            "an event from revision {first} to {last} was altered together with the tree, which \
             does not match the checkpoint signed at revision {size}"
        )));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::leaf_hash;

    const FLOOR: u64 = 250;

    fn leaves() -> Vec<Hash> {
        (0..300_u64).map(|n| leaf_hash(&n.to_be_bytes())).collect()
    }

    fn checkpoint(size: u64) -> Checkpoint {
        Checkpoint { origin: String::new(), size, root: root_of(&leaves()[..size as usize]) }
    }

    /// The level above `stored` has the roots of the original leaves.
    fn check(stored: &[Hash], checkpoints: &[Checkpoint]) -> CheckedTree {
        let mut check = TreeCheck::new(checkpoints, FLOOR);
        for (tile, original) in stored.chunks(TILE_WIDTH).zip(leaves().chunks(TILE_WIDTH)) {
            check.add_tile(tile, Some(root_of(original)));
        }
        check.finish()
    }

    #[track_caller]
    fn assert_mismatch(checked: CheckedTree, revisions: &str) {
        let error = checked.mismatch.unwrap().to_string();
        assert!(error.contains(&format!("from revision {revisions} ")), "{error}");
    }

    #[test]
    fn only_the_signed_leaves_after_the_floor_are_kept() {
        let checked = check(&leaves(), &[290, 0, 1, 16, 16, 17, 256, 257].map(checkpoint));
        assert_eq!(checked.mismatch, None);
        assert_eq!(checked.retained_leaves, leaves()[250..290]);
    }

    #[test]
    fn retained_leaves_are_allocated_once_with_their_final_size() {
        let checked = check(&leaves(), &[checkpoint(290)]);
        assert_eq!(checked.retained_leaves.capacity(), 40);
    }

    #[test]
    fn checkpoint_too_large_for_the_memory_is_a_mismatch() {
        let huge = Checkpoint { size: u64::MAX, ..checkpoint(300) };
        assert_mismatch(check(&leaves(), &[huge]), &format!("1 to {}", u64::MAX));
    }

    #[test]
    fn checkpoint_below_the_floor_must_match() {
        let other = Checkpoint { size: 20, ..checkpoint(21) };
        assert_mismatch(check(&leaves(), &[checkpoint(300), other]), "1 to 20");
    }

    #[test]
    fn tree_must_reach_every_checkpoint() {
        assert_mismatch(check(&leaves()[..288], &[100, 300].map(checkpoint)), "101 to 300");
    }
}
