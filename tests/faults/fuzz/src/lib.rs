//! Fuzz targets: a plain function for each parser of foreign bytes, which checks the parser's promises for any input. A
//! target must never use random numbers, a clock, or state from an earlier call: the same bytes always have the same
//! result.
//!
//! ```text
//! seeds, regressions -> mutate -> target(bytes) -> quiet, or a panic that says which promise was broken
//!                                    |
//!            input (flags, sections) +-> seal (checksums set right) -> the parser -> what was understood
//! ```
//!
//! - **Silence or a panic.** A target returns nothing. An error from the parser is a valid answer. A panic is a
//!   finding, whether it comes from the parser, an overflow, or a check of the target.
//! - **Behind the checksums.** Random bytes never pass a format's checksums. The first byte of an input says whether
//!   the checksums are corrected first, so that the code behind them is tested as well.
//! - **Callers.** `tests/targets.rs` runs seeds and seeded mutations in the suite; `cargo-fuzz/` runs libFuzzer.

pub mod input;
pub mod mutate;
pub mod seal;

mod examine;
mod rig;
mod samples;

mod target;
pub mod targets;

pub use target::{TARGETS, Target};
