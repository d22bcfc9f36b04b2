//! The objects of one cluster, and the states that they make up.
//!
//! Objects may overlap: a deposed leader's beside its successor's, a repeated upload, a merged object beside its sources.
//! All hold committed entries, so any of them would do. A chain takes the newest generation, which cannot end in a fork.

use kvorum_machine::RestoredFrom;

use crate::error::Error;
use crate::name::{Kind, LineId, Object, utc};

/// The state to restore.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Target {
    /// The last one that was saved.
    #[default]
    Newest,
    /// That at the end of this second since the Unix epoch.
    Time(u64),
    /// The last one at this revision.
    Revision(i64),
}

/// The objects of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// Its folder.
    pub id: LineId,
    /// The state from which it was restored.
    pub origin: Option<RestoredFrom>,
    /// By ascending index of the state that they continue.
    objects: Vec<Object>,
}

/// A full backup, and the changes that follow it without a gap. Every state in it can be restored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Span {
    /// The full backup.
    pub first: Object,
    pub(crate) changes: Vec<Object>,
}

impl Span {
    /// The object at its end.
    pub fn last(&self) -> &Object {
        self.changes.last().unwrap_or(&self.first)
    }

    /// The size of its objects.
    pub fn bytes(&self) -> u64 {
        self.first.bytes + self.changes.iter().map(|it| it.bytes).sum::<u64>()
    }
}

impl Target {
    /// True if a state at the end of this object is not after the target.
    fn includes(self, object: &Object) -> bool {
        match self {
            Target::Newest => true,
            Target::Time(seconds) => object.stamp.seconds <= seconds,
            Target::Revision(revision) => object.to.revision <= revision,
        }
    }
}

impl Line {
    pub(crate) fn new(id: LineId, origin: Option<RestoredFrom>, mut objects: Vec<Object>) -> Line {
        objects.sort_by_key(|it| (it.from.index, it.to.index));
        Line { id, origin, objects }
    }

    pub(crate) fn objects(&self) -> &[Object] {
        &self.objects
    }

    pub(crate) fn fulls(&self) -> impl DoubleEndedIterator<Item = &Object> {
        self.objects.iter().filter(|it| it.kind == Kind::Full)
    }

    /// The object that reaches furthest.
    pub(crate) fn newest(&self) -> Option<&Object> {
        self.objects.iter().max_by_key(|it| it.to.index)
    }

    /// The size of all objects.
    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|it| it.bytes).sum()
    }

    /// The longest spans, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for full in self.fulls() {
            if spans.last().is_none_or(|span| span.last().to.index < full.to.index) {
                spans.push(self.span_from(full));
            }
        }
        spans
    }

    /// Spans that together read every object that a restore may need: the longest ones, and each other full backup.
    pub fn covering_spans(&self) -> Result<Vec<Span>, Error> {
        self.span_to(Target::Newest)?;
        let mut spans = self.spans();
        let others: Vec<&Object> =
            self.fulls().filter(|full| spans.iter().all(|span| span.first != **full)).collect();
        spans.extend(others.into_iter().map(|full| Span { first: *full, changes: Vec::new() }));
        Ok(spans)
    }

    /// The span from the newest full backup, which an uploader continues.
    pub(crate) fn newest_span(&self) -> Option<Span> {
        self.fulls().next_back().map(|full| self.span_from(full))
    }

    pub(crate) fn span_from(&self, full: &Object) -> Span {
        let mut rest = self.objects.iter().filter(|it| it.kind != Kind::Full).peekable();
        let (mut span, mut begun) = (Span { first: *full, changes: Vec::new() }, Vec::new());
        loop {
            let index = span.last().to.index;
            begun.extend(std::iter::from_fn(|| rest.next_if(|it| it.from.index <= index)));
            begun.retain(|it: &&Object| it.to.index > index);
            match begun
                .iter()
                .max_by_key(|it| (it.generation, it.to.index, it.kind == Kind::Merged))
            {
                Some(next) => span.changes.push(**next),
                None => return span,
            }
        }
    }

    /// The shortest span that has the target. None if the line begins after it.
    pub(crate) fn span_to(&self, target: Target) -> Result<Option<Span>, Error> {
        let Some(full) = self.fulls().rfind(|it| target.includes(it)) else {
            return match self.objects.first() {
                Some(first) if first.kind != Kind::Full && target.includes(first) => Err(
                    Error::Gone(format!("{}/full-..., the full backup before {first},", self.id)),
                ),
                _ => Ok(None),
            };
        };
        let mut span = self.span_from(full);
        if let Some(at) = span.changes.iter().position(|it| !target.includes(it)) {
            let is_needed = target != Target::Revision(span.changes[at].from.revision);
            span.changes.truncate(at + usize::from(is_needed));
            return Ok(Some(span));
        }
        let Object { to, stamp, .. } = *span.last();
        let next = self.objects.iter().find(|it| it.to.index > to.index);
        match (target, next) {
            (Target::Newest | Target::Time(_), None) => Ok(Some(span)),
            (Target::Revision(revision), _) if revision == to.revision => Ok(Some(span)),
            (Target::Time(seconds), _) if seconds == stamp.seconds => Ok(Some(span)),
            (_, Some(next)) if next.kind != Kind::Full => Err(Error::Missing {
                line: self.id.to_string(),
                index: to.index,
                revision: to.revision,
            }),
            _ => Err(Error::NotFound(format!(
                "that state is not in the backups: the last one before it is revision {}, of {}",
                to.revision,
                utc(stamp.seconds)
            ))),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::name::tests::{changes, full, object};

    pub(crate) fn line(objects: &[Object]) -> Line {
        Line::new(LineId::default(), None, objects.to_vec())
    }

    fn indexes(span: &Span) -> Vec<u64> {
        [&span.first].into_iter().chain(&span.changes).map(|it| it.to.index).collect()
    }

    #[test]
    fn a_chain_takes_merged_objects_and_avoids_a_deposed_leader() {
        let later = |from, to| Object { generation: 2, ..changes(from, to) };
        let merged = object(Kind::Merged, 10, 30);
        let all = [
            full(10),
            changes(10, 20),
            changes(20, 30),
            merged,
            changes(30, 35),
            later(30, 40),
            later(40, 50),
        ];
        assert_eq!(line(&all).spans().iter().map(indexes).collect::<Vec<_>>(), [[10, 30, 40, 50]]);
        assert_eq!(indexes(&line(&all).span_from(&full(20))), [20, 30, 40, 50]);
        assert_eq!(indexes(&line(&all).span_from(&full(35))), [35, 40, 50]);
    }

    #[test]
    fn a_target_needs_the_last_full_backup_before_it_and_no_gap() {
        let line =
            line(&[full(5), full(10), changes(10, 20), full(20), changes(20, 30), changes(30, 40)]);
        assert_eq!(
            line.spans().iter().map(indexes).collect::<Vec<_>>(),
            [vec![5], vec![10, 20, 30, 40]]
        );
        let plan = |target| {
            line.span_to(target).map(|span| span.as_ref().map(indexes)).map_err(|it| it.to_string())
        };
        for (target, expected) in [
            (Target::Newest, &[20, 30, 40][..]),
            (Target::Revision(19), &[10, 20]),
            (Target::Revision(20), &[20]),
            (Target::Revision(30), &[20, 30]),
            (Target::Time(30), &[20, 30, 40]),
            (Target::Time(99), &[20, 30, 40]),
            (Target::Time(5), &[5]),
        ] {
            assert_eq!(plan(target), Ok(Some(expected.to_vec())), "{target:?}");
        }
        assert_eq!(plan(Target::Time(4)), Ok(None));
        assert!(
            plan(Target::Time(7)).unwrap_err().contains("is revision 5, of 1970-01-01T00:00:05Z")
        );
        assert!(plan(Target::Revision(41)).unwrap_err().contains("is revision 40"));
    }

    #[test]
    fn a_missing_object_is_named_in_place_of_an_older_state() {
        let error = |objects| line(objects).span_to(Target::Newest).unwrap_err().to_string();
        let objects = [full(10), changes(10, 20), changes(30, 40)];
        assert!(
            error(&objects)
                .contains("0-0/changes-000000000020-..., with the changes after revision 20")
        );
        assert!(error(&objects[1..]).contains("0-0/full-..."));
    }
}
