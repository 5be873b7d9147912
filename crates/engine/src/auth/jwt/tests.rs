use std::time::Duration;

use super::*;

#[test]
fn refusal_logs_are_rate_limited_and_suppressed_ones_counted() {
    let refusals = RefusalLogLimiter::default();
    let now = Instant::now();
    let at = |milliseconds| refusals.try_log(now + Duration::from_millis(milliseconds));
    let logged: Vec<Option<u64>> = (0..13).map(|_| at(999)).collect();
    assert_eq!(logged, [[Some(0); 10].as_slice(), &[None; 3]].concat());
    assert_eq!([at(1_998), at(1_999), at(2_000)], [None, Some(4), Some(0)]);
}
