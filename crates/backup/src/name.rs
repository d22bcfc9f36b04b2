//! The names of objects.

use std::fmt;

use kvorum_machine::RestoredFrom;
use kvorum_types::ClusterId;

/// The folder of one cluster. Clusters that were bootstrapped with the same flags differ in their history.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct TimelineId {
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
    /// Seconds by monotonic clocks, added up over all uploaders of a timeline.
    pub uptime: u64,
}

/// A state, and a time at which the cluster had it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Dated {
    /// The state.
    pub point: Point,
    /// The time.
    pub stamp: Stamp,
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
    pub(crate) timeline: TimelineId,
    pub(crate) kind: Kind,
    /// The state that it continues. For a full backup that is its own.
    pub(crate) from: Point,
    /// The state at its end.
    pub to: Point,
    /// The time of that state.
    pub stamp: Stamp,
    /// The term in which its uploader led; 0 if a follower has uploaded it at its stop.
    pub(crate) generation: u64,
    /// Its size.
    pub bytes: u64,
}

const KINDS: [(Kind, &str); 3] =
    [(Kind::Full, "full"), (Kind::Changes, "changes"), (Kind::Merged, "merged")];

impl TimelineId {
    pub(crate) fn of(origin: RestoredFrom) -> TimelineId {
        TimelineId { cluster: origin.cluster, history: origin.history }
    }

    /// None for a folder that this crate would not create.
    pub fn parse(text: &str) -> Option<TimelineId> {
        let (cluster, history) = text.split_once('-')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        let id = TimelineId { cluster: ClusterId(number(cluster)?), history: number(history)? };
        (id.to_string() == text).then_some(id)
    }

    /// True for the name of its folder, and for the id of its cluster.
    pub fn has_name(self, name: &str) -> bool {
        name == self.to_string() || name == self.cluster.to_string()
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

impl Object {
    /// None for a name that this crate would not write.
    pub(crate) fn parse(timeline: TimelineId, file: &str, bytes: u64) -> Option<Object> {
        let (word, rest) = file.split_once('-')?;
        let kind = KINDS.iter().find(|(_, name)| *name == word)?.0;
        let [from_index, index, from_revision, revision, seconds, uptime, generation] =
            numbers(rest)?;
        let from = Point { index: from_index, revision: from_revision.try_into().ok()? };
        let to = Point { index, revision: revision.try_into().ok()? };
        let stamp = Stamp { seconds, uptime };
        let object = Object { timeline, kind, from, to, stamp, generation, bytes };
        (object.file() == file).then_some(object)
    }

    /// Its name within its folder.
    pub(crate) fn file(&self) -> String {
        let Object { kind, from, to, stamp: Stamp { seconds, uptime }, generation, .. } = self;
        let word = KINDS.iter().find(|(known, _)| known == kind).map_or("", |(_, word)| word);
        format!(
            "{word}-{:012}-{:012}-{}-{}-{seconds}-{uptime}-{generation}",
            from.index, to.index, from.revision, to.revision
        )
    }

    /// True if both have one name.
    pub(crate) fn is(&self, other: &Object) -> bool {
        *self == Object { bytes: self.bytes, ..*other }
    }

    /// True if a state lies at its beginning, or within it.
    pub(crate) fn continues(&self, state: Point) -> bool {
        let is_within = (self.from.index + 1..self.to.index).contains(&state.index)
            && (self.from.revision..=self.to.revision).contains(&state.revision);
        is_within || (state == self.from && state.index < self.to.index)
    }

    /// True if its uploader led before a term, and it holds entries from that term's first index on. The two are then of
    /// different histories. A merged object and that of a follower may hold later terms than their generation says.
    pub(crate) fn overruns(&self, term: u64, first_index: u64) -> bool {
        self.kind != Kind::Merged
            && (1..term).contains(&self.generation)
            && self.to.index >= first_index
    }

    /// The state at its end.
    pub fn end(&self) -> Dated {
        Dated { point: self.to, stamp: self.stamp }
    }
}

impl Dated {
    /// The order in which a cluster has been through its states. It does not depend on the wall clock.
    pub(crate) fn order(&self) -> (u64, u64) {
        (self.point.index, self.stamp.uptime)
    }
}

/// The decimal numbers between the dashes of a name, if there are exactly so many.
pub(crate) fn numbers<const COUNT: usize>(text: &str) -> Option<[u64; COUNT]> {
    let parsed: Vec<u64> = text.split('-').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    parsed.try_into().ok()
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.cluster, self.history)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.timeline, self.file())
    }
}

impl fmt::Display for Dated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {}, of {}", self.point.revision, utc(self.stamp.seconds))
    }
}

/// A time for a message, from seconds since the Unix epoch.
pub fn utc(seconds: u64) -> String {
    let time =
        i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.unwrap_or_default().to_string()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// An object of the first generation whose revisions and times equal its indexes.
    pub(crate) fn object(kind: Kind, from: u64, to: u64) -> Object {
        let point = |index: u64| Point { index, revision: index.cast_signed() };
        let timeline = TimelineId::default();
        let stamp = Stamp { seconds: to, uptime: to };
        Object {
            timeline,
            kind,
            from: point(from),
            to: point(to),
            stamp,
            generation: 1,
            bytes: 100,
        }
    }

    pub(crate) fn full(at: u64) -> Object {
        object(Kind::Full, at, at)
    }

    pub(crate) fn changes(from: u64, to: u64) -> Object {
        object(Kind::Changes, from, to)
    }

    #[test]
    fn names_are_read_back_and_foreign_ones_are_passed_over() {
        let timeline = TimelineId::parse("a1-b2").unwrap();
        let file = "changes-000000000007-000000000009-3-5-1798279500-60-4";
        let object = Object::parse(timeline, file, 1).unwrap();
        assert_eq!(object.from, Point { index: 7, revision: 3 });
        assert_eq!(object.to, Point { index: 9, revision: 5 });
        assert_eq!(object.stamp, Stamp { seconds: 1_798_279_500, uptime: 60 });
        assert_eq!(object.to_string(), format!("a1-b2/{file}"));
        for foreign in [&format!("{file}.bak"), &file.replace("-3-", "-03-"), "notes", ""] {
            assert_eq!(Object::parse(timeline, foreign, 1), None, "{foreign}");
        }
        for foreign in ["A1-b2", "a1-0b2", "lost+found", "a1"] {
            assert_eq!(TimelineId::parse(foreign), None, "{foreign}");
        }
    }
}
