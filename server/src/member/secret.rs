//! The secret with which a member with autopilot proves that it may join.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_peer::JoinCredentials;

use super::error::{StartError, unusable};
use crate::config::MemberConfig;

/// The shortest secret, in bytes.
const SECRET_BYTES_MIN: usize = 16;

/// Reads the secret, if the member has autopilot.
pub(crate) fn credentials(
    config: &MemberConfig,
) -> Result<Option<Arc<JoinCredentials>>, StartError> {
    let Some(autopilot) = &config.role.autopilot else { return Ok(None) };
    let read = |path: &Path| {
        let secret = std::fs::read(path).and_then(|bytes| secret_in(&bytes));
        secret.map_err(unusable(path))
    };
    let secret = autopilot.secret_file.as_deref().map(read).transpose()?;
    let token = config.bootstrap.initial_cluster_token.clone();
    Ok(Some(Arc::new(JoinCredentials::new(token, secret.as_deref()))))
}

/// The secret in a file, without what an editor puts around it.
fn secret_in(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let secret = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii();
    match secret.len() >= SECRET_BYTES_MIN {
        true => Ok(secret.to_vec()),
        false => Err(io::Error::other(format!(
            "the autopilot's secret needs at least {SECRET_BYTES_MIN} bytes: make one with `openssl rand -hex 32`"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_the_same_however_its_file_was_saved() {
        for saved in ["0123456789abcdef", "0123456789abcdef\n", "\u{feff}0123456789abcdef \r\n\r\n"]
        {
            assert_eq!(secret_in(saved.as_bytes()).unwrap(), b"0123456789abcdef");
        }
        assert!(secret_in(b"0123456789abcde\n").is_err());
    }
}
