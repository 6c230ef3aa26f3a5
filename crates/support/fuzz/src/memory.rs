//! Limits the memory that a decoder may allocate.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Allowance for any input. serde preallocates up to 1 MiB for the announced length of a list, and lists can be nested.
const BYTES_BASE: u64 = 4 << 20;

/// Allowance for each byte of the input: the memory of an instance relative to its shortest encoding, and the same
/// again for encoding it.
const BYTES_PER_BYTE: u64 = 512;

/// Runs `work` on an input of `len` bytes. Panics if the peak of allocated memory exceeds the limit.
pub(crate) fn with_allocation_limit<T>(len: usize, work: impl FnOnce() -> T) -> T {
    let mut done = None;
    // Catch panics, because the measurement has to be completed.
    let allocated = allocation_counter::measure(|| done = Some(catch_unwind(AssertUnwindSafe(work))));
    let result = match done.expect("the work was run") {
        Ok(result) => result,
        Err(panic) => resume_unwind(panic),
    };
    let max = BYTES_BASE + BYTES_PER_BYTE * len as u64;
    assert!(
        allocated.bytes_max <= max,
        "{} bytes were allocated for {len} bytes of input, the limit is {max}",
        allocated.bytes_max
    );
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "bytes were allocated for 10 bytes of input")]
    fn allocation_over_the_limit_fails() {
        with_allocation_limit(10, || drop(std::hint::black_box(Vec::<u8>::with_capacity(1 << 30))));
    }

    #[test]
    fn only_the_peak_counts() {
        let large = || drop(std::hint::black_box(Vec::<u8>::with_capacity(3 << 20)));
        with_allocation_limit(0, || (0..100).for_each(|_| large()));
    }
}
