//! The entries of the history table. A start finds them in the order of keys, but the table takes them in the order of changes.

use super::buffer::{Buffer, NUMBERS_BYTES_MAX, put_head, take_head, take_number};
use crate::index::{Head, History};
use crate::varint;

/// The number of consecutive changes whose entries are sorted together.
const GROUP_CHANGES: u64 = 1 << 16;

const IS_TOMBSTONE: u64 = 1;
const HAS_REPLACED: u64 = 2;
const FLAG_BITS: u32 = 2;

/// The entries for the changes from one on, in any order.
#[derive(Debug)]
pub(super) struct Links {
    first_change: u64,
    groups: Vec<Buffer>,
}

impl Links {
    pub fn starting_at(first_change: u64) -> Links {
        Links { first_change, groups: Vec::new() }
    }

    /// Adds the entry of a change. If a change gets two, the one that replaces something counts. A put that replaces nothing needs
    /// no entry.
    pub fn push(&mut self, head: Head, replaced: Option<Head>) {
        let offset = head.change() - self.first_change;
        let group = (offset / GROUP_CHANGES) as usize;
        if group >= self.groups.len() {
            self.groups.resize_with(group + 1, Buffer::default);
        }
        let block = self.groups[group].block_for(NUMBERS_BYTES_MAX);
        let flags = if head.is_tombstone() { IS_TOMBSTONE } else { 0 }
            | if replaced.is_some() { HAS_REPLACED } else { 0 };
        varint::put(block, (offset % GROUP_CHANGES) << FLAG_BITS | flags);
        replaced.into_iter().for_each(|replaced| put_head(block, replaced));
    }

    /// Builds the table for all changes below `end_change`.
    pub fn finish(self, end_change: u64) -> History {
        let mut history = History::starting_at(self.first_change);
        let group_starts = (self.first_change..).step_by(GROUP_CHANGES as usize);
        for (group, group_start) in self.groups.into_iter().zip(group_starts) {
            let mut entries = Vec::new();
            for mut block in group.blocks() {
                while !block.is_empty() {
                    let number = take_number(&mut block);
                    entries.push((
                        number,
                        (number & HAS_REPLACED != 0).then(|| take_head(&mut block)),
                    ));
                }
            }
            entries.sort_unstable_by_key(|(number, _)| *number);
            for (number, replaced) in entries {
                let change = group_start + (number >> FLAG_BITS);
                history.record(change, number & IS_TOMBSTONE != 0, replaced);
            }
        }
        history.extend_to(end_change);
        history
    }
}
