//! Seeded random numbers, so that a failed test can be replayed.

use fastrand::Rng;

/// Takes the seed from `TEST_SEED`, or else picks a random one, and prints it. Call this once per
/// test, and [`fork`](Rng::fork) the result for each task, so that one seed replays the complete
/// test however the tasks are scheduled.
pub fn seeded_rng() -> Rng {
    let seed = match std::env::var("TEST_SEED") {
        Ok(seed) => seed.parse().expect("TEST_SEED must be an unsigned 64-bit number"),
        Err(_) => fastrand::u64(..),
    };
    println!("to replay this test, set TEST_SEED={seed}");
    Rng::with_seed(seed)
}
