//! Simulates live migrations: the cluster of a [`World`](crate::world::World) hands over to an etcd and takes over from it,
//! again and again, while clients write to both sides.
//!
//! Every decision is that of [`kvorum_policy::migration`]. This module stands in for the server: it gathers facts and carries
//! out actions. Each write creates a key of its own, so the data of a side is the list of its keys by revision.
//!
//! | module | job |
//! |---|---|
//! | `network`, `etcd` | requests that are slow, lost, or applied after their timeout; faults aimed at steps; the etcd |
//! | `cluster` | reads and writes of the real members |
//! | `member`, `operator` | the task beside each member; the commands `take-over` and `back` |
//! | `checker` | the clients: never do both sides accept writes, one does in the end, and it has all that were acknowledged |

mod checker;
mod cluster;
mod etcd;
mod member;
mod network;
mod operator;
mod scenario;

pub(crate) use self::scenario::{arrange, run};
