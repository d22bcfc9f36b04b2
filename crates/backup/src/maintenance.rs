//! Merges small objects, and deletes those that nothing needs.
//!
//! Only the uploader's own line is touched. Each deletion rests on an object that was read back and verified, and on a
//! generation that a quorum has just confirmed.

use std::io::{Read, Write};

use crate::error::Error;
use crate::line::{Line, Span};
use crate::lineage::Lines;
use crate::location::Location;
use crate::name::{Kind, LineId, Named, Object, Stamp};
use crate::part::Parts;
use crate::retention::Retention;

/// The number of objects that are merged into one: five minutes by default.
pub(crate) const MERGED_COUNT: usize = 60;

/// A larger object is not merged.
const SMALL_BYTES_MAX: u64 = 512 << 10;

pub(crate) struct Maintenance<'a> {
    pub(crate) location: &'a Location,
    pub(crate) retention: Retention,
    /// True if the caller is still the uploader.
    pub(crate) confirm: &'a dyn Fn() -> bool,
}

impl Maintenance<'_> {
    /// Returns the line as it was before the deletions. One damaged object stops no other work.
    pub(crate) fn run(&self, id: LineId, now: Stamp) -> Result<Line, Error> {
        let mut done = Ok(());
        let mut note = |result: Result<(), Error>| match result {
            Err(Error::Damaged { .. }) => {
                done = result;
                Ok(())
            }
            other => other,
        };
        for span in Lines::read_one(self.location, id)?.spans() {
            let small =
                span.changes.split(|it| it.kind == Kind::Merged || it.bytes > SMALL_BYTES_MAX);
            small
                .flat_map(|run| run.chunks_exact(MERGED_COUNT))
                .try_for_each(|sources| note(self.merge(sources)))?;
        }
        let lines = Lines::read(self.location)?;
        self.mark_copies(&lines, id)?;
        let line = lines.all().iter().find(|it| it.id == id).cloned().unwrap_or_default();
        for Span { changes, .. } in line.spans() {
            for merged in changes.iter().filter(|it| it.kind == Kind::Merged) {
                let is_within = |it: &&Object| {
                    it.kind == Kind::Changes
                        && merged.from.index <= it.from.index
                        && it.to.index <= merged.to.index
                };
                note(
                    self.delete(
                        merged,
                        &line.objects().iter().filter(is_within).collect::<Vec<_>>(),
                    ),
                )?;
            }
        }
        if let Some((base, expired)) = self.retention.expired(&line, now) {
            note(self.delete(base, &expired))?;
        }
        done.map(|()| line)
    }

    /// An idle cluster uploads nothing, so a copy of it would look like its heir.
    fn mark_copies(&self, lines: &Lines, id: LineId) -> Result<(), Error> {
        for copy in lines.children(id).filter(|_| (self.confirm)()) {
            self.location.writer(&Named::Copy(id, copy.id).to_string(), &|_| {}).finish()?;
            tracing::warn!(
                copy = %copy.id,
                "a cluster that was restored from this one uses the same backup location: a restore now needs \
                 --backup-cluster; give a copy a location of its own, and delete its folder here"
            );
        }
        Ok(())
    }

    fn merge(&self, sources: &[Object]) -> Result<(), Error> {
        let (first, last) = (sources[0], sources[sources.len() - 1]);
        let merged = Object { kind: Kind::Merged, from: first.from, ..last };
        let mut writer = self.location.writer(&merged.to_string(), &|_| {});
        for source in sources {
            let mut bytes = Vec::new();
            self.location.reader(source, &|_| {}).read_to_end(&mut bytes)?;
            Parts::new(source, &bytes[..]).verify()?;
            writer.write_all(&bytes)?;
        }
        writer.finish().map(drop)
    }

    /// Deletes the oldest first, so that an interruption leaves no gap in what remains.
    fn delete(&self, replacement: &Object, objects: &[&Object]) -> Result<(), Error> {
        if objects.is_empty() {
            return Ok(());
        }
        Parts::new(replacement, self.location.reader(replacement, &|_| {})).verify()?;
        for batch in objects.chunks(MERGED_COUNT) {
            if !(self.confirm)() {
                return Err(Error::Cancelled);
            }
            batch
                .iter()
                .try_for_each(|object| self.location.store().delete(&object.to_string()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kvorum_types::ClusterId;

    use super::*;
    use crate::keys::Recipients;
    use crate::name::tests::{changes, full, object};
    use crate::part::tests::written;
    use crate::stores::{Access, Executor};

    struct Folder {
        dir: tempfile::TempDir,
        location: Location,
    }

    impl Folder {
        fn with(objects: impl IntoIterator<Item = Object>) -> Folder {
            let dir = tempfile::tempdir().unwrap();
            for object in objects {
                std::fs::create_dir_all(dir.path().join(object.line.to_string())).unwrap();
                std::fs::write(
                    dir.path().join(object.to_string()),
                    written(&object, &Recipients::default()),
                )
                .unwrap();
            }
            let location = Location::open(
                &format!("file://{}", dir.path().display()),
                &Access::default(),
                Executor::new().unwrap(),
            )
            .unwrap();
            Folder { dir, location }
        }

        fn run(&self, now: u64, is_uploader: bool) -> Result<Line, Error> {
            let retention = Retention { window: Duration::from_secs(1000), days: 0 };
            let maintenance =
                Maintenance { location: &self.location, retention, confirm: &|| is_uploader };
            maintenance.run(LineId::default(), Stamp { seconds: now, uptime: now })
        }

        fn assert_holds(&self, objects: &[Object]) {
            let store = self.location.store();
            let mut found = Vec::new();
            for folder in store.folders().unwrap() {
                let files = store.list(&folder).unwrap();
                found.extend(files.iter().map(|it| format!("{folder}/{}", it.0)));
            }
            let mut expected: Vec<String> = objects.iter().map(Object::to_string).collect();
            found.sort();
            expected.sort();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn small_objects_go_once_they_are_merged_and_the_uploader_is_confirmed() {
        let objects: Vec<Object> =
            (1..=61).map(|at| changes(at, at + 1)).chain([full(1)]).collect();
        let (folder, merged) = (Folder::with(objects.clone()), object(Kind::Merged, 1, 61));
        assert!(folder.run(100, false).is_err());
        folder.assert_holds(&[&objects[..], &[merged]].concat());
        folder.run(100, true).unwrap();
        folder.assert_holds(&[full(1), merged, changes(61, 62)]);
    }

    #[test]
    fn old_objects_stay_if_their_successor_is_damaged_or_they_are_of_another_cluster() {
        let foreign = Object { line: LineId { cluster: ClusterId(0), history: 1 }, ..full(1) };
        let objects = [foreign, full(1), changes(1, 2), full(2), changes(2, 3)];
        let folder = Folder::with(objects);
        let path = folder.dir.path().join(full(2).to_string());
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        assert!(matches!(folder.run(2000, true), Err(Error::Damaged { .. })));
        folder.assert_holds(&objects);
        std::fs::write(&path, bytes).unwrap();
        folder.run(2000, true).unwrap();
        folder.assert_holds(&[foreign, full(2), changes(2, 3)]);
    }
}
