//! The JWKS file of a running member: the keys in use, and their replacement when the file changes.
//!
//! | the file | result |
//! |---|---|
//! | has other keys | they replace the old ones, and every token is verified again |
//! | is missing, broken or empty | the last good keys stay in use; one warning, and a finding of the doctor |

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use kvorum_proto::peer::JwksState;
use parking_lot::{Mutex, RwLock};
use tracing::{info, warn};

use super::jwks::KeySet;
use super::token::{TOKEN_BYTES_MAX, Verified};
use crate::api::auth::KNOWN_TOKENS_MAX;

/// The largest file. A key with its certificate chain has about 4 KiB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The file of `--external-jwks-file`.
pub(crate) struct JwksFile {
    path: PathBuf,
    keys: RwLock<Arc<Keys>>,
    last_read: Mutex<LastRead>,
}

/// The keys of one state of the file, and the tokens that were verified with them. They are replaced together, so a token ends
/// when its key is removed.
#[derive(Default)]
pub(super) struct Keys {
    pub(super) set: KeySet,
    /// By the SHA-256 of the token, so that the memory does not depend on the length of tokens.
    verified: RwLock<HashMap<[u8; SHA256_OUTPUT_LEN], Verified>>,
}

#[derive(Default)]
struct LastRead {
    /// The content, or the error of the read. `None` before the first read.
    content: Option<Result<Vec<u8>, String>>,
    /// The reason why that content is not in use.
    error: Option<String>,
}

impl JwksFile {
    /// Reads the file for the first time. If it is unusable, there are no keys until it is repaired. This blocks.
    pub(super) fn open(path: &Path) -> JwksFile {
        let file = JwksFile {
            path: path.to_owned(),
            keys: RwLock::default(),
            last_read: Mutex::default(),
        };
        file.reload();
        file
    }

    /// Reads the file again. This blocks.
    pub(crate) fn reload(&self) {
        let content = read(&self.path).map_err(|error| error.to_string());
        let mut last_read = self.last_read.lock();
        if last_read.content.as_ref() == Some(&content) {
            return;
        }
        let parsed = match &content {
            Ok(bytes) => KeySet::parse(bytes).map_err(|error| error.to_string()),
            Err(error) => Err(error.clone()),
        };
        *last_read = LastRead { content: Some(content), error: parsed.as_ref().err().cloned() };
        let file = self.path.display();
        match parsed {
            Ok(set) => {
                if let Some(reason) = set.corrupt.first() {
                    warn!(%file, reason, "a key in --external-jwks-file is unusable, so its tokens are refused; repair the file");
                }
                info!(%file, keys = set.names().join(","), skipped = set.skipped.join("; "), "loaded the keys for external JWTs");
                *self.keys.write() = Arc::new(Keys { set, verified: RwLock::default() });
            }
            Err(error) => warn!(
                %file,
                error,
                key_count = self.keys().set.keys.len(),
                "cannot use --external-jwks-file, keeping the previous keys if there are any; repair the file"
            ),
        }
    }

    /// The facts for the doctor.
    pub(crate) fn state(&self) -> JwksState {
        let last_read = self.last_read.lock();
        let file = self.path.display().to_string();
        let set = &self.keys().set;
        JwksState {
            file,
            error: last_read.error.clone(),
            keys: set.names(),
            corrupt_key: set.corrupt.first().cloned(),
        }
    }

    pub(super) fn keys(&self) -> Arc<Keys> {
        self.keys.read().clone()
    }
}

impl Keys {
    pub(super) fn find_verified(&self, token: &[u8]) -> Option<Verified> {
        let digest = digest_of(token)?;
        self.verified.read().get(&digest).cloned()
    }

    /// At the limit the cache begins anew, which costs each token in use one more check of its signature.
    pub(super) fn remember(&self, token: &[u8], content: Verified) {
        let Some(digest) = digest_of(token) else { return };
        let mut verified = self.verified.write();
        if verified.len() >= KNOWN_TOKENS_MAX {
            verified.clear();
        }
        verified.insert(digest, content);
    }
}

/// `None` for a token that is too long to be valid.
fn digest_of(token: &[u8]) -> Option<[u8; SHA256_OUTPUT_LEN]> {
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    digest(&SHA256, token).as_ref().try_into().ok()
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would block, and a pipe cannot be read again.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut content = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {FILE_BYTES_MAX} bytes")));
    }
    Ok(content)
}
