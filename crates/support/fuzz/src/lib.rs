//! Tests decoders with invalid input.
//!
//! A [`Fuzz`] feeds a decoder with valid encodings, mutated ones, splices of two, and random bytes. A decoder may
//! reject invalid input. It must not panic, and its memory use must be limited by the actual length of the input, not
//! by lengths that the input declares. An accepted value must survive a round trip.
//!
//! `PROPTEST_CASES` sets the number of cases for each decoder. `PROPTEST_RNG_SEED` sets the seed, which each failure
//! prints. This crate installs a counting allocator, so that only tests may depend on it.

#![expect(clippy::missing_panics_doc, reason = "tests fail by panicking")]

mod envelope;
mod frame;
mod memory;
mod mutation;

use std::{cell::Cell, env, fmt::Debug};

use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed, TestRunner},
};

pub use envelope::fix_envelope;
pub use frame::fix_snapshot_frames;

/// Default number of cases for each decoder. All decoders together take a second or two.
const CASES: u32 = 128;

/// With fewer cases, a lenient decoder might accept all mutated input by chance, which fails its test.
const CASES_MIN: u32 = 64;

/// Default seed, the same as in `.cargo/config.toml`, which sets `PROPTEST_RNG_SEED` for `cargo test`.
const SEED: u64 = 1;

/// Repairs mutated input so that it passes checks that precede the decoder, such as checksums. The first argument is
/// the valid encoding before the mutation.
pub type Repair = fn(&[u8], &[u8]) -> Vec<u8>;

/// Decodes input that is valid or may be invalid, and returns whether the decoder accepts it.
type Check<'a> = dyn Fn(&[u8], bool) -> Result<bool, TestCaseError> + 'a;

/// A fuzz test of one decoder.
#[derive(Debug)]
pub struct Fuzz {
    name: &'static str,
    valid: BoxedStrategy<Vec<u8>>,
    repair: Option<Repair>,
}

// === impl Fuzz ===

impl Fuzz {
    /// Creates a test for the decoder `name`. `valid` generates valid encodings.
    pub fn new(name: &'static str, valid: impl Strategy<Value = Vec<u8>> + 'static) -> Self {
        let (valid, repair) = (valid.boxed(), None);
        Self { name, valid, repair }
    }

    /// Repairs every other mutated input before it is decoded.
    #[must_use]
    pub fn with_repair(self, repair: Repair) -> Self {
        let repair = Some(repair);
        Self { repair, ..self }
    }

    /// Tests a decoder of a format that this project also encodes.
    pub fn round_trips<T: PartialEq + Debug>(self, decode: impl Fn(&[u8]) -> Option<T>, encode: impl Fn(T) -> Vec<u8>) {
        self.run(&|bytes, is_valid| {
            let Some(value) = memory::with_allocation_limit(bytes.len(), || decode(bytes)) else {
                prop_assert!(!is_valid, "a valid encoding is rejected");
                return Ok(false);
            };
            let encoded = memory::with_allocation_limit(bytes.len(), || encode(value));
            let (value, again) = (decode(bytes), decode(&encoded));
            prop_assert_eq!(again, value, "the value changes in a round trip");
            Ok(true)
        });
    }

    /// Tests a decoder of a format that only others encode. `decode` returns whether it accepts the input.
    pub fn decodes(self, decode: impl Fn(&[u8]) -> bool) {
        self.run(&|bytes, is_valid| {
            let accepted = memory::with_allocation_limit(bytes.len(), || decode(bytes));
            prop_assert!(accepted || !is_valid, "a valid encoding is rejected");
            Ok(accepted)
        });
    }

    /// Not generic, so that the runner of proptest is compiled once and not for each decoder.
    fn run(self, check: &Check<'_>) {
        let Self { name, valid, repair } = self;
        let config = config();
        let seed = config.rng_seed;
        let rejected = Cell::new(0_u32);
        let cases = (
            &valid,
            &valid,
            proptest::collection::vec(mutation::mutation(), 1..4),
            any::<bool>(),
        );
        let ran = TestRunner::new(config).run(&cases, |(one, other, mutations, repairs)| {
            check(&one, true)?;
            let damaged = mutations
                .iter()
                .fold(one.clone(), |bytes, mutation| mutation.apply(&bytes, &other));
            let bytes = match repair {
                Some(repair) if repairs => repair(&one, &damaged),
                Some(_) | None => damaged,
            };
            if !check(&bytes, false)? {
                rejected.set(rejected.get() + 1);
            }
            Ok(())
        });
        if let Err(error) = ran {
            panic!("{name}: {error}\nto repeat it: {}", repeat_command(seed));
        }
        assert!(rejected.get() > 0, "{name} accepts all mutated input");
    }
}

/// Configuration from the environment, with defaults for the number of cases and the seed.
fn config() -> Config {
    let mut config = Config {
        failure_persistence: None,
        ..Config::default()
    };
    if env::var_os("PROPTEST_CASES").is_none() {
        config.cases = CASES;
    }
    config.cases = config.cases.max(CASES_MIN);
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(SEED);
    }
    config
}

fn repeat_command(seed: RngSeed) -> String {
    match seed {
        RngSeed::Fixed(seed) => format!("PROPTEST_RNG_SEED={seed}"),
        RngSeed::Random => "unknown seed".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> impl Strategy<Value = Vec<u8>> {
        (0..20_u8).prop_flat_map(|len| {
            let text = proptest::collection::vec(any::<u8>(), usize::from(len));
            text.prop_map(move |text| [&[len], &*text].concat())
        })
    }

    /// Decodes a length and as many bytes.
    fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
        let (len, text) = bytes.split_first()?;
        (usize::from(*len) == text.len()).then(|| bytes.to_vec())
    }

    #[test]
    fn correct_decoder_passes() {
        Fuzz::new("right", valid()).round_trips(decode, |bytes| bytes);
        Fuzz::new("right", valid()).decodes(|bytes| decode(bytes).is_some());
    }

    #[test]
    #[should_panic(expected = "PROPTEST_RNG_SEED")]
    fn panicking_decoder_fails() {
        Fuzz::new("panics", valid()).decodes(|bytes| bytes[1 + usize::from(bytes[0])..].is_empty());
    }

    #[test]
    #[should_panic(expected = "the value changes in a round trip")]
    fn lossy_round_trip_fails() {
        Fuzz::new("drops", valid()).round_trips(decode, |bytes| bytes[..bytes.len() / 2].to_vec());
    }

    #[test]
    #[should_panic(expected = "bytes were allocated")]
    fn allocation_by_announced_length_fails() {
        Fuzz::new("believes", valid()).decodes(|bytes| {
            let announced = usize::from(bytes.first().copied().unwrap_or_default());
            drop(std::hint::black_box(Vec::<u8>::with_capacity(announced << 20)));
            decode(bytes).is_some()
        });
    }
}
