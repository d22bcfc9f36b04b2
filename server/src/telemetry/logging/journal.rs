//! Sends lines to the journal of systemd, by its native protocol: one datagram with fields for each line.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use tracing::Level;

use super::writer::LineSink;

/// The socket of the journal.
const SOCKET: &str = "/run/systemd/journal/socket";

/// Maximum length of a line. The kernel refuses datagrams of more than about 200 KiB.
const LINE_BYTES_MAX: usize = 128 << 10;

/// A connection to the journal.
pub(super) struct Journal {
    socket: UnixDatagram,
}

impl Journal {
    /// Connects to the journal of this machine. Fails if there is none.
    pub(super) fn connect() -> io::Result<Journal> {
        Journal::connect_to(Path::new(SOCKET))
    }

    fn connect_to(path: &Path) -> io::Result<Journal> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        Ok(Journal { socket })
    }
}

/// The datagram for a line, with a priority of syslog.
pub(super) fn datagram(level: &Level, line: &[u8]) -> Vec<u8> {
    let priority = match *level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    };
    let text = line.trim_ascii_end();
    let text = text.get(..LINE_BYTES_MAX).unwrap_or(text);
    let mut datagram = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=kvorum\n").into_bytes();
    // A field with line breaks in it is written with its length.
    if text.contains(&b'\n') {
        datagram.extend(b"MESSAGE\n");
        datagram.extend((text.len() as u64).to_le_bytes());
    } else {
        datagram.extend(b"MESSAGE=");
    }
    datagram.extend(text);
    datagram.push(b'\n');
    datagram
}

impl LineSink for Journal {
    fn write_line(&mut self, datagram: &[u8]) -> io::Result<()> {
        self.socket.send(datagram).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_a_datagram_with_its_priority() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let own = UnixDatagram::bind(&path).unwrap();
        let mut journal = Journal::connect_to(&path).unwrap();
        journal.write_line(&datagram(&Level::WARN, b"{\"a\":1}\n")).unwrap();
        journal.write_line(&datagram(&Level::INFO, b"a\nb\n")).unwrap();
        let mut buffer = [0; 1024];
        let mut next = || {
            let length = own.recv(&mut buffer).unwrap();
            buffer[..length].to_vec()
        };
        assert_eq!(next(), b"PRIORITY=4\nSYSLOG_IDENTIFIER=kvorum\nMESSAGE={\"a\":1}\n");
        let wanted = b"PRIORITY=6\nSYSLOG_IDENTIFIER=kvorum\nMESSAGE\n\x03\0\0\0\0\0\0\0a\nb\n";
        assert_eq!(next(), wanted);
        assert!(Journal::connect_to(&dir.path().join("none")).is_err());
    }
}
