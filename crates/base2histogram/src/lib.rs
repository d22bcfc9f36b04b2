//! Histograms in which openraft counts the sizes of its batches. Our own code must never use them.
//!
//! This package replaces the registry's `base2histogram` in builds of this workspace (`[patch.crates-io]` in the root
//! manifest). That one computes the bounds of its buckets ahead, for sixteen precisions, as soon as there is a
//! histogram: 26.7 MB that stay in memory, of which openraft uses two kilobytes. Here they are computed when they are
//! needed.
//!
//! ```
//! let mut sizes = base2histogram::Histogram::<()>::new();
//! sizes.record_n(3, 98);
//! sizes.record_n(1000, 2);
//! assert_eq!((sizes.percentile(0.5), sizes.percentile(0.99)), (3, 896));
//! ```
//!
//! It has what openraft calls, with each of its features, and no more.

mod chart;
mod histogram;

pub use chart::AsciiChart;
pub use histogram::{Histogram, PercentileStats};
