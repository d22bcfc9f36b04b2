//! Tests of members through their public interface: alone, and when they lose each other, their disks or their state.

mod appends;
mod catch_up;
mod catching_up;
mod doubt;
mod fallback;
mod forced;
mod full_disk;
mod harness;
mod health;
mod install_crashes;
mod installs;
mod leadership;
mod leases;
mod levels;
mod members;
mod old_copies;
mod one_way;
mod reads;
mod removals;
mod restarts;
mod snapshot_room;
mod snapshots;
mod stopping;
mod store_room;
mod watchdog;
mod writes;
