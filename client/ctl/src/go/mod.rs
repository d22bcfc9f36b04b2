//! Parsing and formatting of values as in Go's standard library.
//!
//! etcdctl is a Go program, and scripts read its output: numbers, durations, quoted strings, JSON. This module reads
//! and writes the same formats, with the same error texts.

pub mod duration;
pub mod errno;
pub mod json;
pub mod number;
pub mod quote;
