//! The file with root's password. It may change while the member runs, as a mounted Secret does.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kvorum_types::decode_text;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::api::auth::PASSWORD_BYTES_MAX;
use crate::config::{AuthOptions, ConfigError};
use crate::member::error::{StartError, unusable_file};

/// The file, and the last password that it had.
pub(in crate::member) struct PasswordFile {
    /// `None` for a pipe, which can be read only once, and for a password from the environment.
    path: Option<PathBuf>,
    password: String,
    /// True if the last read has failed.
    is_unreadable: bool,
}

impl PasswordFile {
    /// Reads the file if the flag is set, or else takes the password from the environment.
    pub(in crate::member) fn open(
        options: &AuthOptions,
    ) -> Result<Option<PasswordFile>, StartError> {
        let Some(path) = &options.root_password_file else {
            if let Some(secret) = &options.root_password {
                let invalid =
                    ConfigError::Usage("ETCD_ROOT_PASSWORD needs one line of 1 to 72 bytes");
                let password = password_in(secret.reveal()).map_err(|_| invalid)?;
                return Ok(Some(PasswordFile { path: None, password, is_unreadable: false }));
            }
            return match options.reset_root_password_at {
                Some(_) => {
                    Err(ConfigError::Usage("--reset-root-password needs --root-password-file")
                        .into())
                }
                None => Ok(None),
            };
        };
        let password = read(path).map_err(unusable_file(path))?;
        let path = path.is_file().then(|| path.clone());
        Ok(Some(PasswordFile { path, password, is_unreadable: false }))
    }

    pub(super) fn password(&self) -> &str {
        &self.password
    }

    /// Reads the file again. After an error the last password stays.
    pub(super) async fn reload(&mut self) {
        let Some(path) = &self.path else { return };
        let reading = path.clone();
        let Ok(result) = spawn_blocking(move || read(&reading)).await else { return };
        let was_unreadable = std::mem::replace(&mut self.is_unreadable, result.is_err());
        match result {
            Ok(password) => self.password = password,
            Err(_) if was_unreadable => {}
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot read --root-password-file; correct it before the next start");
            }
        }
    }
}

fn read(path: &Path) -> io::Result<String> {
    password_in(&fs::read(path)?)
}

/// The password in a file, without a byte order mark or trailing line breaks.
fn password_in(bytes: &[u8]) -> io::Result<String> {
    let text = decode_text(bytes)?;
    let password = text.trim_end_matches(['\r', '\n']);
    match (1..=PASSWORD_BYTES_MAX).contains(&password.len()) && !password.contains('\n') {
        true => Ok(password.to_owned()),
        false => Err(io::Error::other(format!(
            "--root-password-file needs one line of 1 to {PASSWORD_BYTES_MAX} bytes"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_its_file_was_saved() {
        for saved in ["a b ", "a b \n", "\u{feff}a b \r\n\r\n"] {
            assert_eq!(password_in(saved.as_bytes()).unwrap(), "a b ");
        }
        for saved in ["", "\n", "a\nb", &"a".repeat(73)] {
            assert!(password_in(saved.as_bytes()).is_err(), "{saved:?}");
        }
        assert!(password_in(b"p\xe4ss").is_err());
    }
}
