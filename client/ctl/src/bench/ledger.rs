//! The puts of a watch benchmark: time sent, answered, seen.

use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};

/// The number of a put in this process, from 0.
pub type PutNumber = u64;

/// Length of the put's number at the beginning of a value.
pub const MARK_BYTES: usize = size_of::<PutNumber>();

/// All puts, with the time each was sent and its state. A put that failed may still have been applied; it was if a
/// watcher received its event.
#[derive(Debug, Default)]
pub struct Ledger {
    puts: Vec<Put>,
    /// Number of puts that were answered or seen.
    done: u64,
}

#[derive(Debug)]
struct Put {
    sent: Instant,
    answered: bool,
    seen: bool,
}

impl Ledger {
    /// Records the next put, and returns its number.
    pub fn sent(&mut self, sent: Instant) -> PutNumber {
        self.puts.push(Put { sent, answered: false, seen: false });
        self.puts.len() as PutNumber - 1
    }

    /// Records that a put was answered.
    pub fn answered(&mut self, number: PutNumber) {
        if let Some(put) = at(&mut self.puts, number) {
            self.done += u64::from(!put.answered && !put.seen);
            put.answered = true;
        }
    }

    /// Records that a watcher received the event of a put. Returns the time the put was sent.
    pub fn seen(&mut self, number: PutNumber) -> Option<Instant> {
        let put = at(&mut self.puts, number)?;
        self.done += u64::from(!put.answered && !put.seen);
        put.seen = true;
        Some(put.sent)
    }

    /// Number of puts that were applied. Every watcher must receive that many.
    pub fn done_count(&self) -> u64 {
        self.done
    }

    /// The number of the next put.
    pub fn next_number(&self) -> PutNumber {
        self.puts.len() as PutNumber
    }
}

fn at(puts: &mut [Put], number: PutNumber) -> Option<&mut Put> {
    puts.get_mut(usize::try_from(number).ok()?)
}

/// Returns a copy of `value` that begins with a put's number. `value` must be at least as long as the number.
pub fn mark(number: PutNumber, value: &[u8]) -> Bytes {
    let mut marked = BytesMut::with_capacity(value.len());
    marked.put_u64_le(number);
    marked.put_slice(value.get(MARK_BYTES..).unwrap_or_default());
    marked.freeze()
}

/// Returns the put's number in a value, or `None` if the value is too short.
pub fn number_in(value: &[u8]) -> Option<PutNumber> {
    value.first_chunk().map(|bytes| PutNumber::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::{Ledger, mark, number_in};

    #[test]
    fn a_value_contains_the_number_of_its_put() {
        let value = mark(258, b"0123456789");
        assert_eq!((number_in(&value), &value[8..]), (Some(258), &b"89"[..]));
        assert_eq!(number_in(b"short"), None);
    }

    #[test]
    fn a_put_is_done_when_it_is_answered_or_seen() {
        let mut ledger = Ledger::default();
        let now = Instant::now();
        assert_eq!([ledger.sent(now), ledger.sent(now), ledger.sent(now)], [0, 1, 2]);
        ledger.answered(0);
        assert_eq!(ledger.seen(0), Some(now));
        assert_eq!(ledger.seen(1), Some(now));
        ledger.answered(1);
        assert_eq!((ledger.done_count(), ledger.next_number()), (2, 3));
        assert_eq!(ledger.seen(99), None);
    }
}
