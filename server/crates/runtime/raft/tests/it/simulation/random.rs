//! The random numbers of the simulation that runs on this thread.

use std::cell::Cell;
use std::time::Duration;

thread_local! {
    static STATE: Cell<u64> = const { Cell::new(0) };
}

pub fn set_seed(seed: u64) {
    STATE.set(seed);
}

/// Returns the next number, using SplitMix64.
pub fn next() -> u64 {
    let mut mixed = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(mixed);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

pub fn below(end: u64) -> u64 {
    next() % end
}

pub fn one_in(count: u64) -> bool {
    below(count) == 0
}

pub fn pick<T: Clone>(items: &[T]) -> Option<T> {
    items
        .get(below(items.len().max(1) as u64) as usize)
        .cloned()
}

pub fn duration(ms_max: u64) -> Duration {
    Duration::from_micros(1 + below(ms_max * 1_000))
}

/// Returns the latency of an operation: usually at most `ms`, and sometimes 20 times as much.
pub fn latency(ms: u64) -> Duration {
    duration(if one_in(30) { ms * 20 } else { ms })
}
