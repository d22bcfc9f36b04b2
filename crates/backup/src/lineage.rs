//! The clusters in a location, and the choice among them.
//!
//! A cluster that was restored after another had ended is its **heir**. One that ran beside it is a copy. Only heirs are
//! followed without being named. The copy of an idle cluster looks like an heir until that cluster has marked it.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Error;
use crate::line::{Line, Span, Target};
use crate::location::Location;
use crate::name::{LineId, Named, utc};

/// All clusters that have objects in a location.
#[derive(Debug)]
pub struct Lines {
    lines: Vec<Line>,
    /// The lines that their originals have seen beside themselves.
    copies: BTreeSet<LineId>,
}

/// The cluster to read. A name is the id of a cluster, or that of its folder.
#[derive(Clone, Debug, Default)]
pub enum Choice {
    /// The newest heir of the only succession.
    #[default]
    Only,
    /// This cluster.
    Named(String),
    /// The newest heir of this cluster, or itself.
    HeirOf(String),
}

/// The whole names and the sizes of the objects in a folder.
fn list(location: &Location, folder: &str) -> Result<Vec<(String, u64)>, Error> {
    let files = location.store().list(folder)?;
    Ok(files.into_iter().map(|(file, bytes)| (format!("{folder}/{file}"), bytes)).collect())
}

impl Lines {
    /// Lists a location.
    pub fn read(location: &Location) -> Result<Lines, Error> {
        let mut listed = Vec::new();
        for folder in location.store().folders()? {
            if LineId::parse(&folder).is_some() {
                listed.extend(list(location, &folder)?);
            }
        }
        Ok(Lines::of(listed))
    }

    /// Lists one folder. A missing one is an empty line.
    pub(crate) fn read_one(location: &Location, id: LineId) -> Result<Line, Error> {
        let found = Lines::of(list(location, &id.to_string())?).lines.pop();
        Ok(found.unwrap_or_else(|| Line::new(id, None, Vec::new())))
    }

    fn of(listed: Vec<(String, u64)>) -> Lines {
        let (mut objects, mut origins) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        let mut copies = BTreeSet::new();
        for named in listed.iter().filter_map(|(name, bytes)| Named::parse(name, *bytes)) {
            match named {
                // An object that has lost its content is as good as missing.
                Named::Object(object) if object.bytes == 0 => {}
                Named::Copy(_, copy) => drop(copies.insert(copy)),
                Named::Object(object) => objects.entry(object.line).or_default().push(object),
                Named::Origin(line, origin) => drop(origins.insert(line, origin)),
            }
        }
        let mut lines: Vec<Line> =
            objects.into_iter().map(|(id, all)| Line::new(id, origins.remove(&id), all)).collect();
        lines.sort_by_key(begin);
        Lines { lines, copies }
    }

    /// The lines, in the order of their oldest objects.
    pub fn all(&self) -> &[Line] {
        &self.lines
    }

    /// The lines that were restored from this one, and are not marked as copies.
    pub(crate) fn children(&self, id: LineId) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(move |it| {
            it.origin.map(LineId::of) == Some(id) && !self.copies.contains(&it.id)
        })
    }

    /// The objects that hold a state of the chosen cluster, or of the ancestor that had it.
    pub(crate) fn span_to(&self, choice: &Choice, target: Target) -> Result<Span, Error> {
        let newest = self.choose(choice)?;
        for line in
            std::iter::successors(Some(newest), |line| self.parent(line)).take(self.lines.len())
        {
            if let Some(span) = line.span_to(target)? {
                return Ok(span);
            }
        }
        Err(Error::NotFound(format!(
            "that state is older than all backups of cluster {}",
            newest.id
        )))
    }

    /// Fails unless the choice leaves exactly one cluster.
    pub fn choose(&self, choice: &Choice) -> Result<&Line, Error> {
        let (named, depth) = match choice {
            Choice::Only => (None, self.lines.len()),
            Choice::Named(name) => (Some(name.as_str()), 0),
            Choice::HeirOf(name) => (Some(name.as_str()), self.lines.len()),
        };
        let is_named = |line: &&Line| {
            named.is_none_or(|it| it == line.id.to_string() || it == line.id.cluster.to_string())
        };
        let mut heirs: Vec<&Line> =
            self.lines.iter().filter(is_named).map(|line| self.last_heir(line, depth)).collect();
        let is_succeeded = |line: &Line| {
            self.parent(line).is_some_and(|parent| {
                let heir = self.last_heir(parent, self.lines.len());
                !self.copies.contains(&line.id)
                    && heir.id != line.id
                    && end(line) <= begin(heir)
                    && end(parent) <= begin(line)
            })
        };
        if named.is_none() {
            heirs.retain(|line| !is_succeeded(line));
        }
        heirs.sort_by_key(|line| line.id);
        heirs.dedup_by_key(|line| line.id);
        let describe = |lines: &mut dyn Iterator<Item = &Line>| {
            lines
                .map(|line| format!("{} (until {})", line.id, utc(end(line))))
                .collect::<Vec<_>>()
                .join(", ")
        };
        match heirs[..] {
            [only] => Ok(only),
            [] if self.lines.is_empty() => Err(Error::Empty),
            [] => Err(Error::NotFound(format!(
                "cluster {} has no backups here; --backup-cluster takes {}",
                named.unwrap_or_default(),
                describe(&mut self.lines.iter())
            ))),
            _ => Err(Error::NotFound(format!(
                "there are backups of several clusters: name one with --backup-cluster: {}",
                describe(&mut heirs.into_iter())
            ))),
        }
    }

    fn parent(&self, line: &Line) -> Option<&Line> {
        let id = LineId::of(line.origin?);
        self.lines.iter().find(|parent| parent.id == id)
    }

    /// The end of the succession that begins with a line. `depth` ends a circle of forged names.
    fn last_heir<'a>(&'a self, line: &'a Line, depth: usize) -> &'a Line {
        let mut last = line;
        for child in self.children(line.id).filter(|_| depth > 0) {
            // This holds even if the clock of the older cluster was ahead.
            let has_all = child.origin == last.newest().map(|it| last.id.at(it.to.index));
            if has_all || end(last) <= begin(child) {
                last = self.last_heir(child, depth - 1);
            }
        }
        last
    }
}

fn begin(line: &Line) -> u64 {
    line.objects().first().map_or(0, |it| it.stamp.seconds)
}

fn end(line: &Line) -> u64 {
    line.newest().map_or(0, |it| it.stamp.seconds)
}

#[cfg(test)]
mod tests {
    use kvorum_types::ClusterId;

    use super::*;
    use crate::name::Object;
    use crate::name::tests::{changes, full};

    /// A cluster's id, the times at which it began and ended, and the cluster and the index that it was restored from.
    type Cluster = (u64, u64, u64, Option<(u64, u64)>);

    fn chosen(clusters: &[Cluster], named: Option<&str>, target: Target) -> Result<u64, String> {
        let id = |cluster| LineId { cluster: ClusterId(cluster), history: 7 };
        let mut names = Vec::new();
        for &(cluster, begin, end, origin) in clusters {
            let line = id(cluster);
            names.extend(
                [full(begin), changes(begin, end)].map(|it| Named::Object(Object { line, ..it })),
            );
            names.extend(origin.map(|(parent, index)| Named::Origin(line, id(parent).at(index))));
        }
        let lines = Lines::of(names.iter().map(|it| (it.to_string(), 1)).collect());
        lines
            .span_to(&named.map_or(Choice::Only, |it| Choice::HeirOf(it.to_owned())), target)
            .map(|span| span.first.line.cluster.0)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_newest_heir_is_restored_and_its_ancestors_have_the_past() {
        let clusters = [(1, 10, 20, None), (2, 30, 40, Some((1, 15))), (3, 50, 60, Some((2, 40)))];
        for named in [None, Some("1"), Some("2-7")] {
            assert_eq!(chosen(&clusters, named, Target::Newest), Ok(3), "{named:?}");
        }
        assert_eq!(chosen(&clusters, None, Target::Time(12)), Ok(1));
        assert!(
            chosen(&clusters, None, Target::Time(9))
                .unwrap_err()
                .contains("older than all backups")
        );
        let again = [clusters[0], clusters[1], (3, 50, 60, Some((1, 12)))];
        assert_eq!(chosen(&again, None, Target::Newest), Ok(3), "the second attempt at a restore");
        let skewed = [(1, 910, 920, None), (2, 30, 40, Some((1, 920)))];
        assert_eq!(chosen(&skewed, None, Target::Newest), Ok(2));
    }

    #[test]
    fn unrelated_clusters_and_copies_have_to_be_named() {
        for other in [(2, 30, 60, None), (2, 30, 60, Some((1, 25)))] {
            let clusters = [(1, 10, 50, None), other];
            assert!(
                chosen(&clusters, None, Target::Newest)
                    .unwrap_err()
                    .contains("--backup-cluster: 1-7 (until")
            );
            assert_eq!(chosen(&clusters, Some("1"), Target::Newest), Ok(1));
            assert_eq!(chosen(&clusters, Some("2"), Target::Newest), Ok(2));
            assert!(
                chosen(&clusters, Some("3"), Target::Newest)
                    .unwrap_err()
                    .contains("3 has no backups")
            );
        }
        assert_eq!(chosen(&[], None, Target::Newest), Err(Error::Empty.to_string()));
    }
}
