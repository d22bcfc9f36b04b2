//! The segments of one published state.

use std::ops::Range;
use std::sync::Arc;

use kvorum_types::Revision;

use super::Segment;
use super::file::SegmentFile;
use super::slot::Slot;

/// The sealed segments, and the open one after them. A clone costs two reference counts, and so does an append.
///
/// - The changes of each segment come after those of the one before.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentSet {
    sealed: Arc<SealedSegments>,
    open: Option<Arc<Segment>>,
}

#[derive(Debug, Default)]
struct SealedSegments {
    segments: Vec<Arc<Segment>>,
    logical_bytes: u64,
    file_bytes: u64,
}

impl SegmentSet {
    pub fn new(segments: Vec<Arc<Segment>>, open: Option<Arc<Segment>>) -> SegmentSet {
        let last = |segment: &Arc<Segment>| segment.slots.last().change;
        assert!(segments.iter().chain(&open).map(last).is_sorted(), "segments are in order");
        let logical_bytes = segments.iter().map(|one| one.slots.size().logical_bytes).sum();
        let file_bytes = segments.iter().map(|one| one.file.bytes()).sum();
        let sealed = Arc::new(SealedSegments { segments, logical_bytes, file_bytes });
        SegmentSet { sealed, open }
    }

    /// The set with a newer version of the open segment.
    pub fn with_open(&self, open: Segment) -> SegmentSet {
        let sealed_end = self.sealed().last().map(|sealed| sealed.slots.last().change);
        let first = open.slots.starting_at(0).next().map(|slot| slot.change);
        assert!(sealed_end < first, "change {first:?} does not follow {sealed_end:?}");
        SegmentSet { sealed: self.sealed.clone(), open: Some(Arc::new(open)) }
    }

    /// The set in which the open segment is sealed.
    pub fn with_sealed(&self, sealed: Segment) -> SegmentSet {
        SegmentSet::new([self.sealed(), &[Arc::new(sealed)]].concat(), None)
    }

    /// The set in which some sealed segments are replaced.
    pub fn replace(&self, indexes: Range<usize>, with: Option<Segment>) -> SegmentSet {
        let mut segments = self.sealed().to_vec();
        segments.splice(indexes, with.map(Arc::new));
        SegmentSet::new(segments, self.open.clone())
    }

    pub fn sealed(&self) -> &[Arc<Segment>] {
        &self.sealed.segments
    }

    pub fn open(&self) -> Option<&Arc<Segment>> {
        self.open.as_ref()
    }

    /// All segments, in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<Segment>> {
        self.sealed().iter().chain(&self.open)
    }

    pub fn files(&self) -> impl Iterator<Item = &Arc<SegmentFile>> {
        self.iter().map(|segment| &segment.file)
    }

    /// The size of all changes without compression.
    pub fn logical_bytes(&self) -> u64 {
        let open = self.open().map_or(0, |open| open.slots.size().logical_bytes);
        self.sealed.logical_bytes + open
    }

    /// The length of all files.
    pub fn file_bytes(&self) -> u64 {
        self.sealed.file_bytes + self.open().map_or(0, |open| open.file.bytes())
    }

    /// The segments from the one with the first slot for which `is_before` is false.
    pub fn seek(&self, is_before: impl Fn(&Slot) -> bool) -> impl Iterator<Item = &Arc<Segment>> {
        let first = self.sealed().partition_point(|segment| is_before(segment.slots.last()));
        let open = self.open().filter(|open| !is_before(open.slots.last()));
        self.sealed()[first..].iter().chain(open)
    }

    /// The first segment that has this change or a later one.
    pub fn reaching(&self, change: u64) -> Option<&Arc<Segment>> {
        self.seek(move |slot| slot.change < change).next()
    }

    /// The slot of a change, and its segment. None if a compaction has removed it.
    pub fn locate(&self, change: u64) -> Option<(&Arc<Segment>, Slot)> {
        let segment = self.reaching(change)?;
        Some((segment, segment.slots.get(change)?))
    }

    /// The first slot at or after a revision, and its segment.
    pub fn first_at(&self, revision: Revision) -> Option<(&Arc<Segment>, Slot)> {
        let is_before = move |slot: &Slot| slot.revision < revision;
        let segment = self.seek(is_before).next()?;
        Some((segment, segment.slots.seek(is_before).next()?))
    }

    /// The slots of all segments from a change on.
    pub fn slots_from(&self, change: u64) -> impl Iterator<Item = Slot> {
        let segments = self.seek(move |slot| slot.change < change);
        segments.flat_map(move |segment| segment.slots.starting_at(change))
    }
}
