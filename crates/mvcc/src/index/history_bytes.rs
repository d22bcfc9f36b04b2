//! The size of the history of a subtree's keys.
//!
//! A [`Summary`](super::Summary) cannot hold this size, because each compaction changes it and visits no key. So a node
//! remembers the size that was last computed for it, until the node changes. Computing it again so costs only what was written
//! since then, or after a compaction what is left of the history.

use std::slice;

use super::history::History;
use super::node::{Node, Subtree};
use super::{Head, Key};

/// A branch whose children are being added up.
struct OpenBranch<'a> {
    subtree: &'a Subtree,
    children: slice::Iter<'a, Subtree>,
    /// The total of all subtrees that come before this branch.
    bytes_before: u64,
}

impl History {
    /// The total length of key and value in all changes of a key after the compaction revision.
    pub fn bytes_of(&self, key: Key<'_>, head: Head, compact_revision: i64) -> u64 {
        let changes = self.after(head, compact_revision);
        changes.map(|change| key.len() as u64 + u64::from(change.value_bytes)).sum()
    }

    /// The sum of [`History::bytes_of`] for the keys of a subtree. Adds the nodes and keys that it visits to `step_count`.
    pub fn bytes_in(&self, subtree: &Subtree, compact_revision: i64, step_count: &mut u64) -> u64 {
        let remember = |subtree: &Subtree, bytes| {
            *subtree.shared.history_bytes.lock() = Some((compact_revision, bytes));
        };
        let mut total = 0;
        let mut open: Vec<OpenBranch<'_>> = Vec::new();
        let mut next = Some(subtree);
        loop {
            *step_count += 1;
            match next.map(|next| (next, known_bytes(next, compact_revision), next.node())) {
                Some((_, Some(bytes), _)) => total += bytes,
                Some((subtree, None, Node::Leaf(leaf))) => {
                    let of_key = |place| {
                        self.bytes_of(leaf.keys.get(place), leaf.head(place), compact_revision)
                    };
                    let bytes = (0..leaf.len()).map(of_key).sum();
                    *step_count += leaf.len() as u64;
                    remember(subtree, bytes);
                    total += bytes;
                }
                Some((subtree, None, Node::Branch(branch))) => {
                    let children = branch.children.iter();
                    open.push(OpenBranch { subtree, children, bytes_before: total });
                }
                None => {
                    let branch = open.pop().expect("the children of an open branch have ended");
                    remember(branch.subtree, total - branch.bytes_before);
                }
            }
            let Some(branch) = open.last_mut() else { return total };
            next = branch.children.next();
        }
    }
}

/// The size of a subtree's history, if that is known without a look at its children.
fn known_bytes(subtree: &Subtree, compact_revision: i64) -> Option<u64> {
    if subtree.summary.revision_max <= compact_revision {
        return Some(0);
    }
    let (computed_for, bytes) = (*subtree.shared.history_bytes.lock())?;
    (computed_for == compact_revision).then_some(bytes)
}
