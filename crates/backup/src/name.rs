//! The names of objects.

use std::fmt;

use kvorum_machine::RestoredFrom;
use kvorum_types::ClusterId;

/// The folder of one cluster. Clusters that were bootstrapped with the same flags differ in their history.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct LineId {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// Its history.
    pub history: u64,
}

/// A state of a cluster.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Point {
    /// The last log entry in it. Leases and users change without a revision.
    pub index: u64,
    /// Its revision.
    pub revision: i64,
}

/// A time by two clocks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Stamp {
    /// The wall clock, in seconds since the Unix epoch. It may jump.
    pub seconds: u64,
    /// Seconds by monotonic clocks, added up over all uploaders of a line.
    pub uptime: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Full,
    Changes,
    /// Several objects of changes, one after the other.
    Merged,
}

/// An object, as its name describes it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Object {
    pub(crate) line: LineId,
    pub(crate) kind: Kind,
    /// The state that it continues. For a full backup that is its own.
    pub(crate) from: Point,
    /// The state at its end.
    pub to: Point,
    /// The time of that state.
    pub stamp: Stamp,
    /// The term in which its uploader led.
    pub(crate) generation: u64,
    pub(crate) bytes: u64,
}

/// The meaning of a name.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Named {
    Object(Object),
    /// An empty object that says where a line comes from.
    Origin(LineId, RestoredFrom),
    /// An empty object that says that a cluster has run beside another, which was restored from it.
    Copy(LineId, LineId),
}

const KINDS: [(Kind, &str); 3] =
    [(Kind::Full, "full"), (Kind::Changes, "changes"), (Kind::Merged, "merged")];

impl LineId {
    pub(crate) fn of(origin: RestoredFrom) -> LineId {
        LineId { cluster: origin.cluster, history: origin.history }
    }

    pub(crate) fn parse(text: &str) -> Option<LineId> {
        let (cluster, history) = text.split_once('-')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        Some(LineId { cluster: ClusterId(number(cluster)?), history: number(history)? })
    }

    pub(crate) fn at(self, index: u64) -> RestoredFrom {
        RestoredFrom { cluster: self.cluster, history: self.history, index }
    }
}

impl Stamp {
    /// The seconds that have passed by both clocks.
    pub(crate) fn since(self, earlier: Stamp) -> u64 {
        self.seconds.saturating_sub(earlier.seconds).min(self.uptime.saturating_sub(earlier.uptime))
    }
}

impl Named {
    /// None for a name that this crate would not write.
    pub(crate) fn parse(name: &str, bytes: u64) -> Option<Named> {
        let (line, file) = name.split_once('/')?;
        let (line, (word, rest)) = (LineId::parse(line)?, file.split_once('-')?);
        let named = if word == "from" {
            let (parent, index) = rest.rsplit_once('-')?;
            Named::Origin(line, LineId::parse(parent)?.at(index.parse().ok()?))
        } else if word == "copy" {
            Named::Copy(line, LineId::parse(rest)?)
        } else {
            let kind = KINDS.iter().find(|(_, name)| *name == word)?.0;
            let numbers: Vec<u64> =
                rest.split('-').map(|it| it.parse().ok()).collect::<Option<_>>()?;
            let [from_index, index, from_revision, revision, seconds, uptime, generation] =
                numbers.try_into().ok()?;
            let from = Point { index: from_index, revision: from_revision.try_into().ok()? };
            let to = Point { index, revision: revision.try_into().ok()? };
            Named::Object(Object {
                line,
                kind,
                from,
                to,
                stamp: Stamp { seconds, uptime },
                generation,
                bytes,
            })
        };
        (named.to_string() == name).then_some(named)
    }
}

impl fmt::Display for LineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.cluster, self.history)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Object { line, kind, from, to, stamp: Stamp { seconds, uptime }, generation, .. } =
            self;
        let word = KINDS.iter().find(|(known, _)| known == kind).map_or("", |(_, word)| word);
        write!(
            f,
            "{line}/{word}-{:012}-{:012}-{}-{}",
            from.index, to.index, from.revision, to.revision
        )?;
        write!(f, "-{seconds}-{uptime}-{generation}")
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Named::Object(object) => object.fmt(f),
            Named::Copy(line, copy) => write!(f, "{line}/copy-{copy}"),
            Named::Origin(line, from) => {
                write!(f, "{line}/from-{}-{}", LineId::of(*from), from.index)
            }
        }
    }
}

/// A time for a message, from seconds since the Unix epoch.
pub fn utc(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(chrono::DateTime::from_timestamp_secs);
    time.unwrap_or_default().to_rfc3339_opts(chrono::SecondsFormat::Secs, true)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// An object of the first generation whose revisions and times equal its indexes.
    pub(crate) fn object(kind: Kind, from: u64, to: u64) -> Object {
        let point = |index: u64| Point { index, revision: index.cast_signed() };
        let (line, stamp) = (LineId::default(), Stamp { seconds: to, uptime: to });
        Object { line, kind, from: point(from), to: point(to), stamp, generation: 1, bytes: 100 }
    }

    pub(crate) fn full(at: u64) -> Object {
        object(Kind::Full, at, at)
    }

    pub(crate) fn changes(from: u64, to: u64) -> Object {
        object(Kind::Changes, from, to)
    }

    #[test]
    fn names_are_read_back_and_foreign_ones_are_passed_over() {
        let name = "a1-b2/changes-000000000007-000000000009-3-5-1798279500-60-4";
        let Some(Named::Object(object)) = Named::parse(name, 1) else { panic!("{name}") };
        assert_eq!(
            (object.from, object.to),
            (Point { index: 7, revision: 3 }, Point { index: 9, revision: 5 })
        );
        assert_eq!(
            (object.stamp, object.generation),
            (Stamp { seconds: 1_798_279_500, uptime: 60 }, 4)
        );
        let parent = LineId { cluster: ClusterId(0xc), history: 0xd };
        assert_eq!(
            Named::parse("a1-b2/from-c-d-17", 0),
            Some(Named::Origin(object.line, parent.at(17)))
        );
        for foreign in [
            &format!("{name}.bak"),
            &format!("old/{name}"),
            &name.replace("a1", "A1"),
            "a1-b2/notes",
            "",
        ] {
            assert_eq!(Named::parse(foreign, 1), None, "{foreign}");
        }
    }
}
