//! A file with a token that another program renews, such as a projected service account token of Kubernetes.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kvorum_types::decode_text;
use tokio::task::spawn_blocking;
use tonic::metadata::{Ascii, MetadataValue};

use crate::error::Error;

/// The time after which a call reads the file again.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

/// The largest file. It is above the servers' limit for a token, even in UTF-16.
const FILE_BYTES_MAX: u64 = 128 * 1024;

pub(super) type Token = MetadataValue<Ascii>;

/// The file, and the time of its last read.
pub(super) struct TokenFile {
    path: PathBuf,
    read_at: Mutex<Instant>,
    /// True once a server has served a request with a token from this file.
    was_accepted: AtomicBool,
}

impl TokenFile {
    /// Reads the file for the first time, and returns its token too. This blocks.
    pub(super) fn open(path: PathBuf) -> Result<(TokenFile, Token), Error> {
        let token = read(&path).map_err(|error| Error::InvalidSetting {
            setting: "token file",
            reason: format!("{}: {error}", path.display()),
        })?;
        let read_at = Mutex::new(Instant::now());
        Ok((TokenFile { path, read_at, was_accepted: AtomicBool::new(false) }, token))
    }

    pub(super) fn was_accepted(&self) -> bool {
        self.was_accepted.load(Ordering::Relaxed)
    }

    pub(super) fn record_accepted(&self) {
        self.was_accepted.store(true, Ordering::Relaxed);
    }

    /// True for one caller in each [`REREAD_INTERVAL`], which should then read the file.
    pub(super) fn claim_read(&self) -> bool {
        let mut read_at = self.read_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = read_at.elapsed() >= REREAD_INTERVAL;
        if is_due {
            *read_at = Instant::now();
        }
        is_due
    }

    /// The token that the file has now. `None` if it has none, as in the middle of a rewrite.
    pub(super) async fn reread(&self) -> Option<Token> {
        let path = self.path.clone();
        // A pipe can be read only once, and a second read could block.
        let reading = spawn_blocking(move || if path.is_file() { read(&path).ok() } else { None });
        reading.await.ok().flatten()
    }
}

/// The token as metadata. `None` if it is empty, or has a character that no header can carry.
pub(super) fn to_metadata(token: &str) -> Option<Token> {
    let is_sendable = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    Token::try_from(token).ok().filter(|_| is_sendable)
}

fn read(path: &Path) -> io::Result<Token> {
    let mut content = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {FILE_BYTES_MAX} bytes")));
    }
    let token = to_metadata(decode_text(&content)?.trim());
    token.ok_or_else(|| io::Error::other("it must hold one token, on one line and without spaces"))
}
