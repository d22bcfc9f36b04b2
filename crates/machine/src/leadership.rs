//! The last leaderships whose entries were applied, by which members tell whether they share one history.
//!
//! Raft takes two entries with the same term and index for equal. Members on reverted disks reuse terms,
//! so that no longer holds. Each leader therefore puts a random id into its first entry.

use std::sync::Arc;

use kvorum_types::Position;

/// The most leaderships that a state keeps. Members that are further apart cannot be compared by them.
pub const LEADERSHIPS_MAX: usize = 64;

/// The entries of one term.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Leadership {
    /// The position of its first entry.
    pub first: Position,
    /// The id that its leader drew. 0 if unknown: versions before 0.4.0 neither draw nor keep one.
    pub id: u64,
}

/// The newest leaderships, oldest first.
///
/// - No term is missing between the first one and the applied entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaderships(pub(crate) Arc<Vec<Leadership>>);

impl Leaderships {
    /// Records the first entry of a term. The list begins with the first known id.
    pub(crate) fn begin(&mut self, leadership: Leadership) {
        if self.0.is_empty() && leadership.id == 0 {
            return;
        }
        let list = Arc::make_mut(&mut self.0);
        if let Some(Leadership { first: last, .. }) = list.last() {
            let first = leadership.first;
            debug_assert!(first.term > last.term, "the leadership at {first} follows {last}");
        }
        list.push(leadership);
        list.drain(..list.len().saturating_sub(LEADERSHIPS_MAX));
    }

    /// Term, index and id of each leadership, one after the other.
    pub(crate) fn encode(&self) -> Vec<u64> {
        self.0.iter().flat_map(|it| [it.first.term, it.first.index, it.id]).collect()
    }

    pub(crate) fn decode(numbers: &[u64]) -> Leaderships {
        let (triples, _) = numbers.as_chunks();
        let decode =
            |&[term, index, id]: &[u64; 3]| Leadership { first: Position::new(term, index), id };
        Leaderships(Arc::new(triples.iter().map(decode).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_begins_with_a_known_id_and_keeps_the_newest() {
        let mut list = Leaderships::default();
        let leadership = |term, id| Leadership { first: Position::new(term, 10 * term), id };
        for (term, id) in [(1, 0), (2, 7), (3, 0)] {
            list.begin(leadership(term, id));
        }
        assert_eq!(list.encode(), [2, 20, 7, 3, 30, 0]);
        (4..100).for_each(|term| list.begin(leadership(term, term)));
        let decoded = Leaderships::decode(&list.encode());
        assert_eq!(decoded.0.len(), LEADERSHIPS_MAX);
        assert_eq!(decoded.0.last(), Some(&leadership(99, 99)));
    }
}
