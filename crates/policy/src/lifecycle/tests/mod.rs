//! Tests of [`decide`]: the table of all transitions, and the finer rules of each event.

mod answers;
mod samples;
mod transitions;
