//! Tests of the public API: the rules one by one, regression tests for known etcd bugs, and random drivers that compare
//! with simple models.

mod chunks;
mod clock;
mod deadlines;
mod leader_changes;
mod random;
mod table;
