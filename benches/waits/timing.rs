//! Times one piece of work, alone on an idle server.

use std::time::{Duration, Instant};

use crate::bench::percentile;

/// The first round is a warm-up, which the median leaves out.
pub const ROUNDS: u32 = 9;

pub async fn median_ms(mut work: impl AsyncFnMut()) -> f64 {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let start = Instant::now();
        work().await;
        times.push(start.elapsed());
    }
    median_of(times)
}

/// In milliseconds.
pub fn median_of(mut times: Vec<Duration>) -> f64 {
    percentile(&mut times, 50).as_secs_f64() * 1e3
}
