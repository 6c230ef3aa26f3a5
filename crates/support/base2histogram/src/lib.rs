//! Replacement for the crate of the same name, which openraft uses for its runtime statistics.
//!
//! The original allocates lookup tables for 16 bucket widths with the first histogram: 27 MiB, of which openraft uses 2
//! KiB. This crate computes the bucket from the bits of the value, and has only the API that openraft calls.
//!
//! No feature of openraft disables its histograms. Remove this crate when the original builds its tables on demand.

mod ascii_chart;
mod histogram;
mod percentile_stats;

pub use ascii_chart::AsciiChart;
pub use histogram::Histogram;
pub use percentile_stats::PercentileStats;
