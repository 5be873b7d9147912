//! Union-find over the numbers below a limit.

pub(super) struct DisjointSets {
    parents: Vec<usize>,
}

impl DisjointSets {
    /// Each number starts in its own set.
    pub(super) fn new(count: usize) -> Self {
        Self { parents: (0..count).collect() }
    }

    pub(super) fn join(&mut self, one: usize, other: usize) {
        let one = self.root(one);
        let other = self.root(other);
        self.parents[one.max(other)] = one.min(other);
    }

    /// The sets in ascending order, each sorted.
    pub(super) fn into_sets(mut self) -> Vec<Vec<usize>> {
        let mut sets = vec![Vec::new(); self.parents.len()];
        for number in 0..sets.len() {
            sets[self.root(number)].push(number);
        }
        sets.retain(|set| !set.is_empty());
        sets
    }

    fn root(&mut self, mut number: usize) -> usize {
        while self.parents[number] != number {
            // Path halving keeps later lookups short.
            self.parents[number] = self.parents[self.parents[number]];
            number = self.parents[number];
        }
        number
    }
}
