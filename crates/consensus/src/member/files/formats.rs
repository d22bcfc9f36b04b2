//! The name and the format of each file that records a member's state. `docs/formats/README.md` draws them.
//!
//! A file that cannot be parsed is never taken for a missing one. Its parser returns `Err` with the value that assumes least,
//! and every start names the file in a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use kvorum_policy::lifecycle::{MembersWithData, Promise};
use kvorum_types::{ByteCursor, ClusterId, Incarnation, MemberId, Position, decode_commented_text};
use kvorum_wal::Identity;
use kvorum_witness::WitnessId;

use crate::health::Starts;
use crate::membership::autopilot::KnownUrls;
use crate::peers::PeerList;
use crate::raft::witness::{Home, Seen};

/// A small file in a member's directory, which is read and replaced as a whole.
pub(crate) struct Format<T> {
    pub(super) name: &'static str,
    /// Returns the content of an intact file, or as `Err` the value that stands in for a corrupt one.
    pub(super) parse: fn(&[u8]) -> Result<T, T>,
    pub(super) encode: fn(&T) -> Vec<u8>,
}

/// The id that a member with autopilot has drawn. If the file is corrupt, the member draws another id, which is always safe.
pub(crate) const ID: Format<Option<MemberId>> = Format {
    name: "id",
    parse: |bytes| known(line(bytes).as_deref().and_then(hex).filter(|id| *id != 0).map(MemberId)),
    encode: |id| format!("{}\n", id.unwrap_or_default()).into(),
};

/// The members with data that an empty member has heard of. A corrupt file rules a bootstrap out, as a member with data does.
///
/// The name on disk is released, and has nothing to do with the holder of a witness.
pub(crate) const MEMBERS_WITH_DATA: Format<MembersWithData> = Format {
    name: "holders",
    parse: |bytes| {
        let (lines, is_intact) = member_lines(bytes);
        // The file is deleted when the list is empty.
        let is_intact = is_intact && !lines.is_empty();
        let urls = lines.into_iter().map(|(id, urls)| (id, urls.into_iter().next())).collect();
        checked(MembersWithData { urls, is_incomplete: !is_intact }, is_intact)
    },
    encode: |members| {
        let line =
            |(id, url): (_, &Option<String>)| format!("{id} {}\n", url.as_deref().unwrap_or(""));
        let unknown = members.is_incomplete.then(|| "unknown\n".to_owned());
        members.urls.iter().map(line).chain(unknown).collect::<String>().into()
    },
};

/// The peers of a member that has no log yet. Nobody sends it the members again, and it may be removed before its first entry.
pub(crate) const JOINED: Format<PeerList> = peer_list("joined");

/// The members of a forced cluster that has removed this member, which its own log does not name.
pub(crate) const FORCED_PEERS: Format<PeerList> = peer_list("forced-peers");

/// The members at the time when a full disk cost this member its state. It asks them for a snapshot.
pub(crate) const LAST_MEMBERS: Format<PeerList> = peer_list("last-members");

/// The peer URLs that the cluster has or has had. The readable lines of a corrupt file still count.
pub(crate) const KNOWN_URLS: Format<KnownUrls> = Format {
    name: "known-urls",
    parse: |bytes| {
        let text = text(bytes);
        let (urls, others): (Vec<_>, Vec<_>) = lines(&text).partition(|line| line.contains(':'));
        let urls = urls.into_iter().map(str::to_owned).collect();
        let is_intact = others.iter().all(|line| *line == "forced");
        checked(KnownUrls { urls, is_forced: others.contains(&"forced") }, is_intact)
    },
    encode: |known| {
        let forced = known.is_forced.then_some("forced");
        let lines = forced.into_iter().chain(known.urls.iter().map(String::as_str));
        lines.flat_map(|line| [line, "\n"]).collect::<String>().into()
    },
};

/// Exists while an automatic restore writes into the directory.
pub(crate) const RESTORING: Format<()> =
    Format { name: "restoring", parse: |_| Ok(()), encode: |()| Vec::new() };

/// The content of the file `removed`.
pub(crate) struct Removal {
    /// The text for the operator.
    pub(crate) line: String,
    pub(crate) by_force: bool,
}

/// Exists once the member was removed. A corrupt file counts as a removal by force, after which the data is never deleted.
pub(crate) const REMOVED: Format<Removal> = Format {
    name: "removed",
    parse: |bytes| {
        let whole = line(bytes).unwrap_or_default();
        let line = whole.trim_end_matches(" by force").to_owned();
        let ids =
            line.strip_prefix("member ").and_then(|it| it.split_once(" was removed from cluster "));
        let is_intact =
            ids.is_some_and(|(member, cluster)| hex(member).and(hex(cluster)).is_some());
        checked(Removal { by_force: !is_intact || line != whole, line }, is_intact)
    },
    encode: |it| format!("{}{}\n", it.line, if it.by_force { " by force" } else { "" }).into(),
};

/// The vote or entry that an outdated disk lacks.
pub(crate) const OUTDATED: Format<Promise> = Format {
    name: "outdated",
    parse: |bytes| {
        let line = line(bytes).unwrap_or_default();
        let promise = match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["vote", term] => term.parse().ok().map(|term| Promise::Vote { term }),
            ["entry", term, index] => (term.parse().ok().zip(index.parse().ok()))
                .map(|(term, index)| Promise::Entry(Position::new(term, index))),
            _ => None,
        };
        promise.ok_or(Promise::Unknown)
    },
    encode: |promise| match promise {
        Promise::Vote { term } => format!("vote {term}\n").into(),
        Promise::Entry(Position { term, index }) => format!("entry {term} {index}\n").into(),
        Promise::Unknown => "unknown\n".into(),
    },
};

/// The reason why a member is `Refused` or `Corrupt`, as text. Versions 0.3.0 and 0.4.0 also write the file for a
/// removed or an outdated member. Those texts are read as None, because `removed` and `outdated` hold these facts.
pub(crate) const UNUSABLE: Format<Option<String>> = Format {
    name: "unusable",
    parse: |bytes| {
        let reason = text(bytes);
        let has_own_file = ["it was removed", "it is an older copy"];
        Ok((!has_own_file.iter().any(|start| reason.starts_with(start))).then_some(reason))
    },
    encode: |reason| reason.clone().unwrap_or_default().into(),
};

/// The witness's record at the last change of its holder that this member saw. If the record in the location has a lower counter,
/// the location was restored from a backup. With a corrupt file, the member uses the witness only after it has caught up with a leader.
pub(crate) const WITNESS: Format<Option<Seen>> = Format {
    name: "witness",
    parse: |bytes| {
        known(line(bytes).as_deref().and_then(hex_numbers).map(|[id, counter, holder]| Seen {
            id: WitnessId(id),
            counter,
            holder: (holder != 0).then_some(MemberId(holder)),
        }))
    },
    encode: |seen| {
        let Seen { id, counter, holder } = seen.unwrap_or_default();
        format!("{id} {counter:x} {}\n", holder.unwrap_or_default()).into()
    },
};

/// The directory in which a member has last opened its log.
pub(crate) struct WalLocation {
    /// The log's identity when it was first opened there.
    pub(super) identity: Identity,
    /// Empty for the default directory, which moves with the data directory.
    pub(super) path: PathBuf,
}

/// With a corrupt file, the member starts only where it finds a log with data.
pub(crate) const WAL_LOCATION: Format<Option<WalLocation>> = Format {
    name: "wal-location",
    parse: |bytes| {
        let text = text(bytes);
        let lines = text.strip_suffix('\n').and_then(|lines| lines.split_once('\n'));
        known(lines.and_then(|(ids, path)| {
            let [cluster, member, run] = hex_numbers(ids)?;
            let cluster = ClusterId(cluster);
            let identity =
                Identity { cluster, member: MemberId(member), incarnation: Incarnation(run) };
            Some(WalLocation { identity, path: path.into() })
        }))
    },
    encode: |location| {
        let Some(WalLocation { identity, path }) = location else { return Vec::new() };
        let Identity { cluster, member, incarnation } = identity;
        format!("{:x} {:x} {:x}\n{}\n", cluster.0, member.0, incarnation.0, path.display()).into()
    },
};

/// The directory id, and the first starts of the other members. After corruption, the records come back with the next probes.
pub(crate) const STARTS: Format<Option<Starts>> = Format {
    name: "starts",
    parse: |bytes| {
        known(unseal(*b"kvorumST", bytes).map(|(directory_id, pairs)| Starts {
            directory_id,
            records: pairs.into_iter().map(|(id, record)| (MemberId(id), record)).collect(),
        }))
    },
    encode: |starts| {
        let Starts { directory_id, records } = starts.clone().unwrap_or_default();
        seal(*b"kvorumST", directory_id, records.iter().map(|(id, it)| (id.0, *it)).collect())
    },
};

/// The facts that are newer than version 0.4.0.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Record {
    /// The member that has written the record. Version 0.4.0 leaves the file in place when it gives the directory a new id.
    pub(crate) member: MemberId,
    /// The peers that had another history, or were forced, when they last answered.
    pub(crate) split_peers: BTreeSet<MemberId>,
    /// If the member belongs to an automatic restore that has not ended: the number of voters with which it ends. Otherwise 0.
    pub(crate) attempt_quorum: u32,
    /// The witness whose record the member has last written, and the URL of that write.
    pub(crate) witness_home: Option<Home>,
}

/// The kind of a fact in the record that names a member of [`Record::split_peers`].
const SPLIT_PEER: u64 = 1;

/// The kind of the fact that holds [`Record::attempt_quorum`].
const ATTEMPT_QUORUM: u64 = 2;

/// The kinds of the two facts that hold [`Record::witness_home`].
const WITNESS_URL_HASH: u64 = 3;
const WITNESS_ID: u64 = 4;

/// After corruption, the member learns of a split brain again when the other side answers.
pub(crate) const LIFECYCLE: Format<Record> = Format {
    name: "lifecycle",
    parse: |bytes| {
        let (member, facts) = unseal(*b"kvorumLC", bytes).ok_or_else(Record::default)?;
        let value = |requested| Some(facts.iter().find(|(kind, _)| *kind == requested)?.1);
        let number = |requested| u32::try_from(value(requested)?).ok();
        let attempt_quorum = number(ATTEMPT_QUORUM).unwrap_or(0);
        let witness_home = value(WITNESS_ID).zip(number(WITNESS_URL_HASH));
        let witness_home = witness_home.map(|(id, url_hash)| Home { id: WitnessId(id), url_hash });
        let split_peers = facts.into_iter().filter(|(kind, _)| *kind == SPLIT_PEER);
        let split_peers = split_peers.map(|(_, id)| MemberId(id)).collect();
        Ok(Record { member: MemberId(member), split_peers, attempt_quorum, witness_home })
    },
    encode: |record| {
        let facts = record.split_peers.iter().map(|id| (SPLIT_PEER, id.0));
        let quorum = Some((ATTEMPT_QUORUM, record.attempt_quorum.into())).filter(|(_, it)| *it > 0);
        let home = record
            .witness_home
            .into_iter()
            .flat_map(|home| [(WITNESS_URL_HASH, home.url_hash.into()), (WITNESS_ID, home.id.0)]);
        seal(*b"kvorumLC", record.member.0, facts.chain(quorum).chain(home).collect())
    },
};

/// The name of a file, and a test for whether its bytes are intact.
pub(super) type Check = (&'static str, fn(&[u8]) -> bool);

/// All files above.
pub(super) const ALL: [Check; 14] = [
    (ID.name, |bytes| (ID.parse)(bytes).is_ok()),
    (MEMBERS_WITH_DATA.name, |bytes| (MEMBERS_WITH_DATA.parse)(bytes).is_ok()),
    (JOINED.name, |bytes| (JOINED.parse)(bytes).is_ok()),
    (FORCED_PEERS.name, |bytes| (FORCED_PEERS.parse)(bytes).is_ok()),
    (LAST_MEMBERS.name, |bytes| (LAST_MEMBERS.parse)(bytes).is_ok()),
    (KNOWN_URLS.name, |bytes| (KNOWN_URLS.parse)(bytes).is_ok()),
    (RESTORING.name, |_| true),
    (REMOVED.name, |bytes| (REMOVED.parse)(bytes).is_ok()),
    (OUTDATED.name, |bytes| (OUTDATED.parse)(bytes).is_ok()),
    (UNUSABLE.name, |_| true),
    (WITNESS.name, |bytes| (WITNESS.parse)(bytes).is_ok()),
    (WAL_LOCATION.name, |bytes| (WAL_LOCATION.parse)(bytes).is_ok()),
    (STARTS.name, |bytes| (STARTS.parse)(bytes).is_ok()),
    (LIFECYCLE.name, |bytes| (LIFECYCLE.parse)(bytes).is_ok()),
];

/// A file with a line for each member. The readable lines of a corrupt file still count, because one peer is enough to ask.
const fn peer_list(name: &'static str) -> Format<PeerList> {
    Format {
        name,
        parse: |bytes| {
            let (mut list, is_intact) = member_lines(bytes);
            list.retain(|_, urls| !urls.is_empty());
            checked(list, is_intact)
        },
        encode: |list| {
            let line = |(id, urls): (_, &Vec<String>)| format!("{id} {}\n", urls.join(" "));
            list.iter().map(line).collect::<String>().into()
        },
    }
}

/// The id and the URLs in each readable line, and true if all lines are readable.
fn member_lines(bytes: &[u8]) -> (PeerList, bool) {
    let mut members = BTreeMap::new();
    let mut is_intact = bytes.ends_with(b"\n");
    for mut words in lines(&text(bytes)).map(str::split_whitespace) {
        match words.next().and_then(hex) {
            Some(id) => drop(members.insert(MemberId(id), words.map(str::to_owned).collect())),
            None => is_intact = false,
        }
    }
    (members, is_intact)
}

/// The version of both checksummed formats.
const SEALED_VERSION: u32 = 1;

/// Encodes a number and a list of pairs with a magic and a checksum, as `docs/formats/starts.md` draws it.
fn seal(magic: [u8; 8], owner: u64, pairs: Vec<(u64, u64)>) -> Vec<u8> {
    let mut bytes = magic.to_vec();
    bytes.extend(SEALED_VERSION.to_le_bytes());
    bytes.extend(u32::try_from(pairs.len()).unwrap_or(u32::MAX).to_le_bytes());
    let numbers = pairs.into_iter().flat_map(|(key, value)| [key, value]);
    bytes.extend([owner].into_iter().chain(numbers).flat_map(u64::to_le_bytes));
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn unseal(magic: [u8; 8], bytes: &[u8]) -> Option<(u64, Vec<(u64, u64)>)> {
    let mut cursor = ByteCursor::new(bytes);
    let is_known = cursor.take_array().ok()? == magic && cursor.take_u32().ok()? == SEALED_VERSION;
    let count = cursor.take_u32().ok()?;
    let owner = cursor.take_u64().ok()?;
    let pairs = (0..count).map(|_| cursor.take_u64().ok().zip(cursor.take_u64().ok()));
    let pairs = pairs.collect::<Option<_>>()?;
    let checksum = crc32c::crc32c(bytes.get(..cursor.offset())?);
    (is_known && cursor.take_u32().ok()? == checksum).then_some((owner, pairs))
}

/// The text of a file. A corrupt byte becomes U+FFFD, so that the other lines still count.
fn text(bytes: &[u8]) -> String {
    decode_commented_text(bytes)
}

/// The text of a file with one line. None without its newline, because a number that is cut short is still a number.
fn line(bytes: &[u8]) -> Option<String> {
    bytes.ends_with(b"\n").then(|| text(bytes).trim().to_owned())
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty())
}

fn hex(word: &str) -> Option<u64> {
    u64::from_str_radix(word, 16).ok()
}

fn hex_numbers<const N: usize>(text: &str) -> Option<[u64; N]> {
    text.split_whitespace().map(hex).collect::<Option<Vec<_>>>()?.try_into().ok()
}

fn checked<T>(value: T, is_intact: bool) -> Result<T, T> {
    if is_intact { Ok(value) } else { Err(value) }
}

/// The result for a file of which nothing is known if it is corrupt.
fn known<T>(value: Option<T>) -> Result<Option<T>, Option<T>> {
    value.map(Some).ok_or(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that a text is intact, and is written back unchanged. Returns its value.
    fn pinned<T>(format: &Format<T>, text: &str) -> T {
        let Ok(value) = (format.parse)(text.as_bytes()) else { panic!("{text:?} is corrupt") };
        assert_eq!(String::from_utf8((format.encode)(&value)).unwrap(), text);
        value
    }

    fn corrupt<T>(format: &Format<T>, bytes: &[u8]) -> T {
        (format.parse)(bytes).err().expect("it is corrupt")
    }

    #[test]
    fn the_texts_are_those_of_the_releases() {
        let id = MemberId(0xc);
        assert_eq!(pinned(&ID, &format!("{id}\n")), Some(id));
        let with_data = pinned(&MEMBERS_WITH_DATA, "a http://a:1\nc \n").urls;
        assert_eq!(with_data, [(MemberId(0xa), Some("http://a:1".into())), (id, None)].into());
        assert_eq!(pinned(&JOINED, "c http://a:1 http://b:2\n")[&id], ["http://a:1", "http://b:2"]);
        assert!(pinned(&KNOWN_URLS, "forced\nhttp://m5\n").is_forced);
        assert!(!pinned(&REMOVED, "member c was removed from cluster 7\n").by_force);
        assert!(pinned(&REMOVED, "member c was removed from cluster 7 by force\n").by_force);
        assert_eq!(pinned(&OUTDATED, "vote 4\n"), Promise::Vote { term: 4 });
        assert_eq!(pinned(&OUTDATED, "entry 3 71\n"), Promise::Entry(Position::new(3, 71)));
        let seen = Seen { id: WitnessId(0xab), counter: 42, holder: Some(id) };
        assert_eq!(pinned(&WITNESS, "00000000000000ab 2a c\n"), Some(seen));
        assert_eq!(pinned(&WITNESS, "00000000000000ab 2a 0\n").unwrap().holder, None);
        assert_eq!(pinned(&WAL_LOCATION, "c b 2\n/log\n").unwrap().path, PathBuf::from("/log"));
    }

    #[test]
    fn a_corrupt_file_assumes_least() {
        assert_eq!(corrupt(&ID, b"\0\0\0"), None);
        assert!(corrupt(&REMOVED, b"member c was rem\0\0\0").by_force);
        assert_eq!(corrupt(&OUTDATED, b"entry 3"), Promise::Unknown);
        assert_eq!(corrupt(&WITNESS, b"00000000000000ab 2a"), None);
        let readable = corrupt(&JOINED, b"\xff http://x\n8\n\n7 http://c:3");
        assert_eq!(readable, [(MemberId(7), vec!["http://c:3".to_owned()])].into());
        let with_data = corrupt(&MEMBERS_WITH_DATA, b"\0\0\0");
        assert!(!with_data.is_empty());
        assert_eq!(
            corrupt(&MEMBERS_WITH_DATA, &(MEMBERS_WITH_DATA.encode)(&with_data)),
            with_data,
            "a rewrite keeps that"
        );
    }

    #[test]
    fn a_file_that_is_cut_short_is_corrupt() {
        fn check<T>(format: &Format<T>, text: &str) {
            pinned(format, text);
            for length in 0..text.len() {
                corrupt(format, &text.as_bytes()[..length]);
            }
        }
        check(&ID, "1c\n");
        check(&MEMBERS_WITH_DATA, "1c http://a:1\n");
        check(&JOINED, "1c http://a:1\n");
        check(&REMOVED, "member 1c was removed from cluster 17 by force\n");
        check(&OUTDATED, "entry 3 71\n");
        check(&WITNESS, "00000000000000ab 2a 1c\n");
        check(&WAL_LOCATION, "c b 2\n/log\n");
    }

    #[test]
    fn a_list_of_urls_may_be_saved_by_any_editor() {
        let saved = "\u{feff}forced\r\n http://m5 \r\n\r\n";
        let expected = KnownUrls { urls: vec!["http://m5".to_owned()], is_forced: true };
        assert_eq!((KNOWN_URLS.parse)(saved.as_bytes()), Ok(expected));
    }

    #[test]
    fn the_checksummed_files_have_the_documented_bytes_and_any_corruption_is_noticed() {
        fn check<T: PartialEq>(format: &Format<T>, value: T, magic: &[u8], numbers: &[u64]) {
            let bytes = (format.encode)(&value);
            let fact_count = u32::try_from(numbers.len() / 2).unwrap().to_le_bytes();
            let numbers: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
            assert_eq!(
                bytes[..bytes.len() - 4],
                [magic, b"\x01\0\0\0", &fact_count, &numbers].concat()
            );
            assert!((format.parse)(&bytes) == Ok(value));
            for offset in 0..bytes.len() {
                let mut flipped = bytes.clone();
                flipped[offset] ^= 0x10;
                assert!((format.parse)(&flipped).is_err(), "a flip at {offset}");
            }
        }
        let starts = Starts { directory_id: 9, records: [(MemberId(7), 5)].into() };
        check(&STARTS, Some(starts), b"kvorumST", &[9, 7, 5]);
        let record =
            Record { member: MemberId(9), split_peers: [MemberId(5)].into(), ..Record::default() };
        check(&LIFECYCLE, record, b"kvorumLC", &[9, SPLIT_PEER, 5]);
        let record = Record { member: MemberId(9), attempt_quorum: 3, ..Record::default() };
        check(&LIFECYCLE, record, b"kvorumLC", &[9, ATTEMPT_QUORUM, 3]);
        let witness_home = Some(Home { id: WitnessId(8), url_hash: 7 });
        let record = Record { member: MemberId(9), witness_home, ..Record::default() };
        check(&LIFECYCLE, record, b"kvorumLC", &[9, WITNESS_URL_HASH, 7, WITNESS_ID, 8]);
    }
}
