//! The peer URLs at which the cluster has or has had a member, saved in the member's directory.
//!
//! Machines at these URLs may come back empty, with a list of initial members that names none of today's (`announcements`).
//! A newcomer inherits the URLs when it joins, so they outlast every member that has seen them.
//!
//! A member that is forced to form a cluster of its own forgets them, and stops calling those of its settings: it may be a
//! copy, and they the original's. The file has one URL a line, after the line `forced` for such a member.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, write_atomically};
use kvorum_policy::membership::tls_switch::address_of;
use parking_lot::Mutex;

use crate::environment::small_file;

/// The name of the file in the member's directory.
pub(crate) const FILE: &str = "known-urls";

const FORCED_LINE: &str = "forced";

/// The most URLs of former members. The oldest half stays, because the initial members are among those.
const FORMER_URLS_MAX: usize = 16;

/// The content of the file.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct UrlList {
    /// The oldest first.
    pub(super) urls: Vec<String>,
    pub(super) is_forced: bool,
}

impl UrlList {
    /// Adds the URLs of the present members, and drops those of former members beyond the limit.
    fn update(&mut self, present: &[String]) {
        for url in present {
            if self.urls.contains(url) {
                continue;
            }
            // A member that has switched TLS on or off has not left its address.
            let is_superseded =
                |old: &&mut String| address_of(old) == address_of(url) && !present.contains(old);
            match self.urls.iter_mut().find(is_superseded) {
                Some(old) => old.clone_from(url),
                None => self.urls.push(url.clone()),
            }
        }
        let former = self.urls.iter().filter(|url| !present.contains(url));
        let excess = former.clone().count().saturating_sub(FORMER_URLS_MAX);
        let dropped: Vec<String> = former.skip(FORMER_URLS_MAX / 2).take(excess).cloned().collect();
        self.urls.retain(|url| !dropped.contains(url));
    }

    fn write(&self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        let forced = self.is_forced.then_some(FORCED_LINE);
        let lines = forced.into_iter().chain(self.urls.iter().map(String::as_str));
        let text: String = lines.flat_map(|line| [line, "\n"]).collect();
        write_atomically(disk, path, &[text.as_bytes()])
    }

    fn read(disk: &dyn Disk, path: &Path) -> io::Result<UrlList> {
        let text = small_file::read_text(disk, path)?.unwrap_or_default();
        let urls = text.lines().filter(|line| line.contains(':')).map(str::to_owned).collect();
        Ok(UrlList { urls, is_forced: text.lines().any(|line| line == FORCED_LINE) })
    }
}

/// The URLs that a running member knows, and their file.
pub(crate) struct KnownUrls {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    known: Mutex<UrlList>,
    saved: Mutex<UrlList>,
}

impl KnownUrls {
    /// Reads the file. If the member `is_forced` now, it is replaced, durably.
    pub(crate) fn load(disk: Arc<dyn Disk>, dir: &Path, is_forced: bool) -> io::Result<KnownUrls> {
        let path = dir.join(FILE);
        let list = match is_forced {
            true => {
                let list = UrlList { urls: Vec::new(), is_forced };
                list.write(&*disk, &path).map(|()| list)?
            }
            false => UrlList::read(&*disk, &path)?,
        };
        Ok(KnownUrls { disk, path, known: Mutex::new(list.clone()), saved: Mutex::new(list) })
    }

    /// Saves the URLs that a newcomer has got from its cluster, in place of any others.
    pub(crate) fn inherit(disk: &dyn Disk, dir: &Path, urls: Vec<String>) -> io::Result<()> {
        UrlList { urls, is_forced: false }.write(disk, &dir.join(FILE))
    }

    pub(super) fn list(&self) -> UrlList {
        self.known.lock().clone()
    }

    /// Notes the URLs of the present members. True if the file lacks a change.
    pub(super) fn update(&self, present: &[String]) -> bool {
        let mut known = self.known.lock();
        known.update(present);
        *known != *self.saved.lock()
    }

    /// Writes the file. Blocks.
    pub(super) fn save(&self) -> io::Result<()> {
        let list = self.list();
        list.write(&*self.disk, &self.path)?;
        *self.saved.lock() = list;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kvorum_disk::FaultyDisk;

    use super::*;

    fn urls(numbers: impl IntoIterator<Item = u32>) -> Vec<String> {
        numbers.into_iter().map(|number| format!("http://m{number}")).collect()
    }

    #[test]
    fn the_first_and_the_latest_former_members_are_remembered() {
        let mut list = UrlList::default();
        (0..100).for_each(|first| list.update(&urls(first..first + 3)));
        assert_eq!(list.urls, urls((0..8).chain(91..102)));
    }

    #[test]
    fn a_url_with_another_scheme_takes_the_place_of_the_old_one() {
        let mut list = UrlList { urls: urls(1..4), is_forced: false };
        list.update(&["https://m2".to_owned(), "http://m3".to_owned()]);
        assert_eq!(list.urls, ["http://m1", "https://m2", "http://m3"]);
    }

    #[test]
    fn a_forced_member_forgets_its_former_peers_for_good() {
        let (disk, dir) = (FaultyDisk::new(), Path::new("/member"));
        let load = |is_forced| KnownUrls::load(Arc::new(disk.clone()), dir, is_forced).unwrap();
        disk.create_dir_all(dir).unwrap();
        KnownUrls::inherit(&disk, dir, urls(1..3)).unwrap();
        assert_eq!(load(false).list(), UrlList { urls: urls(1..3), is_forced: false });
        let forced = load(true);
        assert!(forced.update(&urls([5])));
        forced.save().unwrap();
        assert!(!forced.update(&urls([5])));
        disk.power_loss_taking_all();
        assert_eq!(disk.contents(&dir.join(FILE)).unwrap(), b"forced\nhttp://m5\n");
        assert_eq!(load(false).list(), UrlList { urls: urls([5]), is_forced: true });
    }
}
