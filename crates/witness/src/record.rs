//! The state of a witness, and its text, which is drawn in `docs/formats/witness.md`.

use std::fmt;

use kvorum_types::{ClusterId, MemberId, Position};

const FORMAT_VERSION: u64 = 1;

/// The random id of one record. A witness that has lost its record gets a new id, as a wiped member does.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct WitnessId(pub u64);

/// A candidate or a leader in one term.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Vote {
    /// Raft's term.
    pub term: u64,
    /// The candidate or leader.
    pub member: MemberId,
    /// The random id of its run. Only a copy of its disk uses a term in a second run.
    pub run_id: u64,
}

/// The state of a witness.
///
/// - Every write raises `counter`. Neither the vote's term nor `last` decreases.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Record {
    /// The number of writes.
    pub counter: u64,
    /// The newest candidate that was granted the vote, or the newest leader.
    pub vote: Vote,
    /// True if the member of `vote` is the holder.
    pub is_held: bool,
    /// The position that the log of every candidate must reach. Unless the witness is held, it covers every commit that rests on the witness.
    pub last: Position,
}

impl WitnessId {
    /// The name of the record in its location.
    pub fn name(self, cluster: ClusterId) -> String {
        format!("witness-{cluster}-{self}")
    }

    /// The cluster and the id in the name of a record. None for any other name.
    pub fn of_name(name: &str) -> Option<(ClusterId, WitnessId)> {
        let (cluster, id) = name.strip_prefix("witness-")?.split_once('-')?;
        let cluster = ClusterId(u64::from_str_radix(cluster, 16).ok()?);
        let id = WitnessId::parse(id)?;
        (id.name(cluster) == name).then_some((cluster, id))
    }

    /// Reads an id as it is displayed.
    pub fn parse(text: &str) -> Option<WitnessId> {
        u64::from_str_radix(text, 16).ok().map(WitnessId)
    }
}

impl fmt::Display for WitnessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Record {
    /// The member whose disk may have the only copy of a write.
    pub fn holder(&self) -> Option<MemberId> {
        self.is_held.then_some(self.vote.member)
    }

    /// The record's text, which can be part of a file name.
    pub fn encode(&self) -> String {
        let Record { counter, vote, is_held, last } = *self;
        let numbers = [
            FORMAT_VERSION,
            counter,
            vote.term,
            vote.member.0,
            vote.run_id,
            u64::from(is_held),
            last.term,
            last.index,
        ];
        let text = numbers.map(|number| format!("{number:x}")).join("-");
        format!("{text}-{:x}", crc32c::crc32c(text.as_bytes()))
    }

    /// None unless the text is an intact record of this format.
    pub fn decode(text: &str) -> Option<Record> {
        let numbers = text.split('-').map(|number| u64::from_str_radix(number, 16).ok());
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
        let [_version, counter, term, member, run_id, is_held, last_term, last_index, _checksum] =
            numbers.try_into().ok()?;
        let record = Record {
            counter,
            vote: Vote { term, member: MemberId(member), run_id },
            is_held: is_held == 1,
            last: Position::new(last_term, last_index),
        };
        // This checks the version and the checksum.
        (record.encode() == text).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "1-2a-7-8e9e05c52164694d-5eed-1-6-3e8-fe500350";

    #[test]
    fn the_text_of_version_1_is_pinned() {
        let vote = Vote { term: 7, member: MemberId(0x8e9e_05c5_2164_694d), run_id: 0x5eed };
        let record = Record { counter: 42, vote, is_held: true, last: Position::new(6, 1_000) };
        assert_eq!(record.encode(), TEXT);
        assert_eq!(Record::decode(TEXT), Some(record));
    }

    #[test]
    fn a_changed_or_truncated_text_is_no_record() {
        for offset in 0..TEXT.len() {
            let mut bytes = TEXT.as_bytes().to_vec();
            bytes[offset] ^= 1;
            assert_eq!(Record::decode(&String::from_utf8(bytes).unwrap()), None, "at {offset}");
            assert_eq!(Record::decode(&TEXT[..offset]), None, "cut at {offset}");
        }
    }

    #[test]
    fn the_longest_record_fits_into_a_file_name() {
        let max = u64::MAX;
        let vote = Vote { term: max, member: MemberId(max), run_id: max };
        let record = Record { counter: max, vote, is_held: true, last: Position::new(max, max) };
        assert!(WitnessId(max).name(ClusterId(max)).len() + 1 + record.encode().len() <= 255);
    }
}
