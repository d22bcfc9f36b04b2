//! The peer list given to a joining member, saved in its data directory.
//!
//! Until the member has a log, nobody sends it the members again. It may be removed from the cluster before that. With
//! the saved list it can ask its peers after a restart, and does not wait forever.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use kvorum_disk::{Disk, OpenMode, write_atomically};
use kvorum_types::MemberId;
use kvorum_wal::OpenError;

use crate::settings::Start;

/// Name of the file in the member's directory. It has one line per member: the id and the peer URLs.
const FILE: &str = "joined";
/// Size limit for reading the file, larger than any real list.
const BYTES_MAX: u64 = 1 << 20;

/// Peer URLs by member.
pub(crate) type PeerList = BTreeMap<MemberId, Vec<String>>;

/// The peer list from the operator's settings, or else the saved one from when the member joined.
pub(crate) fn load<T>(start: &Start<T>) -> PeerList {
    let settings = &start.settings;
    let members = settings.initial_members.iter();
    let peer_list: PeerList = members.map(|member| (member.id, member.peer_urls.clone())).collect();
    // With autopilot, the settings of a later start have no ids.
    if settings.initialise && settings.autopilot.is_none() {
        return peer_list;
    }
    let path = start.data_dir.join(FILE);
    let warn = |error: &io::Error| {
        tracing::warn!(
            member = %settings.id,
            %error,
            path = %path.display(),
            "cannot read or save the peer list: check the disk; without the list, a removed member may wait for a \
             leader forever"
        );
    };
    if peer_list.is_empty() {
        return read(&*start.disk, &path).inspect_err(warn).unwrap_or_default();
    }
    let _ = write(&*start.disk, &path, &peer_list).inspect_err(warn);
    peer_list
}

/// True if a member has joined a cluster in this directory.
pub(crate) fn is_saved(disk: &dyn Disk, dir: &Path) -> Result<bool, OpenError> {
    let path = dir.join(FILE);
    disk.exists(&path).map_err(|source| OpenError::Io { path, source })
}

/// Removes the saved list, if there is one.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(FILE);
    if disk.exists(&path)? { disk.remove(&path) } else { Ok(()) }
}

fn write(disk: &dyn Disk, path: &Path, peer_list: &PeerList) -> io::Result<()> {
    if read(disk, path)? == *peer_list {
        return Ok(());
    }
    path.parent().map_or(Ok(()), |dir| disk.create_dir_all(dir))?;
    let line = |(id, urls): (&MemberId, &Vec<String>)| format!("{id} {}\n", urls.join(" "));
    let text: String = peer_list.iter().map(line).collect();
    write_atomically(disk, path, &[text.as_bytes()])
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<PeerList> {
    if !disk.exists(path)? {
        return Ok(PeerList::new());
    }
    let file = disk.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; usize::try_from(file.len()?.min(BYTES_MAX)).unwrap_or(0)];
    let length = file.read_at(0, &mut bytes)?;
    let text = String::from_utf8_lossy(bytes.get(..length).unwrap_or_default());
    Ok(text.lines().filter_map(member).collect())
}

/// Parses one line. Invalid lines are skipped, since any one peer is enough to ask.
fn member(line: &str) -> Option<(MemberId, Vec<String>)> {
    let mut words = line.split_whitespace();
    let id = MemberId(u64::from_str_radix(words.next()?, 16).ok()?);
    let urls: Vec<String> = words.map(str::to_owned).collect();
    (!urls.is_empty()).then_some((id, urls))
}

#[cfg(test)]
mod tests {
    use kvorum_disk::FaultyDisk;

    use super::*;

    #[test]
    fn the_saved_peer_list_is_read_back_without_invalid_lines() {
        let (disk, path) = (FaultyDisk::new(), Path::new("/data/member/joined"));
        let read = || read(&disk, path).expect("no fault is planned");
        assert_eq!(read(), PeerList::new());
        let urls = |urls: &[&str]| urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
        let seven = (MemberId(7), urls(&["http://c:3"]));
        let peer_list =
            PeerList::from([(MemberId(0xbad), urls(&["http://a:1", "http://b:2"])), seven.clone()]);
        write(&disk, path, &peer_list).expect("no fault is planned");
        assert_eq!(read(), peer_list);
        write(&disk, path, &PeerList::from([seven.clone()])).expect("no fault is planned");
        assert_eq!(read(), PeerList::from([seven.clone()]));
        let damaged = b"\xff http://x\n8\n\n7 http://c:3";
        disk.set_contents(path, damaged).expect("no fault is planned");
        assert_eq!(read(), PeerList::from([seven]));
    }
}
