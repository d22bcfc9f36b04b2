//! A list of members in a file. It has one line per member: the id and the peer URLs.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use kvorum_disk::{Disk, write_atomically};
use kvorum_types::MemberId;

use crate::environment::small_file;

/// Peer URLs by member.
pub(crate) type PeerList = BTreeMap<MemberId, Vec<String>>;

pub(crate) fn write(disk: &dyn Disk, path: &Path, peer_list: &PeerList) -> io::Result<()> {
    if read(disk, path)? == *peer_list {
        return Ok(());
    }
    path.parent().map_or(Ok(()), |dir| disk.create_dir_all(dir))?;
    let line = |(id, urls): (&MemberId, &Vec<String>)| format!("{id} {}\n", urls.join(" "));
    let text: String = peer_list.iter().map(line).collect();
    write_atomically(disk, path, &[text.as_bytes()])
}

pub(crate) fn read(disk: &dyn Disk, path: &Path) -> io::Result<PeerList> {
    let text = small_file::read_text(disk, path)?.unwrap_or_default();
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
        let disk = FaultyDisk::new();
        let path = Path::new("/data/member/joined");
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
