//! Seeded random numbers, so that a failed test can be replayed.

use std::ops::Range;

/// SplitMix64 (Steele, Lea and Flood, 2014).
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Takes the seed from `TEST_SEED`, or else picks a random one, and prints it. Call this once
    /// per test, and [`fork`](Self::fork) the result, so that one seed replays the complete test.
    pub fn from_env() -> Self {
        let seed = match std::env::var("TEST_SEED") {
            Ok(seed) => seed.parse().expect("TEST_SEED must be an unsigned 64-bit number"),
            Err(_) => uuid::Uuid::new_v4().as_u64_pair().0,
        };
        println!("to replay this test, set TEST_SEED={seed}");
        Self(seed)
    }

    /// A generator for another task, whose numbers don't depend on how the tasks are scheduled.
    pub fn fork(&mut self) -> Self {
        Self(self.next())
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.next() % (range.end - range.start)
    }

    pub fn index(&mut self, range: Range<usize>) -> usize {
        range.start + usize::try_from(self.next() % range.len() as u64).expect("fits")
    }

    /// True once in so many calls, on average.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.next().is_multiple_of(times)
    }

    pub fn pick<'a, T>(&mut self, among: &'a [T]) -> Option<&'a T> {
        let count = u64::try_from(among.len()).expect("fits");
        (count > 0).then(|| &among[usize::try_from(self.within(0..count)).expect("fits")])
    }
}
